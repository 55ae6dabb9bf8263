//! The network and the clocks of a client. The tools have real ones, and the simulation has its own.

use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use skua_protocol::{Command, Millis};
use skua_remoting::Client;

pub trait ClientRuntime {
    /// Sends a request. The answer may be a refusal. The error names the address and the cause.
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Command, String>>;
    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()>;
    fn now(&self) -> Millis;
    /// A clock that never jumps.
    fn monotonic(&self) -> Millis;
}

/// Opens its connections on demand.
pub(super) struct TokioRuntime {
    client: Client,
    start: Instant,
}

impl TokioRuntime {
    pub(super) fn new(client: Client) -> Self {
        Self { client, start: Instant::now() }
    }
}

impl ClientRuntime for TokioRuntime {
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Command, String>> {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        Box::pin(async move {
            self.client.call(addr, request, timeout_ms).await.map_err(|cause| {
                if skua_config::addresses::is_valid(addr) {
                    return cause.to_string();
                }
                format!("`{addr}` is not an address: write host:port, and `;` between name servers")
            })
        })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn now(&self) -> Millis {
        crate::time::now()
    }

    fn monotonic(&self) -> Millis {
        Millis(i64::try_from(self.start.elapsed().as_millis()).unwrap_or(i64::MAX))
    }
}
