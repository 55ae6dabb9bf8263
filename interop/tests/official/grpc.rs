//! Official clients of RocketMQ 5's gRPC protocol exchange messages with each other and with
//! remoting clients.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use skua_interop::{
    Broker, Client, Cluster, Driver, Encoding, Kind, Namesrv, Scene, Tuning, check, grpc_drivers,
    grpc_of, skua, wait_until,
};

pub(super) const CLIENTS: [Client; 5] =
    [Client::GrpcJava, Client::GrpcGo, Client::GrpcNode, Client::GrpcPython, Client::GrpcRust];

#[test]
fn every_client_receives_what_every_other_sends() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut drivers: Vec<Driver> =
        CLIENTS.iter().map(|client| Driver::start(&scene, *client, &cluster.grpc())).collect();
    let mut remoting = Driver::start(&scene, Client::Java5, cluster.namesrv());
    remoting.run("producer p group=producers");
    // This client compresses bodies above 4 KiB.
    remoting
        .run("send p topic=mixed mode=sync count=2 prefix=remoting tags=A size=20000 props=due:1");
    let mut sent = remoting.sent("mixed");
    for driver in &mut drivers {
        let prefix = format!("{:?}", driver.client);
        driver.run("producer p topic=mixed");
        driver.run(&format!("send p topic=mixed count=4 prefix={prefix} tags=A,B props=due:1"));
        driver.run(&format!("send p topic=mixed count=1 prefix={prefix}-big size=100000"));
        sent.extend(driver.sent("mixed"));
    }
    for driver in &mut drivers {
        let kind = if driver.client == Client::GrpcJava { "push" } else { "simple" };
        driver.run(&format!("consumer c group={:?} topic=mixed kind={kind}", driver.client));
    }
    remoting.run("consumer c group=remoting topic=mixed kind=concurrent");
    for driver in drivers.iter().chain([&remoting]) {
        driver.wait_got("c", sent.len());
        check::each_once(&sent, &driver.got("c"));
    }
    assert!(drivers[0].got("c").iter().any(|event| event.get("keys") == "remoting-1"));
    // Properties pass in both directions.
    for (driver, body) in [(&drivers[0], "remoting-1"), (&remoting, "GrpcJava-1")] {
        let got = driver.got("c").into_iter().find(|event| event.get("body") == body);
        assert_eq!(got.expect("checked above").get("due"), "1");
    }
}

#[test]
fn transactions_retries_order_priorities_and_delays_of_the_java_client() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut java = Driver::start(&scene, Client::GrpcJava, &cluster.grpc());
    java.run("producer t topic=transactions");
    java.run("send t topic=transactions count=2 prefix=committed end=commit");
    let committed = java.sent("transactions");
    java.run("send t topic=transactions count=2 prefix=withdrawn end=rollback");
    java.run("consumer t group=t topic=transactions kind=simple");

    // The first message sets the type of its topic. Groups set themselves whether they need the
    // order.
    java.run("producer o topic=ordered");
    java.run("send o topic=ordered count=20 prefix=m ordered=one");
    let (namesrv, broker) = (cluster.namesrv(), cluster.broker());
    let command =
        ["mqadmin", "updateSubGroup", "-n", namesrv, "-b", &broker, "-g", "o", "-o", "true"];
    assert!(skua().args(command).status().expect("it runs").success());
    java.run("consumer o group=o topic=ordered kind=push");

    java.run("producer d topic=delayed");
    java.run("send d topic=delayed count=1 prefix=m delay=3000");
    java.run("consumer d group=d topic=delayed kind=simple");

    java.run("producer r topic=refused");
    java.run("send r topic=refused count=2 prefix=m");
    java.run("consumer r group=r topic=refused kind=push fail=1");

    java.run("producer u topic=urgent tls=1");
    for priority in [1, 0, 9, 2] {
        java.run(&format!("send u topic=urgent count=1 prefix={priority} priority={priority}"));
    }
    java.run("consumer u group=u topic=urgent kind=simple");
    java.wait_got("u", 4);
    let order: Vec<_> = java.got("u").iter().map(|event| event.get("body").to_owned()).collect();
    assert_eq!(order, ["9-0", "2-0", "1-0", "0-0"]);

    java.wait_got("t", committed.len());
    java.wait_got("o", 20);
    java.wait_got("d", 1);
    java.wait_got("r", 2);
    check::each_once(&committed, &java.got("t"));
    let order: Vec<_> = java.got("o").iter().map(|event| event.get("body").to_owned()).collect();
    assert_eq!(order, (0..20).map(|i| format!("m-{i}")).collect::<Vec<_>>());
    assert!(java.got("r").iter().all(|event| event.number("times") == 1));
}

/// Recall, dead letters, lite topics, name spaces, compressed bodies, and what mqadmin asks of a client.
#[test]
fn everything_else_that_the_java_client_can_do() {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let tuning = Tuning {
        settings: vec!["recallMessageEnable=true", "enableLmq=true", "enableMultiDispatch=true"],
        ..Tuning::default()
    };
    let mut broker = Broker::start_tuned(&scene, Kind::Skua, "broker-a", &namesrv.addr, tuning);
    broker.wait_registered();
    let admin = |words: &str| {
        let mut command = skua();
        command.arg("mqadmin").args(words.split(' ')).args(["-n", &namesrv.addr]);
        let output = command.output().expect("it runs");
        let told = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{words}: {told}");
        told
    };
    let at = &broker.addr;
    admin(&format!("updateTopic -b {at} -t lite -a +message.type=LITE"));
    admin(&format!("updateSubGroup -b {at} -g lite --attributes +lite.bind.topic=lite"));
    admin(&format!("updateSubGroup -b {at} -g ordered -o true -r 1"));
    // The port for remoting clients takes gRPC clients, too.
    let mut java = Driver::start(&scene, Client::GrpcJava, at);

    java.run("producer recalls topic=delayed");
    java.run("send recalls topic=delayed count=2 prefix=later delay=5000");
    java.run("recall recalls topic=delayed body=later-0");
    java.run("consumer delayed group=delayed topic=delayed kind=push");

    java.run("producer orders topic=ordered");
    java.run("send orders topic=ordered count=2 prefix=never ordered=one");
    java.run("consumer refuses group=ordered topic=ordered kind=push fail=9");

    java.run("producer lites topic=lite");
    java.run("consumer lite group=lite topic=lite kind=lite lite=a,b fail=1");
    for name in ["a", "b", "c"] {
        java.run(&format!("send lites topic=lite count=2 prefix={name} lite={name}"));
    }

    let zstd = ["rocketmq.message.compressType=ZSTD".to_owned()];
    let mut remoting =
        Driver::start_configured(&scene, Client::Java5, Encoding::Json, &namesrv.addr, &zstd);
    remoting.run("producer p group=producers ns=space");
    remoting.run("send p topic=spaced mode=sync count=1 prefix=remoting size=20000");
    java.run("producer spaced topic=spaced ns=space");
    java.run("send spaced topic=spaced count=1 prefix=java ns=space");
    java.run("consumer spaced group=spaced topic=spaced kind=simple ns=space");
    remoting.run("consumer spaced group=remoting topic=spaced kind=concurrent ns=space");
    let mut node = Driver::start(&scene, Client::GrpcNode, at);
    node.run("consumer packed group=packed topic=space%spaced kind=simple");

    java.wait("two refusals of each ordered message", |events| {
        events.iter().filter(|e| e.word == "refused" && e.get("by") == "refuses").count() == 4
    });
    java.run("consumer dead group=dead topic=%DLQ%ordered kind=simple");
    java.wait_got("dead", 2);
    java.wait_got("lite", 4);
    assert!(java.got("lite").iter().all(|e| e.number("times") == 1 && e.get("lite") != "c"));
    java.wait_got("delayed", 1);
    assert_eq!(java.got("delayed")[0].get("body"), "later-1");
    let spaced = [java.sent("spaced"), remoting.sent("spaced")].concat();
    for (driver, by) in [(&java, "spaced"), (&remoting, "spaced"), (&node, "packed")] {
        driver.wait_got(by, spaced.len());
        check::each_once(&spaced, &driver.got(by));
    }

    let told = admin("consumerProgress");
    assert!(
        told.lines().any(|line| line.split_whitespace().take(2).eq(["delayed", "1"])),
        "{told}"
    );
    let told = admin("consumerConnection -g delayed");
    let client = told.split_whitespace().find(|word| word.contains('@')).expect("a client");
    let told = admin(&format!("consumerStatus -g delayed -i {client} -s"));
    assert!(
        told.contains("Topic: delayed") && told.contains("RocketmqMessageConsumption"),
        "{told}"
    );
    let id = java.got("delayed")[0].get("id").to_owned();
    let told = admin(&format!("queryMsgByUniqueKey -t delayed -i {id} -g delayed -d {client}"));
    assert!(told.contains("CR_SUCCESS"), "{told}");
    assert_eq!(java.got("delayed").len(), 2, "the client consumes the message once more");
}

#[test]
fn messages_of_a_killed_push_consumer_go_to_another() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut java = Driver::start(&scene, Client::GrpcJava, &cluster.grpc());
    java.run("producer p topic=T");
    java.run("send p topic=T count=3 prefix=m");
    let mut killed = Driver::start(&scene, Client::GrpcJava, &cluster.grpc());
    killed.run("consumer c group=G topic=T kind=push hang=1");
    wait_until("the messages at the first", Duration::from_secs(60), || {
        (killed.event_count("hung") == 3).then_some(())
    });
    drop(killed);
    java.run("consumer c group=G topic=T kind=simple");
    java.wait_got("c", 3);
    check::each_once(&java.sent("T"), &java.got("c"));
}

#[test]
fn odd_calls_get_the_codes_of_javas_proxy_or_have_a_reason() {
    let scene = Scene::new();
    let name_server = Namesrv::start(&scene, Kind::Skua);
    let namesrv = name_server.addr.clone();
    let tuning = Tuning {
        settings: vec!["autoCreateTopicEnable=false", "enablePropertyFilter=true"],
        ..Tuning::default()
    };
    let mut broker = Broker::start_tuned(&scene, Kind::Skua, "broker-a", &namesrv, tuning);
    broker.wait_registered();
    for (topic, kind) in [
        ("NormalT", "NORMAL"),
        ("PlainT", "NORMAL"),
        ("FifoT", "FIFO"),
        ("DelayT", "DELAY"),
        ("TxT", "TRANSACTION"),
    ] {
        let kind = format!("+message.type={kind}");
        let update = ["mqadmin", "updateTopic", "-n", &namesrv, "-b", &broker.addr, "-t", topic];
        let made = skua().args(update).args(["-r", "4", "-w", "4", "-a", &kind]).output();
        assert!(made.expect("it runs").status.success());
    }
    let [clients, drivers] = grpc_drivers();
    let mut script = Command::new(clients.join("python/bin/python"));
    script.arg(drivers.join("python/edge_cases.py")).arg(grpc_of(&broker.addr));
    let output = script.output().expect("it runs");
    let told = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&told));
}

#[test]
fn batches_pulls_routes_health_reflection_and_metrics() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let broker: SocketAddr = cluster.broker().parse().expect("an address");
    let [clients, drivers] = grpc_drivers();
    let mut script = Command::new(clients.join("python/bin/python"));
    script.arg(drivers.join("python/other_calls.py")).arg(cluster.grpc());
    let output = script.arg(format!("127.0.0.1:{}", broker.port() + 3)).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
