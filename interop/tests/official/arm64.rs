//! The binary and the image for arm64, under qemu. `SKUA_ARM64` names a static binary for aarch64.
//! Without this variable, the tests build one.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::Value;
use skua_interop::{
    Process, Scene, cargo, child_command, free_port, skua, unavailable, wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(240);
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const TARGET: &str = "aarch64-unknown-linux-gnu";

fn need(program: &str, packages: &str) {
    if Command::new(program).arg("--version").output().is_err() {
        unavailable(&format!("{program} (apt-get install {packages})"));
    }
}

#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Builds the binary as `packaging/release` does, but without optimization.
fn build() -> PathBuf {
    need("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu libc6-dev-arm64-cross");
    let library =
        output_of(Command::new("rustc").args(["--print", "target-libdir", "--target", TARGET]));
    if !Path::new(library.trim()).exists() {
        unavailable(&format!("Rust's library for aarch64 (rustup target add {TARGET})"));
    }
    let mut command = cargo();
    command.args(["build", "--locked", "-p", "skua", "--target", TARGET]).current_dir(ROOT);
    for key in ["rustflags=['-Ctarget-feature=+crt-static']", "linker='aarch64-linux-gnu-gcc'"] {
        command.args(["--config", &format!("target.{TARGET}.{key}")]);
    }
    output_of(&mut command);
    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Path::new(ROOT).join(target).join(TARGET).join("debug/skua")
}

fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    need("qemu-aarch64-static", "qemu-user-static");
    BINARY.get_or_init(|| env::var_os("SKUA_ARM64").map_or_else(build, PathBuf::from))
}

fn under_qemu(program: &Path) -> Command {
    let mut command = child_command("qemu-aarch64-static");
    command.arg(program);
    command
}

fn arm64() -> Command {
    under_qemu(binary())
}

#[test]
#[ignore = "needs a build for aarch64; `./test slow` runs it"]
fn a_store_survives_a_restart_and_moves_between_arm64_and_amd64() {
    let scene = Scene::new();
    let (config, input) = (scene.path().join("broker.conf"), scene.path().join("input"));
    let (names, port) = (free_port(), free_port());
    let keys = "grpcServerPort=-1\nmappedFileSizeCommitLog=8388608\ndiskSpaceWarningLevelRatio=99";
    fs::write(&config, format!("listenPort={port}\nbrokerIP1=127.0.0.1\n{keys}\n"))
        .expect("written");
    let namesrv = format!("127.0.0.1:{names}");

    let builds: [fn() -> Command; 4] = [arm64, arm64, skua, arm64];
    for (run, build) in builds.into_iter().enumerate() {
        let mut command = build();
        command.args(["standalone", "--namesrv-port", &names.to_string(), "-c"]).arg(&config);
        command.arg("--data").arg(scene.path().join("data"));
        let mut server = Process::start(&mut command, scene.path().join(format!("run-{run}.log")));
        wait_until("the server", LIMIT, || {
            server.assert_alive();
            wire::http(&format!("127.0.0.1:{port}"), "/ready").filter(|(status, _)| *status == 200)
        });
        let tool = |words: &str| {
            let mut command = build();
            command.args(words.split(' ')).args(["-n", &namesrv, "--timeout", "60"]);
            command
        };
        let send = |body: &str, words: &str| {
            fs::write(&input, body).expect("written");
            output_of(tool(words).stdin(File::open(&input).expect("written")));
        };

        send(&format!("plain-{run}"), &format!("produce plain --key key-{run}"));
        let messages = output_of(&mut tool("consume plain"));
        for nth in 0..=run {
            let body = format!("plain-{nth}");
            assert_eq!(messages.matches(&body).count(), 1, "run {run}: {messages}");
            wait_until(&format!("{body} by its key in run {run}"), LIMIT, || {
                let found = output_of(&mut tool(&format!("message find plain --key key-{nth}")));
                found.contains(&body).then_some(())
            });
        }
        wait_until(&format!("the delayed messages before run {run}"), LIMIT, || {
            let has = |nth| output_of(&mut tool("consume later")).contains(&format!("later-{nth}"));
            (0..run).all(has).then_some(())
        });
        // The server stops at once, so the next run has to deliver this message.
        send(&format!("later-{run}"), "produce later --delay 5s");
        server.terminate();
        assert!(server.wait(LIMIT).success(), "run {run}: {}", server.output());
    }
}

#[test]
#[ignore = "needs a build for aarch64; `./test slow` runs it"]
fn the_image_has_programs_for_arm64() {
    let scene = Scene::new();
    need("aarch64-linux-gnu-strip", "binutils-aarch64-linux-gnu");
    let mut make = Command::new(format!("{ROOT}/packaging/image"));
    let archives = output_of(make.arg(binary()).arg(scene.path()));
    let archive = archives.lines().next().expect("an archive");
    assert!(archive.ends_with("-arm64.tar"), "{archive}");

    let unpack = |file: &Path, name: &str| {
        let folder = scene.folder(name);
        output_of(Command::new("tar").arg("-xf").arg(file).arg("-C").arg(&folder));
        folder
    };
    let layout = unpack(archive.as_ref(), "layout");
    let json = |name: &str| -> Value {
        serde_json::from_slice(&fs::read(layout.join(name)).expect(name)).expect("JSON")
    };
    let manifest = &json("manifest.json")[0];
    assert_eq!(json(manifest["Config"].as_str().expect("a path"))["architecture"], "arm64");

    let root = unpack(&layout.join(manifest["Layers"][0].as_str().expect("a path")), "root");
    let run = |program, words: &[&str]| output_of(under_qemu(&root.join(program)).args(words));
    assert_eq!(run("bin/busybox", &["uname", "-m"]), "aarch64\n");
    assert_eq!(run("bin/bash", &["-c", "echo $HOSTTYPE"]), "aarch64\n");
    let version = run("home/rocketmq/rocketmq-5.5.0/bin/skua", &["--version"]);
    assert!(version.contains(env!("CARGO_PKG_VERSION")), "{version}");
}
