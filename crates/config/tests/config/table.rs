//! Compares the table with RocketMQ's keys, and writes the page that is made from the table.

use std::collections::{BTreeMap, BTreeSet};

use skua_config::table::classes;
use skua_config::{ConfigKey, Environment, KeyEffect, Properties, ServerRole, Settings, docs};

/// Keys of the table that are in no class of RocketMQ: two that its start script reads, five from
/// its examples, and Skua's own keys.
const IN_NO_CLASS: [&str; 45] = [
    "abortFile",
    "accessControlReportOnly",
    "advertisedPort",
    "boundSignaturesOnly",
    "clientRefreshMillis",
    "clusterKeyFile",
    "dLegerWaitForAllPeers",
    "enableMasterLease",
    "externalAddr",
    "externalListenPort",
    "externalMasterAddr",
    "formatVersion",
    "grpcEndpoints",
    "grpcServerPort",
    "guardedKeysByRequest",
    "haTlsEnable",
    "httpPort",
    "logLevel",
    "lossesAcknowledgedUntil",
    "mapedFileSizeConsumeQueue",
    "maxMessagesPerSecondOfGroup",
    "maxMessagesPerSecondOfTopic",
    "maxRequestsPerSecondOfConnection",
    "maxWaitForReplicasMillis",
    "maxWaitingPullsOfGroup",
    "memoryLimitMiB",
    "ownAddresses",
    "pauseAfterLossMillis",
    "protectUnconsumedData",
    "protectWaitingMessages",
    "proxyProtocolFrom",
    "queueStuckMillis",
    "rmqAddressServerDomain",
    "rmqAddressServerSubGroup",
    "scrubBytesPerSecond",
    "showPasswords",
    "siteMaxBehindMillis",
    "slaveRefill",
    "storeCheckpoint",
    "storePathConsumerQueue",
    "storePathIndex",
    "tieredStoreCacheBytes",
    "tieredStoreCopyMillis",
    "tieredStoreFileReservedTime",
    "tieredStoreUrl",
];

fn rows() -> impl Iterator<Item = &'static ConfigKey> {
    classes().into_iter().flat_map(|(_, keys)| keys)
}

/// All keys as Java 5.5.0 lists them: class, key, type, default, and whether a file can set the
/// key.
fn rocketmq_rows() -> Vec<[&'static str; 5]> {
    let listing = include_str!("../fixtures/config-properties.tsv");
    let row = |line: &'static str| {
        let mut cells = line.split('\t');
        std::array::from_fn(|_| cells.next().expect("every row has five cells"))
    };
    listing.lines().skip(1).map(row).collect()
}

fn settings(role: ServerRole, overrides: &[(&str, &str)]) -> Settings {
    let env = Environment { rocketmq_home: "/opt/rocketmq".into(), ..Environment::default() };
    let loaded = Settings::load(role, &Properties::default(), overrides, &env);
    loaded.expect("an empty file is a configuration").0
}

#[test]
fn every_key_of_rocketmq_is_in_the_table_with_its_type_and_default() {
    let rows: BTreeMap<_, _> = rows().map(|row| ((row.class, row.name), row)).collect();
    let wanted = rocketmq_rows();
    assert_eq!(wanted.len(), 613);
    for [class, key, java_type, default, settable] in wanted {
        let row = rows.get(&(class, key)).unwrap_or_else(|| panic!("{class}.{key} is missing"));
        match java_type {
            "boolean" | "int" | "long" | "double" | "String" => {
                assert_eq!(row.type_name, java_type, "{class}.{key}");
            }
            "enum(String setter)" => assert_eq!(row.type_name, "enum", "{class}.{key}"),
            // No file can set these keys, and they have types of Java.
            _ => assert_eq!(row.effect, KeyEffect::Unset, "{class}.{key}"),
        }
        assert_eq!(row.default_text(), default, "{class}.{key}");
        assert_eq!(row.effect == KeyEffect::Unset, settable == "no", "{class}.{key}");
    }
}

#[test]
fn no_other_key_is_in_the_table_but_those_with_a_reason() {
    let rocketmq: BTreeSet<_> = rocketmq_rows().iter().map(|row| (row[0], row[1])).collect();
    // In Java the keys of TLS are system properties and not fields of a class. The list has no keys of
    // rmq-proxy.json.
    let is_listed = |row: &&ConfigKey| {
        !["TlsSystemConfig", "ProxyConfig"].contains(&row.class) && !row.is_newer()
    };
    // The list has the keys of jRaft only as one object.
    let is_listed = |row: &&ConfigKey| is_listed(row) && !row.name.starts_with("jRaft");
    let others = rows().filter(is_listed).filter(|row| !rocketmq.contains(&(row.class, row.name)));
    let others: BTreeSet<_> = others.map(|row| row.name).collect();
    assert_eq!(others, BTreeSet::from(IN_NO_CLASS));
}

#[test]
fn every_row_stands_once_and_in_order() {
    for (title, keys) in classes() {
        for pair in keys.windows(2) {
            let [first, second] = [&pair[0], &pair[1]].map(|row| row.name.to_lowercase());
            assert!(first < second, "{title}: {first} stands before {second}");
        }
    }
}

#[test]
fn every_default_is_accepted() {
    let env = Environment { rocketmq_home: "/opt/rocketmq".into(), ..Environment::default() };
    // `storePathCommitLog` is empty until the store's root is known.
    for row in rows().filter(|row| row.name != "storePathCommitLog") {
        if let Some(default) = row.default(&env) {
            assert_eq!(row.check(&default), Ok(()), "{}={default}", row.name);
        }
    }
}

/// The keys in the answers of Java 5.5.0 to the codes 26 and 319. The broker and the name server
/// had few keys in their files.
#[test]
fn listings_have_the_keys_that_javas_have() {
    let extra = |role, given: &[_], java: &str| {
        let ours: BTreeSet<_> = settings(role, given).pairs().into_keys().collect();
        let java: BTreeSet<_> = java.lines().map(str::to_owned).collect();
        assert_eq!(java.difference(&ours).collect::<Vec<_>>(), [""; 0]);
        ours.difference(&java).cloned().collect::<Vec<_>>()
    };
    let given = [
        ("namesrvAddr", "127.0.0.1:9876"),
        ("initAuthenticationUser", "{\"username\":\"secret\"}"),
    ];
    let listing = include_str!("../fixtures/broker-listing-keys.txt");
    assert_eq!(
        extra(ServerRole::Broker, &given, listing),
        [
            "advertisedPort",
            "clientRefreshMillis",
            "dLegerWaitForAllPeers",
            "enableMasterLease",
            "formatVersion",
            "grpcEndpoints",
            "grpcServerPort",
            "guardedKeysByRequest",
            "haTlsEnable",
            "httpPort",
            "inBrokerContainer",
            "logLevel",
            "lossesAcknowledgedUntil",
            "maxMessagesPerSecondOfGroup",
            "maxMessagesPerSecondOfTopic",
            "maxRequestsPerSecondOfConnection",
            "maxWaitForReplicasMillis",
            "maxWaitingPullsOfGroup",
            "memoryLimitMiB",
            "pauseAfterLossMillis",
            "protectUnconsumedData",
            "protectWaitingMessages",
            "queueStuckMillis",
            "scanAvailableNameSrv",
            "scrubBytesPerSecond",
            "siteMaxBehindMillis",
            "slaveRefill",
            "tieredStoreCacheBytes",
            "tieredStoreCopyMillis",
            "tieredStoreFileReservedTime",
            "tieredStoreUrl",
        ]
    );
    let listing = include_str!("../fixtures/namesrv-listing-keys.txt");
    assert_eq!(
        extra(ServerRole::NameServer, &[], listing),
        ["externalListenPort", "guardedKeysByRequest", "httpPort", "logLevel", "memoryLimitMiB"]
    );
}

#[test]
fn the_page_of_keys_is_up_to_date() {
    let page = docs::page();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).expect("the page can be written");
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(found == page, "docs/reference/configuration.md is stale: run this test with UPDATE=1");
}

#[test]
fn every_key_changes_a_field_or_is_refused_or_is_warned_of() {
    let env = Environment::default();
    let fields = |of: &Settings| {
        let of = of.clone();
        (
            of.broker,
            of.server,
            of.client,
            of.store,
            of.auth,
            of.tls,
            of.namesrv,
            of.controller,
            of.proxy,
        )
    };
    let values = "true false 7 70 500 8388608 0.5 a:1 10.0.0.1:1 10.0.0.1 n0-a:1 1s {} debug POP LOCAL \
                  PROM SYNC_FLUSH SYNC_MASTER DIVERGED enforcing require jRaft v2 defaultRocksDB s3://b \
                  org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider";
    let group =
        "controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-b:2\ncontrollerDLegerSelfId=n0\n";
    for role in
        [ServerRole::Broker, ServerRole::NameServer, ServerRole::Proxy, ServerRole::Controller]
    {
        let base = if role == ServerRole::Controller { group } else { "" };
        let load = |line: &str| {
            Settings::load(
                role,
                &Properties::parse(format!("{base}{line}").as_bytes(), "f"),
                &[],
                &env,
            )
        };
        let usual = load("").expect("a configuration").0;
        for row in rows() {
            let same = || rows().filter(|other| other.name == row.name);
            let is_new =
                |value: &&str| same().all(|row| row.default(&env).as_deref() != Some(*value));
            let Some(value) =
                values.split(' ').filter(is_new).find(|value| row.check(value).is_ok())
            else {
                let has_one_value =
                    row.name == "formatVersion" && skua_config::FORMAT_VERSION_MAX == 1;
                let is_fixed = row.effect == KeyEffect::NotServed || has_one_value;
                assert!(is_fixed || same().count() > 1, "add a value for {}", row.name);
                continue;
            };
            let line = format!("{}={value}", row.name);
            let Ok((loaded, warnings)) = load(&line) else { continue };
            let is_named = warnings.iter().any(|warning| warning.to_string().contains(row.name));
            assert!(is_named || fields(&loaded) != fields(&usual), "{role:?} ignores {line}");
        }
    }
}

#[test]
fn no_listing_has_a_secret_of_a_key_that_skua_ignores() {
    let given =
        ["objectStoreSecretKey", "socksProxyConfig", "tlsKeyPassword"].map(|key| (key, "CANARY"));
    for role in [ServerRole::Broker, ServerRole::NameServer] {
        let settings = settings(role, &given);
        assert!(!(settings.to_text() + &settings.listing(false)).contains("CANARY"), "{role:?}");
    }
}
