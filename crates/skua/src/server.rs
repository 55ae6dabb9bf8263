//! The server programs: each starts its role from the arguments, and stops it at the end.

mod warnings;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use skua_cluster::client::split_addresses;
use skua_config::{ConfigWarning, Environment, Properties, ServerRole, Settings};
use skua_node::{RepairPeers, RestartRequired, group_options, host_and_port};
use skua_protocol::PhysicalOffset;
use skua_remoting::ClientOptions;
use skua_store::{CopyRequest, StoreOptions};

use self::warnings::{
    check_local_proxy, check_options, check_words, warn_of_openness, warn_of_readers,
};
use crate::cli::{
    BrokerArgs, CONSOLE_LISTEN_ADDR, CONSOLE_LISTEN_ENV_VAR, ConsoleArgs, NameServerCommandArgs,
    ProxyArgs, RaftRestoreArgs, ServerArgs, StandaloneArgs,
};
use crate::environment::{self, AdvertisedAddress};
use crate::http::{self, HealthRegistry};
use crate::logging::LogArgs;
use crate::memory::MemoryLimits;
use crate::playground::{self, PlaygroundArgs};
use crate::role::access;
use crate::role::address::wait_for_own_name;
use crate::role::broker::BrokerRole;
use crate::role::controller::ControllerRole;
use crate::role::namesrv::NameServer as NameServerRole;
use crate::security::{TlsContext, tool_options};
use crate::signals::{ShutdownSignals, start_again_if};
use crate::{files, java_options, logging, panics, runtime, signals};

/// After this many tasks, a busy thread checks the sockets. Each task may serve two rounds of a
/// connection's requests. With tokio's default of 61, a pull can wait for tens of milliseconds
/// while other clients keep sending.
const TASKS_PER_IO_POLL: u32 = 4;

pub(crate) fn namesrv(args: NameServerCommandArgs) -> anyhow::Result<()> {
    let (env, _) = surroundings(None, &args.common.log)?;
    let settings = load(ServerRole::NameServer, args.common.config.as_deref(), &[], &env)?;
    check_options(&args.common, &settings)?;
    if args.common.print_all {
        skua_admin::say(&settings.listing(false));
        return Ok(());
    }
    MemoryLimits::start(&settings.server);
    run(async {
        let (signals, health, _) = start_process(&settings, args.common.config.clone())?;
        let tls = TlsContext::of(&settings)?;
        warn_of_openness(&settings, "namesrv.conf");
        let role = NameServerRole::start(settings.clone(), &tls, &health)?;
        let controller = if settings.has_controller() {
            Some(start_controller(settings, &health).await?)
        } else {
            None
        };
        health.all_started();
        tell!("The Name Server boot success. serializeType=JSON, address {}", role.local_addr());
        until_signal(signals).await;
        role.stop().await;
        if let Some(controller) = controller {
            controller.stop().await?;
        }
        Ok(())
    })
}

pub(crate) fn controller(args: ServerArgs) -> anyhow::Result<()> {
    let (env, _) = surroundings(None, &args.log)?;
    let settings = load(ServerRole::Controller, args.config.as_deref(), &[], &env)?;
    check_options(&args, &settings)?;
    if args.print_all {
        skua_admin::say(&settings.listing(false));
        return Ok(());
    }
    MemoryLimits::start(&settings.server);
    run(async {
        let (signals, health, _) = start_process(&settings, args.config.clone())?;
        warn_of_readers(&settings, args.config.as_deref());
        let role = start_controller(settings, &health).await?;
        health.all_started();
        until_signal(signals).await;
        role.stop().await
    })
}

async fn start_controller(
    mut settings: Settings,
    health: &HealthRegistry,
) -> anyhow::Result<ControllerRole> {
    settings.become_controller();
    warn_of_openness(&settings, "the controller's file");
    let role = ControllerRole::start(settings, health).await?;
    tell!("The Controller Server boot success. serializeType=JSON, address {}", role.local_addr());
    Ok(role)
}

pub(crate) fn broker(args: BrokerArgs) -> anyhow::Result<()> {
    let ServerArgs { config, namesrv_addr, words, print_all, log } = args.common;
    // RocketMQ reads this file without being told.
    let usual = in_conf("rmq-proxy.json").filter(|_| args.enable_proxy && !print_all);
    let proxy_config = args.proxy_config.or(usual);
    if proxy_config.is_some() && !args.print_important {
        let broker_config = config.map(|path| path.to_string_lossy().into_owned());
        let (config, mode) = (proxy_config, Some("LOCAL".to_owned()));
        return proxy(ProxyArgs {
            config,
            namesrv_addr,
            mode,
            broker_config,
            words,
            print_all,
            log,
        });
    }
    let (env, advertised) = surroundings(None, &log)?;
    let overrides: Vec<_> =
        namesrv_addr.iter().map(|addrs| ("namesrvAddr", addrs.as_str())).collect();
    let settings = load(ServerRole::Broker, config.as_deref(), &overrides, &env)?;
    check_words(&words, &settings)?;
    if args.enable_proxy {
        check_usual_broker_file(config.as_deref(), &settings)?;
    }
    if print_all {
        skua_admin::say(&settings.listing(false));
        return Ok(());
    }
    if args.print_important {
        skua_admin::say(&settings.listing(true));
        return Ok(());
    }
    serve_broker(settings, config, &advertised)
}

fn serve_broker(
    settings: Settings,
    config: Option<PathBuf>,
    advertised: &AdvertisedAddress,
) -> anyhow::Result<()> {
    access::check(&settings).with_context(|| settings.source.clone())?;
    MemoryLimits::start(&settings.server);
    run(async {
        let (mut signals, health, _) = start_process(&settings, config.clone())?;
        let namesrv = settings.broker.namesrv_addr.clone();
        let name = settings.broker.broker_name.clone();
        let given = &settings.broker;
        let why = |key, ip: &str| reason(&settings, key, ip, advertised);
        let clients_why = why("brokerIP1", &given.broker_ip1);
        let slaves_why = why("brokerIP2", &given.broker_ip2);
        let for_slaves = host_and_port(&given.broker_ip2, settings.store.ha_listen_port);
        let tls = TlsContext::of(&settings)?;
        warn_of_openness(&settings, "broker.conf");
        warn_of_readers(&settings, config.as_deref());
        tokio::select! {
            known = wait_for_own_name(&settings, &tls, &health) => known?,
            _ = signals.next() => return Ok(false),
        }
        tracing::info!(folder = settings.store.store_path_root_dir, "opening the store");
        let role = BrokerRole::start(settings, config, &tls, &health).await?;
        health.all_started();
        let mut line =
            format!("The broker[{name}, {}] boot success. serializeType=JSON", role.address());
        if !namesrv.is_empty() {
            line.push_str(&format!(" and name server is {namesrv}"));
        }
        tell!("{line}");
        tracing::info!(
            address = %role.address(),
            reason = clients_why,
            %for_slaves,
            reason_for_slaves = slaves_why,
            "address given to clients"
        );
        let again = until_signal_or(signals, role.wants_restart()).await;
        role.stop().await.map(|()| again)
    })
    .or_else(wants_restart)
    .and_then(start_again_if)
}

/// True if a start has failed only because the process must start again.
fn wants_restart(error: anyhow::Error) -> anyhow::Result<bool> {
    if error.is::<RestartRequired>() { Ok(true) } else { Err(error) }
}

pub(crate) fn proxy(args: ProxyArgs) -> anyhow::Result<()> {
    let (env, advertised) = surroundings(None, &args.log)?;
    let given = [
        ("namesrvAddr", args.namesrv_addr.as_deref()),
        ("proxyMode", args.mode.as_deref()),
        ("brokerConfigPath", args.broker_config.as_deref()),
    ];
    let given: Vec<_> = given.iter().filter_map(|(key, value)| Some((*key, (*value)?))).collect();
    let config = args.config.or_else(|| in_conf("rmq-proxy.json"));
    let settings = load(ServerRole::Proxy, config.as_deref(), &given, &env)?;
    if args.print_all {
        skua_admin::say(&settings.listing(false));
        return Ok(());
    }
    if settings.proxy.proxy_mode.eq_ignore_ascii_case("LOCAL") {
        let mut given = Vec::new();
        given.extend(settings.given("grpcServerPort").map(|port| ("grpcServerPort", port)));
        if !settings.proxy.namesrv_addr.is_empty() {
            given.push(("namesrvAddr", &settings.proxy.namesrv_addr));
        }
        let config = settings.proxy.broker_config_path.as_ref().map(PathBuf::from);
        let mut broker = load(ServerRole::Broker, config.as_deref(), &given, &env)?;
        check_words(&args.words, &broker)?;
        check_local_proxy(&settings, &broker)?;
        check_usual_broker_file(config.as_deref(), &broker)?;
        anyhow::ensure!(
            broker.broker.grpc_server_port >= 0,
            "{}: grpcServerPort=-1 switches off the port that the mode LOCAL is for. Remove this \
             line, or start `skua broker` without --enable-proxy",
            broker.source
        );
        broker.local_proxy = Some(Box::new(settings));
        return serve_broker(broker, config, &advertised);
    }
    check_words(&args.words, &settings)?;
    if settings.proxy.broker_config_path.is_some() {
        tracing::warn!("brokerConfigPath (-bc) has no effect without proxyMode=LOCAL");
    }
    tracing::info!(
        "remotingListenPort (8080) is not built yet: clients of the remoting protocol must use the name servers"
    );
    MemoryLimits::start(&settings.server);
    run(async {
        let (signals, health, _) = start_process(&settings, None)?;
        warn_of_readers(&settings, config.as_deref());
        let role =
            crate::role::proxy::start(&settings, &TlsContext::of(&settings)?, &health).await?;
        health.all_started();
        let (cluster, name_servers) = (&settings.proxy.cluster_name, &settings.proxy.namesrv_addr);
        tell!(
            "rocketmq-proxy startup successfully: {} for cluster {cluster} of {name_servers}",
            role.port().addr()
        );
        until_signal(signals).await;
        role.stop().await;
        Ok(())
    })
}

/// A file that Java's mqproxy reads without being told, if it exists.
fn in_conf(name: &str) -> Option<PathBuf> {
    let homes = ["RMQ_PROXY_HOME", "ROCKETMQ_HOME"].into_iter().filter_map(std::env::var_os);
    let mut files = homes.map(|home| Path::new(&home).join("conf").join(name));
    files.find(|file| file.exists())
}

/// Fails if `conf/broker.conf` asks for protection, but is not read. RocketMQ reads it in the mode
/// LOCAL if no other file is `given`.
fn check_usual_broker_file(given: Option<&Path>, broker: &Settings) -> anyhow::Result<()> {
    let Some(path) = in_conf("broker.conf").filter(|_| given.is_none()) else { return Ok(()) };
    let source = path.to_string_lossy();
    let bytes = std::fs::read(&path).with_context(|| format!("cannot read {source}"))?;
    broker.check_file(&Properties::parse(&bytes, &source)).with_context(|| {
        format!("{source} is read only with `mqbroker -c {source}` or `mqproxy -bc {source}`")
    })
}

pub(crate) fn standalone(args: StandaloneArgs) -> anyhow::Result<()> {
    let (mut env, advertised) = surroundings(args.advertise, &args.log)?;
    let data = args.data.canonicalize().or_else(|_| std::path::absolute(&args.data))?;
    // Queues and offsets of clients have the broker's name, and each container has another host name.
    let name_file = data.join("brokerName");
    let saved_name = std::fs::read_to_string(&name_file).unwrap_or_default().trim().to_owned();
    if !saved_name.is_empty() {
        env.host_name.clone_from(&saved_name);
    }
    let console = args.console.map(|given| given.map_or_else(default_console, Ok)).transpose()?;
    let path = |name: &str| data.join(name).to_string_lossy().into_owned();
    let port = args.namesrv_port.to_string();
    let (kv, stored) = (path("namesrv/kvConfig.json"), path("namesrv/namesrv.properties"));
    let (root, addr) = (path("store"), format!("127.0.0.1:{port}"));
    let listen = args.listen_port.map(|port| port.to_string());
    let mut overrides = vec![("storePathRootDir", root.as_str()), ("namesrvAddr", &addr)];
    overrides.extend(listen.iter().map(|port| ("listenPort", port.as_str())));
    let advertise = args.advertise.map(|ip| ip.to_string());
    let grpc = args.grpc_port.map(|port| port.to_string());
    overrides.extend(grpc.iter().map(|port| ("grpcServerPort", port.as_str())));
    overrides.extend(advertise.iter().map(|ip| ("brokerIP1", ip.as_str())));
    overrides.extend(args.external_addr.iter().map(|addr| ("externalAddr", addr.as_str())));
    let mut settings = load(ServerRole::Broker, args.config.as_deref(), &overrides, &env)?;
    // A server that listens on one address can be reached only there.
    let bound = settings.server.bind_address.clone();
    if !bound.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
        settings.broker.namesrv_addr = host_and_port(&bound, &port);
        if !settings.is_given("brokerIP1") {
            settings.broker.broker_ip1 = bound;
        }
    }
    let addr = settings.broker.namesrv_addr.clone();
    let external_port = args.external_port.unwrap_or(0).to_string();
    let mut name_server = vec![
        ("listenPort", port.as_str()),
        ("externalListenPort", &external_port),
        // The process is ready when its only broker has registered.
        ("waitSecondsForService", "0"),
        ("kvConfigPath", &kv),
        ("configStorePath", &stored),
        // Both servers use the broker's file.
        ("bindAddress", &settings.server.bind_address),
    ];
    let shared = ["configBlackList", "proxyProtocolFrom"].into_iter();
    name_server.extend(shared.filter_map(|key| Some((key, settings.given(key)?))));
    let name_server = load(ServerRole::NameServer, None, &name_server, &env)?;
    access::check(&settings).with_context(|| settings.source.clone())?;
    MemoryLimits::start(&settings.server);
    run(async {
        let (mut signals, health, http) = start_process(&settings, args.config.clone())?;
        // Both servers use the same TLS settings, because the name server of a standalone server
        // has no file.
        let tls = TlsContext::of(&settings)?;
        std::fs::create_dir_all(&data)
            .with_context(|| format!("cannot make the folder {}", args.data.display()))?;
        let name_server = NameServerRole::start(name_server, &tls, &health)
            .context("the name server (--namesrv-port)")?;
        let reason = reason(&settings, "brokerIP1", &settings.broker.broker_ip1, &advertised);
        warn_of_openness(&settings, "a broker.conf for -c");
        warn_of_readers(&settings, args.config.as_deref());
        tokio::select! {
            known = wait_for_own_name(&settings, &tls, &health) => known?,
            _ = signals.next() => return Ok(false),
        }
        let name = settings.broker.broker_name.clone();
        let broker = BrokerRole::start(settings, args.config, &tls, &health).await?;
        if name != saved_name
            && let Err(cause) = std::fs::write(&name_file, name + "\n")
        {
            tracing::warn!(%cause, file = %name_file.display(), "the broker's name is not saved");
        }
        health.all_started();
        tell!("Skua {}: name server and broker are running.", env!("CARGO_PKG_VERSION"));
        if cfg!(debug_assertions) {
            tell!("  debug build    slow; `cargo build --release` builds the fast one");
        }
        tell!("  name server    listens on {}", name_server.local_addr());
        tell!("  broker         listens on {}", broker.listens_on());
        tell!("  for clients    {} ({reason})", broker.address());
        match broker.grpc_addr() {
            Some(at) => tell!("  gRPC clients   {at}, plain text and TLS"),
            None => tell!("  gRPC clients   none can connect: the log says why"),
        }
        if let Some(at) = http {
            tell!("  health         http://{at}/health, /ready and /metrics");
        }
        if let Some(listen) = console {
            let at = http::console::start(
                listen,
                (args.console_names, <_>::default()),
                split_addresses(&addr),
                tool_options()?,
                &health,
            )
            .await?;
            tell!("  console        {at}");
        }
        tell!("  data           {}", data.display());
        tell!("  first message  echo hello | skua produce Greetings -n {addr}");
        let again = until_signal_or(signals, broker.wants_restart()).await;
        // Stop the broker first, so that it can unregister at the name server.
        let stopped = broker.stop().await;
        name_server.stop().await;
        stopped.map(|()| again)
    })
    .or_else(wants_restart)
    .and_then(start_again_if)
}

fn default_console() -> anyhow::Result<SocketAddr> {
    let text =
        std::env::var(CONSOLE_LISTEN_ENV_VAR).unwrap_or_else(|_| CONSOLE_LISTEN_ADDR.to_owned());
    text.parse().with_context(|| format!("{CONSOLE_LISTEN_ENV_VAR}={text}: accepted is IP:PORT"))
}

pub(crate) fn console(args: ConsoleArgs) -> anyhow::Result<()> {
    logging::start(&args.log)?;
    run(async {
        let signals = ShutdownSignals::listen()?;
        let name_servers = args.namesrv.list();
        let addr = http::console::start(
            args.listen,
            (args.names, args.access),
            name_servers,
            tool_options()?,
            &HealthRegistry::default(),
        )
        .await?;
        tell!("The console is at {addr} for {}", args.namesrv.as_str());
        until_signal(signals).await;
        Ok(())
    })
}

/// The options of a store for a tool.
pub(crate) fn store_options(place: &skua_storetool::StoreLocation) -> anyhow::Result<StoreOptions> {
    let (env, _) = surroundings(None, &LogArgs::default())?;
    // `standalone --data` has the store in a subfolder.
    let dir = place.dir.as_ref().map(|dir| {
        let inner = dir.join("store");
        let is_root = dir.join("commitlog").is_dir() || !inner.join("commitlog").is_dir();
        if is_root { dir.clone() } else { inner }
    });
    let root = dir.map(|dir| dir.to_string_lossy().into_owned());
    let root = root.iter().map(|root| ("storePathRootDir", root.as_str()));
    let overrides: Vec<_> = root.collect();
    let settings = load(ServerRole::Broker, place.config.as_deref(), &overrides, &env)?;
    let mut options = runtime::of_tool(ClientOptions::default()).store_options(&settings)?;
    if let Some(peer) = place.peer.as_deref() {
        let copies = RepairPeers::at(&runtime::of_tool(tool_options()?), [peer]);
        let first = CopyRequest { at: PhysicalOffset(0), len: 1, has_checksums: false };
        copies.ask(peer, first).with_context(|| format!("{peer} does not send its log"))?;
        options.other_copies = Some(std::sync::Arc::new(copies));
    }
    Ok(options)
}

/// The settings of a broker's file for a tool.
pub(crate) fn broker_settings(file: &Path) -> anyhow::Result<Settings> {
    let (env, _) = surroundings(None, &LogArgs::default())?;
    load(ServerRole::Broker, Some(file), &[], &env)
}

/// Makes the member of a stopped broker its whole group.
pub(crate) fn restore_group(args: &RaftRestoreArgs) -> anyhow::Result<()> {
    let settings = broker_settings(&args.config)?;
    let options = group_options(&settings)?;
    let options = options.context("enableDLegerCommitLog is not true there")?;
    let name = options.id;
    anyhow::ensure!(
        args.accept_loss,
        "nothing was done. {name} would be the only member of group {}. Entries that only the others \
         have are lost, and the others must only be started again with empty stores, as new \
         members. Add --accept-loss to do this",
        options.group
    );
    let disk: Arc<dyn skua_store::Disk> = Arc::new(skua_store::RealDisk);
    let restored = skua_raft::restore_single_member(&options, &disk)?;
    skua_store::note_possible_loss(&*disk, &options.root)?;
    tell!(
        "{name} is the only member of group {} from its next start on: {} entries, of which {} \
         are known to be agreed on",
        options.group,
        restored.last,
        restored.known
    );
    if restored.was_suspect {
        tell!("before this, it had not found out yet whether it lost messages in a power cut");
    }
    Ok(())
}

pub(crate) fn playground(args: PlaygroundArgs) -> anyhow::Result<()> {
    run(async { playground::run(args, ShutdownSignals::listen()?).await })
}

/// Starts the log, and collects the facts for default values.
fn surroundings(
    advertise: Option<std::net::IpAddr>,
    log: &LogArgs,
) -> anyhow::Result<(Environment, AdvertisedAddress)> {
    logging::start(log)?;
    java_options::warn_of_unread();
    let advertised = match advertise {
        Some(ip) => AdvertisedAddress { ip, reason: "as --advertise says".into(), is_found: false },
        None => environment::advertised_ip(),
    };
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let env = Environment {
        host_name: environment::host_name(),
        ip: advertised.ip.to_string(),
        home: environment::home(),
        cores: i32::try_from(environment::cores()).unwrap_or(i32::MAX),
        rocketmq_home: variable("ROCKETMQ_HOME"),
        namesrv_addr: variable("NAMESRV_ADDR"),
        lookup: Arc::new(|name| std::env::var(name).ok()),
    };
    Ok((env, advertised))
}

/// Why this address is given to others. `key` is the key of the address.
fn reason(settings: &Settings, key: &str, ip: &str, advertised: &AdvertisedAddress) -> String {
    let is_said = advertised.is_found && settings.is_given(key);
    if is_said || ip != advertised.ip.to_string() {
        return format!("as {} says", if settings.is_given(key) { key } else { "bindAddress" });
    }
    advertised.reason.clone()
}

fn load(
    role: ServerRole,
    file: Option<&Path>,
    overrides: &[(&str, &str)],
    env: &Environment,
) -> anyhow::Result<Settings> {
    let properties = match file {
        Some(path) => {
            let bytes = std::fs::read(path)
                .with_context(|| format!("cannot read the configuration {}", path.display()))?;
            let source = path.to_string_lossy();
            match role {
                ServerRole::Proxy => Properties::parse_json(&bytes, &source)
                    .with_context(|| format!("{source}: accepted is a JSON object"))?,
                ServerRole::Broker | ServerRole::NameServer | ServerRole::Controller => {
                    Properties::parse(&bytes, &source)
                }
            }
        }
        None => Properties::default(),
    };
    let of_java =
        if role == ServerRole::Broker { java_options::broker_keys()? } else { Vec::new() };
    let of_java = of_java.iter().map(|(key, value)| (*key, value.as_str()));
    let overrides: Vec<_> = of_java.chain(overrides.iter().copied()).collect();
    let (settings, warnings) = Settings::load(role, &properties, &overrides, env)?;
    logging::configured(&settings.server.log_level);
    for (key, value) in overrides {
        if properties.iter().any(|entry| entry.key == key && entry.value != value) {
            tracing::warn!(
                "{}: {key} has no effect, because this command sets it to {value}",
                properties.source
            );
        }
    }
    let needless: Vec<_> = warnings.iter().filter_map(ConfigWarning::needless_key).collect();
    if !needless.is_empty() {
        tracing::info!("{}: not needed in Skua: {}", properties.source, needless.join(", "));
    }
    for warning in warnings.iter().filter(|warning| warning.needless_key().is_none()) {
        tracing::warn!("{warning}");
    }
    Ok(settings)
}

/// Starts what each server has beside its roles: the signals and the HTTP port. Returns the address of
/// that port, if it is open. SIGHUP reads `logLevel` from `config_file`.
fn start_process(
    settings: &Settings,
    config_file: Option<PathBuf>,
) -> anyhow::Result<(ShutdownSignals, Arc<HealthRegistry>, Option<SocketAddr>)> {
    let signals = ShutdownSignals::listen()?;
    signals::on_hangup(config_file)?;
    let health = Arc::<HealthRegistry>::default();
    let http = http::start(settings, health.clone())?;
    Ok((signals, health, http))
}

async fn until_signal(signals: ShutdownSignals) {
    until_signal_or(signals, std::future::pending()).await;
}

/// Returns true if the role wants to restart before a signal comes.
async fn until_signal_or(
    mut signals: ShutdownSignals,
    wants_restart: impl Future<Output = ()>,
) -> bool {
    let (again, cause) = tokio::select! {
        name = signals.next() => (false, name),
        () = wants_restart => (true, "starts again"),
    };
    tracing::info!(signal = cause, "stopping");
    signals.exit_on_next();
    again
}

fn run<T>(role: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    files::raise_open_file_limit();
    skua_protocol::blocking::set_block_in_place(crate::runtime::block_in_place);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let budget = MemoryLimits::get().budget;
    runtime.max_blocking_threads(budget.all_blocking_threads());
    let workers_max = budget.workers();
    if workers_max < environment::cores() {
        runtime.worker_threads(workers_max);
    }
    runtime.enable_all().event_interval(TASKS_PER_IO_POLL);
    let runtime = runtime.build().context("cannot start the runtime")?;
    panics::end_process_during(|| runtime.block_on(role))
}
