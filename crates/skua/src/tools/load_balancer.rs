//! `skua load-balancer-host`: asks the API server of Kubernetes for the address of a load balancer.
//!
//! The Helm chart runs this before a broker starts, because the cloud chooses that address.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;
use skua_node::{host_and_port, with_causes};
use skua_remoting::tls::{ClientTls, ClientTlsOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The folder in which Kubernetes gives a pod its account.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RESPONSE_LEN_MAX: u64 = 1 << 20;

/// Waits without a time limit, and tells each new reason on the error output.
pub(crate) fn print_host(service: &str) -> anyhow::Result<()> {
    let variable = |name| std::env::var(name).with_context(|| format!("{name}: this is not a pod"));
    let server =
        host_and_port(&variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let trust = Some(Path::new(SERVICE_ACCOUNT_DIR).join("ca.crt"));
    let tls = ClientTls::new(ClientTlsOptions { check_servers: true, trust, ..<_>::default() })?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut told = String::new();
        loop {
            let found =
                tokio::time::timeout(RESPONSE_TIMEOUT, host_of(&tls, &server, service)).await;
            match found.context("the API server does not answer").flatten() {
                Ok(host) => {
                    skua_admin::say(&format!("{host}\n"));
                    return Ok(());
                }
                Err(error) if with_causes(&error) == told => {}
                Err(error) => {
                    told = with_causes(&error);
                    eprintln!("skua: waiting for the Service {service}: {told}");
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    })
}

/// An IPv6 address has brackets, so that a port can follow.
async fn host_of(
    tls: &std::sync::Arc<ClientTls>,
    server: &str,
    service: &str,
) -> anyhow::Result<String> {
    let read = |name| {
        std::fs::read_to_string(Path::new(SERVICE_ACCOUNT_DIR).join(name))
            .context(SERVICE_ACCOUNT_DIR)
    };
    let (namespace, token) = (read("namespace")?, read("token")?);
    let mut stream = tls.connect(TcpStream::connect(server).await?, server).await?;
    // With HTTP/1.0, the body is everything up to the end of the connection.
    let request = format!(
        "GET /api/v1/namespaces/{}/services/{service} HTTP/1.0\r\nHost: {server}\r\n\
         Authorization: Bearer {}\r\n\r\n",
        namespace.trim(),
        token.trim()
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = String::new();
    stream.take(RESPONSE_LEN_MAX).read_to_string(&mut answer).await?;
    let body: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap_or_default().1)?;
    ensure!(body["kind"] == "Service", "the API server says {}", body["message"]);
    let ingress = &body["status"]["loadBalancer"]["ingress"][0];
    let host = ingress["hostname"].as_str().or(ingress["ip"].as_str());
    let host = host.context("it has no load balancer yet")?;
    Ok(if host.contains(':') { format!("[{host}]") } else { host.to_owned() })
}
