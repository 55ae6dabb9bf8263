//! Runs `skua cluster scale` in a scenario.

use std::pin::Pin;
use std::time::Duration;

use skua_cluster::client::{CALL_TIMEOUT, ClientRuntime, ClusterClient};
use skua_cluster::drain::DrainOptions;
use skua_cluster::drain::scale::{ClusterLayout, ClusterScaler};
use skua_cluster::failure::AdminError;
use skua_protocol::{Command, Millis};

use super::{Scenario, Server, WAIT_TIMEOUT_MS};

struct ScenarioRuntime {
    sim: Scenario,
}

impl ClientRuntime for ScenarioRuntime {
    fn call<'a>(
        &'a self,
        addr: &'a str,
        request: Command,
        timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<Command, String>> + 'a>> {
        Box::pin(async move {
            let to = addr.parse().expect("servers register their addresses");
            let answer = self.sim.call(to, request, timeout.as_millis() as i64).await;
            answer.map_err(|why| why.to_string())
        })
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(self.sim.world().sleep(duration.as_millis() as i64))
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
        let name_servers = vec![self.first_name_server().addr().to_string()];
        let runtime = ScenarioRuntime { sim: self.clone() };
        let tool = ClusterClient::on(runtime, name_servers, CALL_TIMEOUT);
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
