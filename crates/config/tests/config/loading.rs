//! Loads files and checks the resulting configuration, warnings and errors.

use std::sync::Arc;

use proptest::prelude::*;
use skua_config::{
    BrokerRole, ConfigError, ConfigRequester, ConfigWarning, Environment, FlushDiskType, KeyEffect,
    Properties, ServerRole, Settings, properties,
};

fn load(text: &str) -> Result<(Settings, Vec<ConfigWarning>), ConfigError> {
    let file = Properties::parse(text.as_bytes(), "broker.conf");
    Settings::load(ServerRole::Broker, &file, &[], &Environment::default())
}

fn loaded(text: &str) -> Settings {
    load(text).expect("a good file").0
}

#[test]
fn trailing_blanks_do_no_harm() {
    let settings =
        loaded("listenPort = 12345  \nautoCreateTopicEnable=false \nflushDiskType=SYNC_FLUSH\t\n");
    assert_eq!(settings.server.listen_port, 12345);
    assert_eq!(settings.broker.listen_port, 12345);
    assert!(!settings.broker.auto_create_topic_enable);
    assert_eq!(settings.store.flush_disk_type, FlushDiskType::SyncFlush);
}

#[test]
fn a_bad_value_stops_with_file_line_key_given_and_accepted() {
    let error = load("# a comment\n\nlistenPort=1e4\n").expect_err("1e4 is no port");
    let text = error.to_string();
    for part in ["broker.conf:3", "listenPort", "1e4", "0 to 65535"] {
        assert!(text.contains(part), "{part} is missing in: {text}");
    }
    for (file, part) in [
        ("autoCreateTopicEnable=yes", "true or false"),
        ("brokerRole=MASTER", "ASYNC_MASTER or SYNC_MASTER or SLAVE"),
        ("listenPort=70000", "0 to 65535"),
        ("listenPort=65535", "below 65535"),
        ("maxMessageSize=-1", "from 1 to 2147483647"),
        ("mappedFileSizeCommitLog=1G", "from 4096 to 2147483647"),
        ("maxIndexNum=2147483648", "from 2 to 2147483647"),
        ("accessMessageInMemoryMaxRatio=101", "from 0 to 100"),
        ("messageStorePlugIn=a.Class", "an empty value only: Skua does not have"),
        ("namesrvAddr=localhost", "host:port;host:port"),
        ("messageDelayLevel=1s 5x", "with s, m, h or d"),
        ("messageDelayLevel=1s 5é", "with s, m, h or d"),
        ("storePathCommitLog=/a,,/b", "or several folders separated by ,"),
        ("brokerIP1=192.168.0", "an IP address or a host name"),
        ("brokerName=", "a text of 1 to 255 bytes"),
        ("brokerRole=SLAVE\nbrokerId=0", "above 0"),
        ("enableControllerMode=true", "needs controllerAddr"),
        ("enableControllerMode=true\ncontrollerAddr=;", "needs controllerAddr"),
        ("enableControllerMode=true\nenableDLegerCommitLog=true", "exclude each other"),
        ("authorizationProvider=com.example.Own", "Skua runs no Java classes"),
        ("initAuthenticationUser=admin", "a JSON object"),
    ] {
        let text = load(file).expect_err(file).to_string();
        assert!(text.contains(part) && text.contains("broker.conf"), "{file}: {text}");
    }
}

#[test]
fn a_bad_value_of_a_key_without_effect_stops_too() {
    assert!(matches!(load("accountStatsEnable=on"), Err(ConfigError::BadValue { .. })));
}

#[test]
fn a_bad_name_server_in_the_environment_stops_unless_the_file_names_others() {
    let env = Environment { namesrv_addr: "nowhere".into(), ..Environment::default() };
    let load = |text: &str| {
        Settings::load(ServerRole::Broker, &Properties::parse(text.as_bytes(), "f"), &[], &env)
    };
    let error = load("").expect_err("no port").to_string();
    assert!(error.contains("NAMESRV_ADDR"), "{error}");
    let (settings, _) = load("namesrvAddr=a:1;b:2").expect("the file wins");
    assert_eq!(settings.broker.namesrv_addr, "a:1;b:2");
}

#[test]
fn the_command_line_wins_over_the_file() {
    let file = Properties::parse(b"namesrvAddr=a:1", "f");
    let env = Environment::default();
    let load =
        |value: &str| Settings::load(ServerRole::Broker, &file, &[("namesrvAddr", value)], &env);
    let (settings, _) = load("b:2").expect("an address");
    assert_eq!(settings.broker.namesrv_addr, "b:2");
    let error = load("b").expect_err("no port").to_string();
    assert!(error.starts_with("command line: namesrvAddr=b "), "{error}");
}

#[test]
fn enum_values_are_read_in_any_case() {
    let settings = loaded("brokerRole=sync_master\nflushDiskType=Sync_Flush");
    assert_eq!(settings.store.broker_role, BrokerRole::SyncMaster);
    assert_eq!(settings.pairs()["flushDiskType"], "SYNC_FLUSH");
}

#[test]
fn an_unknown_key_warns_with_the_nearest_known_one() {
    let (settings, warnings) = load("brokerNmae=a").expect("unknown keys do not stop");
    let [ConfigWarning::Unknown { key, nearest, .. }] = &warnings[..] else {
        panic!("{warnings:?}")
    };
    assert_eq!((key.as_str(), nearest.as_deref()), ("brokerNmae", Some("brokerName")));
    assert_eq!(settings.pairs()["brokerNmae"], "a", "kept, as getBrokerConfig shows it");
}

#[test]
fn a_key_without_effect_warns() {
    let (settings, warnings) = load("warmMapedFileEnable=true").expect("a known key");
    assert!(matches!(&warnings[..], [ConfigWarning::NoEffect { .. }]), "{warnings:?}");
    assert_eq!(settings.pairs()["warmMapedFileEnable"], "true", "listed as given");
}

fn warnings(text: &str) -> String {
    load(text).expect(text).1.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_list_with_another_separator_is_refused() {
    for (key, first, second, right) in [
        ("dLegerPeers", "n0-a:1", "n1-b:2", ";"),
        ("dLegerPeers", "n0-[::1]:1", "n1-[::1]:2", ";"),
        ("namesrvAddr", "10.0.0.1:9876", "10.0.0.2:9876", ";"),
        ("grpcEndpoints", "10.0.0.1:8081", "10.0.0.2:8081", ";"),
        ("configBlackList", "brokerName", "listenPort", ";"),
        ("deleteWhen", "04", "16", ";"),
        ("authenticationWhitelist", "10", "11", ","),
        ("proxyProtocolFrom", "10.0.0.1", "10.0.0.2", ","),
    ] {
        for separator in [";", ",", ", ", " ", "|", "；", "，"] {
            let line = format!("{key}={first}{separator}{second}");
            match load(&line) {
                Ok(_) => assert_eq!(separator.trim(), right, "{line}"),
                Err(error) => {
                    assert!(
                        separator != right && error.to_string().contains("separated by"),
                        "{error}"
                    );
                }
            }
        }
    }
}

#[test]
fn dangerous_lines_stop_the_start_and_say_what_to_do() {
    for (file, part) in [
        ("brokerRoll=SLAVE", "did you mean brokerRole?"),
        ("enableDLedgerCommitLog=true", "did you mean enableDLegerCommitLog?"),
        ("messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore", "tiered store"),
        ("tieredStoreFilePath=/cold", "tiered store"),
        ("messageStorePlugIn=com.example.Own", "an empty value only"),
        ("storePathCommitLog=/a;/b", "separated by ,"),
        ("haMasterAddress=a:1;b:2", "one host:port"),
        ("listenPort=10911 # ours", "A comment needs a line of its own"),
        ("namesrvAddr=\"a:1\"", "without quotes"),
    ] {
        let text = load(file).expect_err(file).to_string();
        assert!(text.contains(part) && text.contains("broker.conf:1"), "{file}: {text}");
    }
}

#[test]
fn warnings_give_the_true_reason() {
    for (file, part) in [
        ("sendMessageThreadPoolNums=128", "not needed in Skua"),
        ("storePathConsumeQueue=/a", "RocketMQ ignores it too"),
        ("mapedFileSizeConsumeQueue=300000", "RocketMQ ignores it too"),
        ("lockInStrictMode=true", "not built yet"),
        ("enableRemoteEscape=true", "only a slave with enableSlaveActingMaster"),
        ("metricsExporterType=OTLP_GRPC", "not built yet"),
        ("mapedFileSizeCommitLog=65536", "add the line mappedFileSizeCommitLog=65536"),
        ("brokerIP=10.0.0.1", "did you mean brokerIP1?"),
        ("brokerClusterName=C brokerName=a", "includes `brokerName`"),
        ("brokerName=a # ours", "includes `#`"),
        ("{\"brokerName\": \"a\"}", "looks like JSON"),
    ] {
        let said = warnings(file);
        assert!(said.contains(part) && said.lines().count() == 1, "{file}: {said}");
    }
    let store = loaded("mapedFileSizeConsumeQueue=300000").store;
    assert_eq!(store.mapped_file_size_consume_queue, 6_000_000, "as in RocketMQ");
}

/// RocketMQ's `updateBrokerConfig` writes such a file.
#[test]
fn a_file_with_all_defaults_has_no_warning() {
    assert_eq!(warnings(&loaded("").to_text()), "");
}

#[test]
fn a_key_of_another_program_warns_whose_it_is() {
    let (_, warnings) = load("kvConfigPath=/a\nvipChannelEnabled=true").expect("known keys");
    let said: Vec<_> = warnings.iter().map(ToString::to_string).collect();
    assert!(said[0].contains("broker.conf:1") && said[0].contains("NamesrvConfig"), "{said:?}");
    assert!(said[1].contains("broker.conf:2") && said[1].contains("ClientConfig"), "{said:?}");
}

#[test]
fn a_key_that_no_file_sets_warns_and_is_not_taken() {
    let (settings, warnings) = load("timerWarmEnable=true").expect("a known key");
    assert!(matches!(&warnings[..], [ConfigWarning::NotSettable { .. }]), "{warnings:?}");
    assert_eq!(settings.pairs()["timerWarmEnable"], "false");
}

#[test]
fn of_a_key_given_twice_the_last_line_counts_and_the_first_warns() {
    let (settings, warnings) = load("maxMessageSize=x\nmaxMessageSize=9").expect("9 is a size");
    assert_eq!(settings.store.max_message_size, 9);
    assert_eq!(
        warnings,
        [ConfigWarning::Repeated { place: "broker.conf:1".into(), key: "maxMessageSize".into() }]
    );
}

#[test]
fn a_variable_without_a_usable_value_stops_the_start() {
    let user = |password: &str| {
        format!(r#"initAuthenticationUser={{"username":"admin","password":"{password}"}}"#)
    };
    let load = |text: &str| {
        let values = [("EMPTY", " "), ("ECHOED", "hush\n"), ("ODD", r#"a"b\c"#), ("POD", "$(KEY)")];
        let lookup = move |name: &str| Some(values.iter().find(|of| of.0 == name)?.1.to_owned());
        let env = Environment { lookup: Arc::new(lookup), ..Environment::default() };
        Settings::load(ServerRole::Broker, &Properties::parse(text.as_bytes(), "f"), &[], &env)
    };
    for (file, part) in [
        (user("${NOT_SET}"), "${NOT_SET}, which is not set"),
        (user("hush${EMPTY}"), "${EMPTY}, which is empty"),
        (user("${ECHOED}"), "line break"),
        (user("$(NOT_SET)"), "$(NOT_SET), which nothing has replaced"),
        (user("${POD}"), "$(KEY)"),
        (user("${NOT_SET:-hush}"), "${NOT_SET…}"),
        ("initAuthenticationUser=admin:hush".into(), "(hidden)"),
        ("tieredStoreUrl=s3://id:hush@bucket".into(), "without credentials"),
        ("tieredStoreUrl=s3://id:a/hush@bucket".into(), "without credentials"),
        ("tieredStoreUrl=s3://bucket?endpoint=https://id:hush@host".into(), "without credentials"),
        ("tieredStoreUrl=s3://bucket?AWS_SECRET_ACCESS_KEY=hush".into(), "without credentials"),
        ("tieredStoreUrl=id:hush@bucket".into(), "begins with s3://"),
        ("tieredStoreUrl=bucket/prefix".into(), "bucket/prefix"),
        ("innerClientAuthenticationCredentials=${EMPTY}".into(), "is empty"),
        ("tls.server.keyPassword=${NOT_SET}".into(), "is not set"),
        ("storePathRootDir=${NOT_SET}/a".into(), "is not set"),
        ("storePathRootDir=${EMPTY}/a".into(), "is empty"),
        ("brokerName=$(POD_NAME)".into(), "$(POD_NAME)"),
    ] {
        let text = load(&file).expect_err(&file).to_string();
        assert!(text.starts_with("f:1: ") && text.contains(part), "{file}: {text}");
        assert!(!text.contains("hush"), "{text}");
    }
    let (mut settings, _) = load(&user("${ODD}")).expect("any printable password");
    let first = settings.auth.init_authentication_user.as_deref();
    assert_eq!(first, Some(r#"{"username":"admin","password":"a\"b\\c"}"#));
    assert!(settings.listing(false).contains("initAuthenticationUser=(hidden)\n"));
    assert!(settings.update("brokerName", "${ODD}", ConfigRequester::SuperUser).is_err());
    assert!(load("metricsLabel=${NOT_SET}").is_ok(), "the key has no effect");
}

#[test]
fn a_key_that_asks_for_protection_is_obeyed_or_stops_the_start() {
    let load = |role, text: &str| {
        let file = match role {
            ServerRole::Proxy => Properties::parse_json(text.as_bytes(), "f").expect("JSON"),
            _ => Properties::parse(text.as_bytes(), "f"),
        };
        Settings::load(role, &file, &[], &Environment::default())
    };
    let account = "innerClientAuthenticationCredentials";
    for (role, file, part) in [
        (ServerRole::Broker, "authenticationEnabled=ture", "true or false"),
        (ServerRole::Broker, "authenticationEnable=true", "did you mean authenticationEnabled?"),
        (ServerRole::Broker, "AUTHORIZATION_ENABLED=true", "did you mean authorizationEnabled?"),
        (ServerRole::Broker, "enableAuthentication=true", "did you mean authenticationEnabled?"),
        (ServerRole::Broker, "aclEnable＝true", "did you mean aclEnable?"),
        (ServerRole::Broker, "bindAdress=127.0.0.1", "did you mean bindAddress?"),
        (ServerRole::Broker, "tls.server.mod=enforcing", "did you mean tls.server.mode?"),
        (ServerRole::Broker, "tls.protocols=TLSv1.3", "does not have this key"),
        (ServerRole::Broker, "enableACL=true", "Set authenticationEnabled=true"),
        (ServerRole::Broker, "authorizationEnabled=true", "Set authenticationEnabled=true"),
        (ServerRole::Broker, "boundSignaturesOnly=true", "authenticationEnabled=true"),
        (ServerRole::Broker, "tlsTestModeEnable=false", "tls.test.mode.enable"),
        (ServerRole::Broker, "brokerName=a aclEnable=true", "a key of its own"),
        (ServerRole::Broker, r#"{"authenticationEnabled": true}"#, "did you mean"),
        (ServerRole::Broker, "configBlackList=brokerPermision", "did you mean brokerPermission?"),
        (
            ServerRole::Broker,
            "authenticationProvider=org.apache.rocketmq.auth.authentication.Own",
            "Java",
        ),
        (ServerRole::NameServer, "authenticationEnabled=true", account),
        (ServerRole::NameServer, "authorizationEnabled=true", account),
        (ServerRole::NameServer, "aclEnable=true", account),
        (ServerRole::Proxy, r#"{"enableACL": true}"#, account),
        (ServerRole::Proxy, r#"{"auth": {"authenticationEnabled": true}}"#, "a key of its own"),
        (ServerRole::Proxy, r#"{"tlsCertPath": "/a.pem"}"#, "set tlsTestModeEnable to false"),
        (ServerRole::Proxy, r#"{"tlsTestModeEnable": false}"#, "needs tlsCertPath"),
    ] {
        let text = load(role, file).expect_err(file).to_string();
        assert!(text.starts_with("f:") && text.contains(part), "{file}: {text}");
    }
    for (role, file) in [
        (
            ServerRole::Broker,
            "enableACL=true\nauthenticationEnabled=true \nauthorizationEnabled=true",
        ),
        (ServerRole::Broker, "enableAcl=false\ntls.protocols=TLSv1.2,TLSv1.3"),
        (ServerRole::NameServer, "aclEnable=false\nhaTlsEnable=true"),
        (ServerRole::NameServer, &format!("authorizationEnabled=true\n{account}={{}}")),
        (ServerRole::Proxy, r#"{"proxyMode": "local", "authenticationEnabled": true}"#),
    ] {
        load(role, file).expect(file);
    }
    let rows = skua_config::table::classes().into_iter().flat_map(|(_, keys)| keys);
    for row in rows.filter(|row| row.protects) {
        assert_eq!(row.by_request, skua_config::UpdatePermission::Never, "{}", row.name);
    }
}

#[test]
fn misspelt_keys_of_the_documentation_are_read() {
    let (settings, warnings) =
        load("mapedFileSizeCommitLog=65536\nfileReserverdTime=48").expect("a good file");
    assert_eq!(settings.store.mapped_file_size_commit_log, 65536);
    assert_eq!(settings.pairs()["fileReservedTime"], "48");
    assert!(warnings.iter().any(|w| matches!(w, ConfigWarning::Misspelt { .. })), "{warnings:?}");
    assert!(!settings.is_given("mappedFileSizeCommitLog"), "existing files win over it");
    let settings = loaded("mappedFileSizeCommitLog=8192\nmapedFileSizeCommitLog=65536");
    assert_eq!(settings.store.mapped_file_size_commit_log, 8192, "the right spelling wins");
    for key in ["storePathConsumerQueue", "storePathConsumeQueue"] {
        let settings = loaded(&format!("{key}=/data/queues"));
        assert_eq!(settings.pairs()["storePathConsumerQueue"], "/data/queues");
    }
}

#[test]
fn derived_keys_follow_javas_rules() {
    let settings = loaded("listenPort=20911\nstorePathRootDir=/data/store/\nbrokerId=5");
    assert_eq!(settings.store.ha_listen_port, 20912);
    assert_eq!(settings.store.store_path_commit_log, "/data/store/commitlog");
    assert_eq!(settings.broker.broker_id, 0, "a master's id is 0");
    assert_eq!(settings.pairs()["brokerId"], "0");
    let (_, warnings) = load("brokerId=5").expect("overruled");
    assert!(
        matches!(&warnings[..], [ConfigWarning::Overruled { key: "brokerId", .. }]),
        "{warnings:?}"
    );
    let settings = loaded("brokerRole=SLAVE\nbrokerId=2");
    assert_eq!((settings.store.broker_role, settings.broker.broker_id), (BrokerRole::Slave, 2));
}

#[test]
fn variables_are_expanded_and_unknown_ones_left() {
    let env = Environment {
        home: "/home/mq".into(),
        lookup: Arc::new(|name| (name == "DATA").then(|| "/data".into())),
        ..Environment::default()
    };
    for (given, expected) in [
        ("$HOME/store", "/home/mq/store"),
        ("${user.home}/store", "/home/mq/store"),
        ("${DATA}/a", "/data/a"),
        ("$HOMELESS/${NOT_SET}/$", "$HOMELESS/${NOT_SET}/$"),
    ] {
        assert_eq!(env.expand(given), expected);
    }
}

#[test]
fn javas_syntax_is_read() {
    let text = "! bang\n a : 1\nb 2\nc=x\\\n   y\nd=\\u4f60\\t!\ne\\ f=\\=\nempty\n\\u00zz=1\\";
    let properties = Properties::parse(text.as_bytes(), "f");
    let pairs: Vec<_> = properties.iter().map(|e| (e.key(), e.value(), e.line)).collect();
    assert_eq!(
        pairs,
        [
            ("a", "1", 2),
            ("b", "2", 3),
            ("c", "xy", 4),
            ("d", "你\t!", 6),
            ("e f", "=", 7),
            ("empty", "", 8),
            ("u00zz", "1", 9),
        ]
    );
    let latin = Properties::parse(b"k=\xe9", "f");
    assert_eq!(latin.get("k"), Some("é"));
}

#[test]
fn an_update_changes_what_it_may_and_nothing_when_a_key_is_wrong() {
    let settings = loaded("");
    let change = Properties::parse(b"autoCreateTopicEnable=false\nmaxMessageSize=1024", "request");
    let updated = settings.updated(&change, ConfigRequester::Operator).expect("known keys");
    assert!(!updated.broker.auto_create_topic_enable);
    assert_eq!(updated.store.max_message_size, 1024);
    for (change, part) in [
        ("maxMesageSize=1", "did you mean maxMessageSize?"),
        ("maxMessageSize=0", "the request: maxMessageSize=0"),
        ("messageStorePlugIn=a.Class", "an empty value only"),
    ] {
        let change = Properties::parse(change.as_bytes(), "request");
        let error =
            settings.updated(&change, ConfigRequester::Operator).expect_err("wrong").to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn an_update_of_a_key_that_waits_for_the_next_start_is_listed_but_not_obeyed_yet() {
    let mut settings = loaded("brokerName=a");
    assert_eq!(
        settings.update("brokerName", "b", ConfigRequester::SuperUser),
        Ok(KeyEffect::Restart)
    );
    assert_eq!(
        settings.update("fileReserverdTime", "9", ConfigRequester::Operator),
        Ok(KeyEffect::Live)
    );
    assert_eq!(settings.broker.broker_name, "a");
    assert_eq!(settings.pairs()["brokerName"], "b");
    assert_eq!(settings.pairs()["fileReservedTime"], "9");
    let changes: Vec<_> = settings.changes().collect();
    assert_eq!(changes, [("brokerName", "b"), ("fileReservedTime", "9")]);
    let file = b"# ours\nbrokerName : a\n\nlistenPort=1";
    let file = properties::edit(file, changes);
    assert_eq!(file, "# ours\nbrokerName=b\n\nlistenPort=1\nfileReservedTime=9\n");
}

#[test]
fn a_name_server_writes_changes_to_the_file_it_was_started_with() {
    let env = Environment::default();
    let load =
        |file: &Properties| Settings::load(ServerRole::NameServer, file, &[], &env).unwrap().0;
    let with_file = load(&Properties::parse(b"configStorePath=/x", "/etc/namesrv.conf"));
    assert_eq!(with_file.namesrv.config_store_path, "/etc/namesrv.conf");
    assert_eq!(with_file.server.listen_port, 9876);
    let without = load(&Properties::default());
    assert_eq!(without.namesrv.config_store_path, "/root/namesrv/namesrv.properties");
}

#[test]
fn the_important_listing_is_a_part_of_the_whole_one() {
    let settings = loaded("");
    let (all, important) = (settings.listing(false), settings.listing(true));
    assert!(all.lines().any(|line| line == "haMasterAddress="), "null is nothing after the sign");
    assert!(important.lines().any(|line| line == "flushDiskType=ASYNC_FLUSH"));
    assert!(important.lines().all(|line| all.lines().any(|other| other == line)));
    assert!(important.lines().count() < all.lines().count() / 3);
}

#[test]
fn a_line_added_after_an_unfinished_one_is_a_line_of_its_own() {
    for file in ["a=1\\", "a=1\\\n", "a=1\\\r", "a=1\\\r\n", "a=1\\\n  b\\"] {
        let edited = properties::edit(file.as_bytes(), [("c", "2")]);
        let read = Properties::parse(edited.as_bytes(), "f");
        assert_eq!(read.get("c"), Some("2"), "{edited:?}");
        assert_eq!(read.get("a"), Properties::parse(file.as_bytes(), "f").get("a"));
    }
}

proptest! {
    #[test]
    fn any_bytes_parse(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let properties = Properties::parse(&bytes, "f");
        prop_assert!(properties.iter().count() <= bytes.len());
    }

    #[test]
    fn written_pairs_read_back(pairs in proptest::collection::vec(("\\PC{1,12}", "\\PC{0,20}"), 0..8)) {
        let text = properties::write(pairs.iter().map(|(k, v)| (k.as_str(), v.as_str())));
        let read = Properties::parse(text.as_bytes(), "f");
        let read: Vec<_> = read.iter().map(|e| (e.key.clone(), e.value.clone())).collect();
        let expected: Vec<_> =
            pairs.iter().map(|(k, v)| (k.clone(), v.trim().to_owned())).collect();
        prop_assert_eq!(read, expected);
    }

    #[test]
    fn an_edited_file_says_what_it_said_but_for_the_changes(
        file in proptest::collection::vec("[ \\t]{0,1}([a-c]{1,2}[=: ][ \\t]?[a-z=#é]{0,4}(\\\\\r?\n *[xyz])?|#[a-c=]{0,4}|)", 0..8),
        end in "(\r\n|\n|\r)",
        changes in proptest::collection::btree_map("[a-d]{1,2}", "[A-Z\\\\#= é]{0,5}", 0..4),
    ) {
        let file = file.join(&end);
        let edited = properties::edit(file.as_bytes(), changes.iter().map(|(k, v)| (k.as_str(), v.as_str())));
        let (before, after) = (Properties::parse(file.as_bytes(), "f"), Properties::parse(edited.as_bytes(), "f"));
        for (key, value) in &changes {
            prop_assert_eq!(after.get(key), Some(value.trim()));
        }
        for entry in before.iter().filter(|entry| !changes.contains_key(&entry.key)) {
            prop_assert_eq!(after.get(&entry.key), before.get(&entry.key));
        }
        let comments = |text: &str| text.split(['\n', '\r']).filter(|l| l.trim().starts_with('#')).map(str::to_owned).collect::<Vec<_>>();
        prop_assert_eq!(comments(&file), comments(&edited));
    }

    #[test]
    fn any_bytes_can_be_edited(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let edited = properties::edit(&bytes, [("some.key", "v")]);
        let read = Properties::parse(edited.as_bytes(), "f");
        prop_assert_eq!(read.get("some.key"), Some("v"));
    }
}

#[test]
fn addresses_paths_and_accounts_are_not_changed_by_request() {
    let refused = |file: &str, key: &str, by| {
        let error = loaded(file).update(key, "1", by).err();
        error.map(|error| error.to_string())
    };
    for key in ["storePathRootDir", "bindAddress", "tls.enable", "initAuthenticationUser"] {
        for file in ["", "guardedKeysByRequest=true"] {
            let told =
                refused(file, key, ConfigRequester::SuperUser).expect("only the file changes it");
            assert!(told.starts_with(key) && told.contains("configuration file"), "{told}");
        }
    }
    let told = refused("", "listenPort", ConfigRequester::Operator).expect("guarded");
    assert!(told.contains("Super user") && told.contains("guardedKeysByRequest=true"), "{told}");
    assert_eq!(refused("", "listenPort", ConfigRequester::SuperUser), None);
    assert_eq!(refused("guardedKeysByRequest=true", "listenPort", ConfigRequester::Operator), None);
    assert!(refused("", "guardedKeysByRequest", ConfigRequester::SuperUser).is_some());
}

#[test]
fn the_file_of_a_proxy_is_a_json_object() {
    let load = |text: &str| {
        let file = Properties::parse_json(text.as_bytes(), "rmq-proxy.json").expect("JSON");
        Settings::load(ServerRole::Proxy, &file, &[], &Environment::default())
    };
    let text = "{\n\"grpcServerPort\": 18081,\n\"enableBatchAck\": true,\n\"showPasswords\": true}";
    let (settings, warnings) = load(text).expect("a good file");
    assert_eq!((settings.proxy.grpc_server_port, settings.server.listen_port), (18081, 18081));
    let warnings: Vec<_> = warnings.iter().map(ConfigWarning::to_string).collect();
    assert!(
        warnings[0].starts_with("rmq-proxy.json:3: enableBatchAck has no effect"),
        "{warnings:?}"
    );
    assert!(warnings[1].contains("broker configuration"), "{warnings:?}");
    for (file, part) in [
        (r#"{"grpcServerPort": 0}"#, "from 1 to 65535"),
        (r#"{"proxyMode": "both"}"#, "CLUSTER, LOCAL"),
        (r#"{"listenPort": 8081}"#, "grpcServerPort"),
        (r#"{"authenticationEnabled": true}"#, "innerClientAuthenticationCredentials"),
    ] {
        let error = load(file).expect_err(file).to_string();
        assert!(error.contains(part) && error.contains("rmq-proxy.json"), "{file}: {error}");
    }
    assert!(Properties::parse_json(b"a=b", "rmq-proxy.json").is_err());
}

#[test]
fn the_black_list_covers_every_spelling_of_a_key() {
    let change = Properties::parse(b"fileReserverdTime=1", "request");
    let refused =
        loaded("configBlackList=fileReservedTime").updated(&change, ConfigRequester::SuperUser);
    assert!(refused.expect_err("listed").to_string().contains("black list"));
}
