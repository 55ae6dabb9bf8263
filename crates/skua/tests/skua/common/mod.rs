//! Servers that are stopped at the end of their test.

use std::process::{Child, Command};

/// Stops the server when the test ends or panics.
pub(crate) struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        // The server may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Different free ports, each with the neighbours that a broker needs.
pub(crate) fn ports<const N: usize>() -> [u16; N] {
    std::array::from_fn(|_| skua_interop::free_port())
}

/// The binary, without the environment variables that it reads.
pub(crate) fn skua() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_skua"));
    for name in ["RUST_LOG", "NAMESRV_ADDR", "ROCKETMQ_HOME", "SKUA_ACCESS_KEY", "SKUA_SECRET_KEY"]
    {
        command.env_remove(name);
    }
    command.env_remove("SKUA_CONTEXT").env("XDG_CONFIG_HOME", "/nonexistent");
    command
}

/// Makes the harness start the binary that cargo has built for these tests.
pub(crate) fn use_binary() {
    skua_interop::use_binary(env!("CARGO_BIN_EXE_skua"));
}

/// The folder of a test whose servers the harness starts.
pub(crate) fn scene() -> skua_interop::Scene {
    use_binary();
    skua_interop::Scene::new()
}
