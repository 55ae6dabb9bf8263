//! A server does not start on a store that it cannot serve in full, and changes no file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::{Server, ports, skua};

/// The keys of each mode. `PORT` is a free port.
const MODES: [&str; 4] = [
    "",
    "brokerRole=SLAVE\nbrokerId=1",
    "enableDLegerCommitLog=true\ndLegerGroup=g\ndLegerPeers=n0-127.0.0.1:PORT\ndLegerSelfId=n0",
    "enableControllerMode=true\ncontrollerAddr=127.0.0.1:PORT",
];
const BROKER: &str = "broker -c broker.conf";
const FIRST: &str = "00000000000000000000";

/// A machine with the folder `data`, which has the store and the disk of its commit log.
struct Machine(tempfile::TempDir);

impl Machine {
    fn empty() -> Self {
        let machine = Self(tempfile::tempdir().expect("there is space"));
        fs::create_dir_all(machine.path("disk")).expect("made");
        machine.configure("");
        machine
    }

    /// With a store that RocketMQ has written.
    fn with_store() -> Self {
        let machine = Self::empty();
        let archive = "../store/tests/fixtures/store-kill9.tar.gz";
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
        let tar =
            Command::new("tar").arg("xzSf").arg(archive).current_dir(machine.path("")).status();
        assert!(tar.expect("tar is installed").success());
        machine.rename("store-kill9", "store");
        machine.rename("store/commitlog", "disk/log");
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("data").join(name)
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::create_dir_all(self.path(name).parent().expect("a folder")).expect("made");
        fs::write(self.path(name), content).expect("written");
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("moved");
    }

    fn configure(&self, more: &str) {
        let [listen, ha, http, other] = ports();
        let conf = format!(
            "brokerIP1=127.0.0.1\nlistenPort={listen}\nhaListenPort={ha}\nhttpPort={http}\n\
             grpcServerPort=-1\nstorePathRootDir=data/store\nstorePathCommitLog=data/disk/log\n\
             mappedFileSizeCommitLog=65536\nmaxHashSlotNum=64\nmaxIndexNum=256\n\
             timerWheelEnable=false\n{}\n",
            more.replace("PORT", &other.to_string())
        );
        fs::write(self.0.path().join("broker.conf"), conf).expect("written");
    }

    /// All folders, and all files with their content.
    fn files(&self) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![self.path("")]);
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).expect("a folder").flatten().map(|it| it.path()) {
                folders.extend(path.is_dir().then(|| path.clone()));
                files.insert(path.clone(), fs::read(path).ok());
            }
        }
        files
    }

    /// Runs a command until it ends, or until it has started as a server. Returns the exit code,
    /// if there is one, and the output.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let path = self.0.path().join("output");
        let out = fs::File::create(&path).expect("made");
        let mut command = skua();
        command.args(line.split(' ')).current_dir(&self.0);
        command.stdout(out.try_clone().expect("a file")).stderr(out);
        let (mut server, started) =
            (Server(command.spawn().expect("the binary starts")), Instant::now());
        loop {
            let status = server.0.try_wait().expect("a child");
            let text = fs::read_to_string(&path).expect("text");
            if status.is_some() || text.contains("boot success") || text.contains("are running") {
                return (status.and_then(|status| status.code()), text);
            }
            assert!(started.elapsed() < Duration::from_secs(60), "{line}: {text}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    #[track_caller]
    fn starts(&self) -> String {
        let (code, text) = self.run(BROKER);
        assert_eq!(code, None, "{text}");
        text
    }

    #[track_caller]
    fn refuses(&self, line: &str, expected: &[&str]) {
        let before = self.files();
        let (code, text) = self.run(line);
        assert_eq!(code, Some(1), "{line}: {text}");
        assert!(expected.iter().all(|part| text.contains(part)), "{line}: {text}");
        assert!(self.files() == before, "{line} has changed the files: {text}");
    }

    #[track_caller]
    fn all_refuse(&self, expected: &[&str]) {
        for mode in MODES.iter().rev() {
            self.configure(mode);
            self.refuses(BROKER, expected);
        }
        let [port] = ports();
        self.refuses(
            &format!("standalone --data data -c broker.conf --namesrv-port {port}"),
            expected,
        );
        self.refuses("store verify -c broker.conf", expected);
    }

    fn set_aside(&self) {
        let (code, text) = self.run("store set-aside -c broker.conf");
        assert_eq!(code, Some(0), "{text}");
    }
}

#[test]
fn a_log_whose_disk_is_not_mounted_stops_every_mode() {
    let machine = Machine::with_store();
    let expected = ["storePathCommitLog", "skua store set-aside"];
    machine.rename("disk/log", "away");
    machine.all_refuse(&expected);
    fs::create_dir_all(machine.path("disk/log/lost+found")).expect("made");
    machine.all_refuse(&expected);

    // Each of these shows alone that there was a log.
    machine.rename("store/checkpoint", "checkpoint");
    machine.refuses(BROKER, &["store/consumequeue shows"]);
    machine.rename("store/consumequeue", "queues");
    for (name, table) in [("consumerOffset", r#"{"T@G":{0:7}}"#), ("delayOffset", "{1:5}")] {
        let file = format!("store/config/{name}.json");
        machine.write(&file, format!(r#"{{"offsetTable":{table}}}"#).as_bytes());
        machine.refuses(BROKER, &[&file]);
        machine.write(&file, br#"{"offsetTable":{}}"#);
    }

    machine.write("store/config/consumerOffset.json", br#"{"offsetTable":{"T@G":{0:7}}}"#);
    machine.set_aside();
    assert!(machine.path("disk/log/lost+found").exists(), "a mount point stays");
    machine.starts();
}

#[test]
fn tables_without_a_message_start() {
    for (mode, offset) in [(MODES[0], 0), (MODES[1], 7)] {
        let machine = Machine::empty();
        let table = format!(r#"{{"offsetTable":{{"T@G":{{0:{offset}}}}}}}"#);
        machine.write("store/config/consumerOffset.json", table.as_bytes());
        machine.configure(mode);
        machine.starts();
    }
}

#[test]
fn a_root_or_a_linked_folder_that_is_away_stops_the_start() {
    let machine = Machine::with_store();
    machine.rename("store/consumequeue", "queues");
    std::os::unix::fs::symlink("/nonexistent", machine.path("store/consumequeue")).expect("made");
    machine.refuses(BROKER, &["consumequeue: this link leads nowhere"]);
    machine.rename("store", "away");
    machine.all_refuse(&["storePathRootDir", "data/store/config to go on"]);
    fs::create_dir_all(machine.path("store/config")).expect("made");
    machine.starts();
}

#[test]
fn a_blank_log_or_missing_tables_stop_the_start() {
    let machine = Machine::with_store();
    machine.rename("disk/log", "away");
    machine.write(&format!("disk/log/{FIRST}"), &[0; 65536]);
    machine.refuses(BROKER, &["there is no commit log"]);
    fs::remove_dir_all(machine.path("disk/log")).expect("removed");
    machine.rename("away", "disk/log");
    machine.rename("store/config", "tables");
    fs::create_dir_all(machine.path("store/config/lost+found")).expect("made");
    machine.refuses(BROKER, &["create the empty file data/store/config/topics.json"]);
    machine.write("store/config/topics.json", b"");
    machine.starts();
}

#[test]
fn other_file_sizes_stop_the_start_before_it_writes() {
    let machine = Machine::with_store();
    machine.write(&format!("store/timerlog/{FIRST}"), &[0; 520]);
    for key in ["mappedFileSizeCommitLog", "mappedFileSizeConsumeQueue", "mappedFileSizeTimerLog"] {
        machine.configure(&format!("timerWheelEnable=true\n{key}=1048560"));
        machine.refuses(BROKER, &[key]);
    }
}

#[test]
fn the_store_of_a_dledger_member_stops_every_mode() {
    let machine = Machine::with_store();
    let entry = [0, 0, 0, 1, 0, 0, 0, 48];
    machine.write(&format!("store/dledger-n7/data/{FIRST}"), &entry);
    machine.write(&format!("store/dledger-n7/index/{FIRST}"), &entry);
    let command =
        "import-dledger NEW_FOLDER --from data/store --member n7 --from-log data/disk/log";
    machine.configure("");
    machine.refuses(BROKER, &[command]);
    machine.all_refuse(&["import-dledger"]);
    machine.rename("store/dledger-n7/data", "elsewhere");
    machine.refuses(BROKER, &["import-dledger"]);
    machine.configure("storePathDLedgerCommitLog=data/elsewhere");
    machine.refuses(BROKER, &["--data data/elsewhere"]);
    // A new store starts with the old key in its file.
    machine.rename("store/dledger-n7", "old");
    machine.starts();
}

#[test]
fn rows_in_a_rocksdb_stop_the_start_until_it_is_moved_away() {
    let machine = Machine::with_store();
    let folders = "config/topics config/subscriptionGroups config/consumerOffsets config/metadata \
                   config/rdb consumequeue consumequeue_r consumequeue_rocksdb kvStore \
                   rocksdbstore config/users config/acls";
    for folder in folders.split(' ') {
        machine.write(&format!("store/{folder}/CURRENT"), b"MANIFEST-000005\n");
        machine.write(&format!("store/{folder}/000004.log"), b"");
        for rows in ["000008.log", "000009.sst"] {
            machine.write(&format!("store/{folder}/{rows}"), &[1; 40]);
            machine.refuses(BROKER, &[&format!("store/{folder}: "), "RocksDB"]);
            machine.rename(&format!("store/{folder}/{rows}"), "rows");
        }
    }
    machine.rename("rows", "store/config/users/000009.sst");
    machine.all_refuse(&["RocksDB", "skua migrate prepare"]);
    machine.write("store/config/auth.json", br#"{"users":[],"acls":[]}"#);

    let halves = "store/consumequeue/RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC";
    machine.write(&format!("{halves}/0/{FIRST}"), &[0; 400]);
    machine.refuses(BROKER, &["transRocksDBEnable"]);
    machine.rename("store/rocksdbstore", "shared");

    let tiered = "store/config/tieredStoreMetadata.json";
    machine.write(tiered, br#"{"commitLogFileSegmentTable":{"T":{0:{"baseOffset":0}}}}"#);
    machine.refuses(BROKER, &["tiered store"]);
    machine.rename(tiered, "tiered");
    machine.starts();
}

#[test]
fn keys_for_rocksdb_do_not_stop_a_store_without_one() {
    for machine in [Machine::empty(), Machine::with_store()] {
        for _ in 0..2 {
            machine.configure("storeType=defaultRocksDB");
            let text = machine.starts();
            assert_eq!(text.lines().filter(|line| line.contains("RocksDB")).count(), 1, "{text}");
        }
    }
}

#[test]
fn a_controller_without_its_log_does_not_start() {
    let machine = Machine::with_store();
    fs::create_dir(machine.path("controller")).expect("made");
    machine.rename("store", "controller/skua-n0");
    let [port, http] = ports();
    let conf = format!(
        "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-127.0.0.1:{port}\nhttpPort={http}\n\
         controllerDLegerSelfId=n0\ncontrollerStorePath=data/controller\n"
    );
    machine.write("controller.conf", conf.as_bytes());
    machine
        .refuses("controller -c data/controller.conf", &["controllerStorePath", "no commit log"]);
}
