//! The controllers of a cluster in controller mode.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::process::{self, Process};
use crate::{Kind, Scene, files, ports, skua, wait_until, wire};

const LIMIT: Duration = Duration::from_secs(180);
const ANSWER: Duration = Duration::from_secs(3);

/// A group of controllers. The first of Skua's, and each of Java's, runs inside a name server that no
/// broker uses.
#[derive(Debug)]
pub struct Controllers {
    pub addrs: Vec<String>,
    pub processes: Vec<Process>,
    kind: Kind,
    dirs: Vec<PathBuf>,
}

impl Controllers {
    /// Starts `count` controllers with more configuration lines, and waits for their leader.
    pub fn start(scene: &Scene, kind: Kind, count: usize, settings: &[&str]) -> Self {
        let ports: Vec<_> = (0..count).map(|_| ports::free()).collect();
        let addrs: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let peers: Vec<_> = (0..count).map(|nth| format!("n{nth}-{}", addrs[nth])).collect();
        let dirs = (0..count).map(|nth| scene.folder(&format!("controller-{nth}"))).collect();
        let mut group = Self { addrs, processes: Vec::new(), kind, dirs };
        for (nth, port) in ports.into_iter().enumerate() {
            let text = format!(
                "controllerDLegerGroup=controllers\ncontrollerDLegerPeers={}\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerStorePath={dir}/store\n\
                 mappedFileSize=67108864\nenableControllerInNamesrv=true\nlistenPort={}\n\
                 httpPort={}\nkvConfigPath={dir}/kvConfig.json\n{}\n",
                peers.join(";"),
                port + 1,
                port + 3,
                settings.join("\n"),
                dir = group.dirs[nth].display(),
            );
            fs::write(group.dirs[nth].join("controller.conf"), text).expect("a file");
            group.processes.push(group.process(nth));
        }
        group.leader();
        group
    }

    fn process(&self, nth: usize) -> Process {
        let (dir, file) = (&self.dirs[nth], self.dirs[nth].join("controller.conf"));
        let mut command;
        if self.kind == Kind::Skua {
            command = skua();
            command.args([if nth == 0 { "namesrv" } else { "controller" }, "-c"]).arg(file);
        } else {
            files::cache();
            command = process::command(files::java_server());
            // The line with listenPort replaces the port 0.
            command.arg("namesrv").arg(dir).arg("0");
            command.args(fs::read_to_string(file).expect("written at the start").lines());
        }
        self.kind.start(&mut command, dir.join("controller.log"))
    }

    /// After a controller's end: starts it again, without waiting.
    pub fn launch(&mut self, nth: usize) {
        self.processes[nth] = self.process(nth);
    }

    /// Kills all controllers, gives them new ports in all files, and starts them without waiting.
    pub fn move_all(&mut self) {
        self.processes.iter_mut().for_each(Process::kill);
        for addr in &mut self.addrs {
            let old = std::mem::replace(addr, format!("127.0.0.1:{}", ports::free()));
            for file in self.dirs.iter().map(|dir| dir.join("controller.conf")) {
                let text = fs::read_to_string(&file).expect("written at the start");
                fs::write(file, text.replace(&old, addr)).expect("a file");
            }
        }
        (0..self.addrs.len()).for_each(|nth| self.launch(nth));
    }

    /// Kills a controller and deletes its data.
    pub fn destroy(&mut self, nth: usize) {
        self.processes[nth].kill();
        fs::remove_dir_all(self.dirs[nth].join("store")).expect("its data");
    }

    /// The value of `controllerAddr`.
    pub fn addr(&self) -> String {
        self.addrs.join(";")
    }

    /// Waits for a leader and returns its number.
    pub fn leader(&self) -> usize {
        let leads = |addr: &String| {
            let answer = wire::call_within(ANSWER, addr, 1005, json!({}), b"");
            answer.is_some_and(|(header, _)| header["extFields"]["isLeader"] == "true")
        };
        wait_until("a leading controller", LIMIT, || self.addrs.iter().position(leads))
    }

    /// The leader's row for a broker name (code 1006); null if the name is unknown.
    pub fn replicas(&self, name: &str) -> Value {
        let names = json!([name]).to_string();
        wait_until("an answer of the leading controller", LIMIT, || {
            let leader = &self.addrs[self.leader()];
            let (_, body) = wire::call_within(ANSWER, leader, 1006, json!({}), names.as_bytes())?;
            Some(serde_json::from_slice::<Value>(&body).ok()?["replicasInfoTable"][name].clone())
        })
    }

    /// Waits until `count` living replicas are in sync. Returns the master's address.
    pub fn wait_in_sync(&self, name: &str, count: usize) -> String {
        wait_until(&format!("{count} replicas in sync"), LIMIT, || {
            let row = self.replicas(name);
            let members = row["inSyncReplicas"].as_array()?;
            let is_whole = members.len() == count && members.iter().all(|one| one["alive"] == true);
            row["masterAddress"].as_str().filter(|_| is_whole).map(str::to_owned)
        })
    }
}
