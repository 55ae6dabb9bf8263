//! Runs `skua cluster scale` in a scenario.

use std::pin::Pin;

use skua_admin::drain::scale::{ClusterLayout, ClusterScaler};
use skua_admin::drain::{DrainOptions, DrainRuntime};
use skua_admin::failure::AdminError;
use skua_protocol::{Command, Millis};

use super::{Scenario, Server, WAIT_TIMEOUT_MS};

struct SimScaleRuntime {
    sim: Scenario,
    name_servers: [String; 1],
}

impl DrainRuntime for SimScaleRuntime {
    fn name_servers(&self) -> &[String] {
        &self.name_servers
    }

    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
    ) -> Pin<Box<dyn Future<Output = Result<Command, AdminError>> + 'a>> {
        Box::pin(async move {
            let to = addr.parse().expect("servers register their addresses");
            let answer = self.sim.call(to, request, 5000).await;
            answer.map_err(|why| AdminError::Call { addr: addr.into(), cause: why.to_string() })
        })
    }

    fn sleep(&self, ms: i64) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(self.sim.world().sleep(ms))
    }

    fn now(&self) -> Millis {
        self.sim.now()
    }

    fn monotonic(&self) -> Millis {
        self.sim.now()
    }
}

impl Scenario {
    /// Runs the command with `--prepare`. The groups are `broker-a`, `broker-b` and so on.
    pub fn prepare_scale(&self, groups: &[&[Server]]) -> Result<(), String> {
        self.scale(groups, async |scale| scale.prepare().await)
    }

    /// Like [`prepare_scale`](Self::prepare_scale), without `--prepare`.
    pub fn finish_scale(&self, groups: &[&[Server]]) -> Result<(), String> {
        self.scale(groups, async |scale| scale.finish().await)
    }

    fn scale(
        &self,
        groups: &[&[Server]],
        step: impl AsyncFnOnce(&ClusterScaler<'_>) -> Result<(), AdminError> + 'static,
    ) -> Result<(), String> {
        let hosts =
            |members: &[Server]| members.iter().map(|it| it.addr().ip().to_string()).collect();
        let named = ('a'..).zip(groups).map(|(letter, it)| (format!("broker-{letter}"), hosts(it)));
        let layout = ClusterLayout::from_iter(named);
        let name_servers = [self.first_name_server().addr().to_string()];
        let tool = SimScaleRuntime { sim: self.clone(), name_servers };
        let options = DrainOptions {
            client_refresh_ms: 1000,
            limit_ms: Some(WAIT_TIMEOUT_MS),
            ..DrainOptions::default()
        };
        self.block_on(async move {
            let scale = ClusterScaler::new(&tool, ("DefaultCluster", &layout), &options, &|_| {});
            step(&scale).await.map_err(|failure| failure.plain())
        })
    }
}
