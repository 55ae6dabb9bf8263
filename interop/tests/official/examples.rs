//! The programs in `examples/`, which `docs/start/examples.md` also shows.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use skua_interop::{Cluster, Process, Scene, cargo, grpc_drivers};

const PAGE: &str = include_str!("../../../docs/start/examples.md");
const PROGRAMS: [(&str, [&str; 2]); 5] = [
    ("Java", ["java/Send.java", "java/Receive.java"]),
    ("Go", ["go/send/main.go", "go/receive/main.go"]),
    ("Node", ["node/send.js", "node/receive.js"]),
    ("Python", ["python/send.py", "python/receive.py"]),
    ("Rust", ["rust/src/bin/send.rs", "rust/src/bin/receive.rs"]),
];

/// The command that runs a program with the client that the drivers use.
fn command(language: &str, program: &Path, clients: &Path) -> Command {
    let mut command = if language == "Rust" { cargo() } else { Command::new("env") };
    match language {
        "Java" => command
            .args(["java", "-XX:TieredStopAtLevel=1", "-cp"])
            .args([&clients.join("java/*"), program]),
        "Go" => command.args(["go", "run", "."]),
        "Node" => {
            command.arg("node").arg(program).env("NODE_PATH", clients.join("node/node_modules"))
        }
        "Python" => command.args([&clients.join("python/bin/python"), program]),
        _ => command
            .args(["run", "--quiet", "--target-dir"])
            .arg(clients.join("rust"))
            .arg("--bin")
            .args(program.file_stem()),
    };
    command.current_dir(program.parent().expect("in a folder"));
    command
}

#[test]
fn each_producer_reaches_its_consumer() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let [clients, drivers] = grpc_drivers();
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let copy = |from: &Path, name: &str| {
        let (text, to) =
            (fs::read_to_string(from.join(name)).expect(name), scene.path().join(name));
        fs::create_dir_all(to.parent().expect("in a folder")).expect("writable");
        fs::write(&to, text.replace("127.0.0.1:8081", &cluster.grpc())).expect("writable");
        (text, to)
    };
    copy(&examples, "rust/Cargo.toml");
    // With the versions of the drivers, nothing is fetched or compiled twice.
    for name in ["go/go.mod", "go/go.sum", "rust/Cargo.lock"] {
        copy(&drivers, name);
    }

    for (language, programs) in PROGRAMS {
        let wanted = ["sent ".to_owned(), format!("hello from {language}")];
        for (name, wanted) in programs.into_iter().zip(wanted) {
            let (text, path) = copy(&examples, name);
            assert!(PAGE.contains(&text), "docs/start/examples.md does not show examples/{name}");
            let mut command = command(language, &path, &clients);
            let mut program = Process::start(&mut command, path.with_extension("log"));
            let status = program.wait(Duration::from_secs(600));
            let output = program.output();
            assert!(status.success() && output.contains(&wanted), "{name}: {status}: {output}");
        }
    }
}
