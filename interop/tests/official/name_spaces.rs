//! Clients with a name space add a prefix to their topics and groups. Depending on the request, the
//! broker gets the prefix at the start of a name, after `%RETRY%`, or inside.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skua_interop::{Client, Cluster, Driver, Event, Scene, check, wire};

fn of_body<'a>(events: &'a [Event], prefix: &str) -> Vec<&'a Event> {
    events.iter().filter(|e| e.get("body").starts_with(prefix)).collect()
}

/// Uses topics and groups in all ways of a client. `space` is the option that sets its name space.
fn in_a_name_space(client: Client, space: &str, prefix: &str) {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut driver = Driver::start(&scene, client, cluster.namesrv());
    let topic = format!("orders-{client:?}");
    if client == Client::Go {
        for group in ["workers", "never"] {
            wire::make_topic(&cluster.broker(), &format!("%RETRY%{prefix}{group}"), 1);
        }
    }

    // Clients without a name space use the same names. They must not get messages of the others.
    driver.run("producer plain group=producers");
    driver.run(&format!("send plain topic={topic} mode=sync count=3 prefix=plain"));
    driver.run(&format!("producer p group=producers {space}"));
    for mode in ["sync", "batch"] {
        driver.run(&format!("send p topic={topic} mode={mode} count=10 prefix=own-{mode}"));
    }
    driver.run(&format!("consumer outside group=workers topic={topic} kind=concurrent"));
    // The consumer refuses each message once. It gets the message again from the retry topic, whose
    // name has the prefix inside.
    driver.run(&format!(
        "consumer inside group=workers topic={topic} kind=concurrent fail=1 delay=1 poll=1000 {space}"
    ));
    driver.run(&format!("consumer ordered group=ordered topic={topic} kind=orderly {space}"));
    // A message that is refused too often becomes a dead letter.
    driver.run(&format!(
        "consumer never group=never topic={topic} kind=concurrent fail=9 delay=1 retries=1 poll=1000 {space}"
    ));
    let own: Vec<Event> = {
        let sent = driver.events("sent");
        of_body(&sent, "own").into_iter().cloned().collect()
    };
    assert_eq!(own.len(), 20);
    driver.wait_got("outside", 3);
    driver.wait_got("inside", 20);
    driver.wait_got("ordered", 20);
    check::each_once(&own, &driver.got("inside"));
    check::each_once(&own, &driver.got("ordered"));
    check::in_order(&driver.got("ordered"));
    assert!(driver.got("inside").iter().all(|e| e.number("times") == 1));
    driver.wait("forty refusals", |events| {
        events.iter().filter(|e| e.word == "refused" && e.get("by") == "never").count() >= 40
    });
    driver.run(&format!("consumer grave group=grave topic=%DLQ%{prefix}never kind=concurrent"));
    driver.wait_got("grave", 20);
    check::each_once(&own, &driver.got("grave"));

    // The topics that the broker has.
    let (header, body) = wire::call(&cluster.broker(), 21, json!({}), b"").expect("an answer");
    assert_eq!(header["code"], 0, "{header}");
    let all: Value = serde_json::from_slice(&body).expect("JSON");
    let topics: BTreeSet<&str> =
        all["topicConfigTable"].as_object().expect("a table").keys().map(|t| &**t).collect();
    for expected in [
        topic.clone(),
        format!("{prefix}{topic}"),
        format!("%RETRY%{prefix}workers"),
        format!("%DLQ%{prefix}never"),
    ] {
        assert!(topics.contains(&*expected), "{expected} in {topics:?}");
    }

    // A transaction, and a request with its reply.
    driver.run(&format!("transactor t group=deciders answer=commit {space}"));
    driver.run(&format!("transact t topic={topic} count=2 prefix=tx local=commit"));
    driver.wait_got("inside", 22);
    // The topic must exist before the consumer starts, because clients look for new topics every 30
    // s.
    driver.run("send p topic=questions mode=sync count=1 prefix=first");
    driver.run(&format!("responder r group=answering topic=questions {space}"));
    driver
        .wait("the topic is subscribed to", |events| events.iter().any(|e| e.word == "requested"));
    // This producer has not sent before. If it had, the broker would know it only half a minute
    // later.
    driver.run(&format!("producer asker group=askers {space}"));
    if client == Client::Go {
        // The Go client is different: the broker knows it only if it has a route one second after
        // its start.
        driver.run("send asker topic=questions mode=sync count=1 prefix=early");
        wire::wait_producer(&cluster.broker(), "askers", "questions");
    }
    driver.run("request asker topic=questions mode=sync count=3 prefix=ask");
    assert_eq!(driver.events("replied").len(), 3);
    assert_eq!(driver.got("outside").len(), 3, "only what was sent outside");
    driver.finish();
}

#[test]
fn java_5_clients_with_a_name_space_keep_to_it() {
    in_a_name_space(Client::Java5, "ns=space", "space%");
}

#[test]
fn java_4_clients_with_a_name_space_keep_to_it() {
    in_a_name_space(Client::Java4, "ns=space", "space%");
}

#[test]
fn go_clients_with_a_name_space_keep_to_it() {
    in_a_name_space(Client::Go, "ns=space", "space%");
}

/// In the second form, the name space is a field of each request. Servers without name spaces
/// ignore it.
#[test]
fn java_5_clients_with_a_name_space_of_the_second_form_are_served_alike() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let mut driver = Driver::start(&scene, Client::Java5, cluster.namesrv());
    driver.run("producer p group=producers nsv2=space");
    driver.run("send p topic=second mode=sync count=5 prefix=m");
    driver.run(
        "consumer c group=second topic=second kind=concurrent nsv2=space fail=1 delay=1 poll=1000",
    );
    driver.run("consumer o group=ordered topic=second kind=orderly nsv2=space");
    driver.wait_got("c", 5);
    driver.wait_got("o", 5);
    let sent = driver.events("sent");
    check::each_once(&sent, &driver.got("c"));
    check::each_once(&sent, &driver.got("o"));
    driver.run("consumer plain group=plain topic=second kind=concurrent");
    driver.wait_got("plain", 5);
    driver.finish();
}

/// Covers pops, acknowledgements, changed invisible times, and the retry topic of a group and a
/// topic. The prefix is inside the names.
#[test]
#[ignore = "takes over a minute; `./test slow` runs it"]
fn java_5_consumers_in_pop_mode_keep_to_their_name_space() {
    let scene = Scene::new();
    let cluster = Cluster::start(&scene);
    let namesrv = cluster.namesrv();
    let mut driver = Driver::start(&scene, Client::Java5, namesrv);
    driver.run("producer plain group=producers");
    driver.run("producer p group=producers ns=space");
    driver.run("send plain topic=popped mode=sync count=5 prefix=plain tags=A");
    driver.run("send p topic=popped mode=sync count=20 prefix=own tags=A,B");
    for prefix in ["", "space%"] {
        cluster.consume_by_pop(&format!("{prefix}popped"), &format!("{prefix}poppers"));
    }
    driver.run("consumer outside group=poppers topic=popped kind=pop");
    // The consumer refuses each message once, and gets it again when its invisible time is over.
    driver.run("consumer inside group=poppers topic=popped kind=pop fail=1 ns=space");
    driver.run("send p topic=popped mode=sync count=20 prefix=later tags=A,B");
    driver.wait("every message", |events| {
        let got: Vec<_> = events.iter().filter(|e| e.word == "got").cloned().collect();
        check::first_deliveries(&got).len() >= 45
    });
    let (own, plain): (Vec<_>, Vec<_>) =
        driver.events("sent").into_iter().partition(|e| !e.get("body").starts_with("plain"));
    check::each_once(&plain, &driver.got("outside"));
    check::each_once(&own, &driver.got("inside"));
    check::same_set(&own, &driver.events("refused"));
    driver.finish();
}
