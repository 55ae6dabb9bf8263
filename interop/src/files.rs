//! Programs that the tests run: the drivers, RocketMQ's jars and the `skua` binary.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

fn interop() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn run(command: &mut Command) {
    let status = command.status().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert!(status.success(), "{command:?}: {status}");
}

/// Cargo, without the variables that describe the package of the running test. The build script of
/// `ring` watches these variables, so cargo would compile `ring` and all its users again.
pub fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// The folder with the jars and the compiled Java drivers. Downloads them if they are missing.
pub(crate) fn cache() -> &'static Path {
    static CACHE: OnceLock<PathBuf> = OnceLock::new();
    CACHE.get_or_init(|| {
        run(&mut Command::new(interop().join("java/fetch")));
        interop().join(".cache")
    })
}

/// The driver of the Go client. Builds it if it is out of date.
pub(crate) fn go_driver() -> &'static Path {
    static DRIVER: OnceLock<PathBuf> = OnceLock::new();
    DRIVER.get_or_init(|| {
        let driver = interop().join(".cache/go-driver");
        run(Command::new("go")
            .args(["build", "-o"])
            .arg(&driver)
            .arg(".")
            .current_dir(interop().join("go")));
        driver
    })
}

/// Python with the Python client installed, and its driver. Installs the client if it is missing.
pub(crate) fn python_driver() -> [PathBuf; 2] {
    static FETCHED: OnceLock<()> = OnceLock::new();
    FETCHED.get_or_init(|| run(&mut Command::new(interop().join("python/fetch"))));
    [interop().join(".cache/python/bin/python"), interop().join("python/driver.py")]
}

/// The folder with the gRPC clients and the folder with their drivers. Installs the clients if they
/// are missing.
pub fn grpc_drivers() -> [PathBuf; 2] {
    static FETCHED: OnceLock<()> = OnceLock::new();
    FETCHED.get_or_init(|| run(&mut Command::new(interop().join("grpc/fetch"))));
    [interop().join(".cache/grpc"), interop().join("grpc")]
}

/// The folder with the Node client, and its driver. Installs the client if it is missing.
pub(crate) fn node_driver() -> [PathBuf; 2] {
    static FETCHED: OnceLock<()> = OnceLock::new();
    FETCHED.get_or_init(|| run(&mut Command::new(interop().join("node/fetch"))));
    [interop().join(".cache/node/node_modules"), interop().join("node/driver.js")]
}

/// The driver of the Rust client. Builds it if it is out of date; the first build takes some
/// minutes.
pub(crate) fn rust_driver() -> &'static Path {
    static DRIVER: OnceLock<PathBuf> = OnceLock::new();
    DRIVER.get_or_init(|| build("rust", ".cache/rust").join("debug/rust-driver"))
}

/// The driver of the Rust client that speaks gRPC, built like [`rust_driver`].
pub(crate) fn grpc_rust_driver() -> &'static Path {
    static DRIVER: OnceLock<PathBuf> = OnceLock::new();
    DRIVER.get_or_init(|| build("grpc/rust", ".cache/grpc/rust").join("debug/grpc-rust-driver"))
}

/// Builds a driver in Rust. Returns the folder with what was built.
fn build(package: &str, target: &str) -> PathBuf {
    let target = interop().join(target);
    run(cargo()
        .args(["build", "--locked", "--quiet", "--target-dir"])
        .arg(&target)
        .current_dir(interop().join(package)));
    target
}

pub(crate) fn java_server() -> PathBuf {
    interop().join("java-server")
}

/// MinIO: the program that `./test s3_server` has got, or else the one in `PATH`.
pub(crate) fn minio() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = [interop().join(".cache/programs/minio/bin")].into_iter();
    folders.chain(env::split_paths(&path)).map(|it| it.join("minio")).find(|it| it.is_file())
}

pub(crate) fn logback() -> PathBuf {
    interop().join("java/logback.xml")
}

/// The class path of RocketMQ's unmodified quick-start examples.
pub fn quickstart_classpath() -> String {
    format!("{}/quickstart/lib/*", cache().display())
}

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// Makes `path` the binary under test. Only the first call has an effect.
pub fn use_binary(path: &str) {
    BINARY.get_or_init(|| path.into());
}

/// The binary under test: that of [`use_binary`], or `$SKUA_BIN`. Otherwise the release build,
/// which is built if it is out of date.
pub fn skua_binary() -> &'static Path {
    BINARY.get_or_init(|| {
        if let Some(path) = env::var_os("SKUA_BIN") {
            return path.into();
        }
        let root = interop().parent().expect("interop is a folder of the workspace");
        run(cargo().args(["build", "--release", "--quiet", "--bin", "skua"]).current_dir(root));
        let target = env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
        target.join("release/skua")
    })
}
