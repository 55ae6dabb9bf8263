//! The real Kubernetes and the real Docker engine of the script `interop/lab`.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::{process, unavailable};

/// The address of the lab's only node.
pub const NODE: &str = "192.168.77.1";
/// The image that `./test containers` has given to the lab.
pub const IMAGE: &str = concat!("localhost/skua:", env!("CARGO_PKG_VERSION"));

/// The network in which a client runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// The network of the node. Clients see Services, pods and their names, and Docker's ports at 127.0.0.1.
    Inside,
    /// The network of another host, which reaches only [`NODE`] and load balancers.
    Outside,
}

fn script() -> Command {
    process::command(Path::new(env!("CARGO_MANIFEST_DIR")).join("lab"))
}

impl Network {
    /// A command that runs `program` in this network.
    pub fn command(self, program: impl AsRef<OsStr>) -> Command {
        let mut command = script();
        command.arg(if self == Self::Inside { "inside" } else { "outside" }).arg(program);
        command
    }
}

/// Runs a line of the shell on the node, in the root of the repository. Returns its standard output,
/// or all its output after a failure.
pub fn try_run(line: &str) -> Result<String, String> {
    let mut command = script();
    command.args(["run", "bash", "-o", "pipefail", "-ec", line]).stdin(Stdio::null());
    let output = command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output();
    let output = output.expect("a script of this folder");
    let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if errors.contains("the lab is not up") {
        unavailable("the lab, which `./test containers` starts");
    }
    if output.status.success() { Ok(out.trim().to_owned()) } else { Err(format!("{out}{errors}")) }
}

/// Like [`try_run`], but panics after a failure.
#[track_caller]
pub fn run(line: &str) -> String {
    match try_run(line) {
        Ok(output) => output,
        Err(output) => panic!("{line}: {}", output.trim().replace('\n', " | ")),
    }
}
