//! Checks the sample configurations in `packaging/config`: every key is known, spelled correctly,
//! and has an effect.

use std::path::{Path, PathBuf};

use skua_config::{BrokerRole, Environment, Properties, ServerRole, Settings};

fn samples(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            samples(&path, found);
        } else {
            found.push(path);
        }
    }
}

#[test]
fn every_key_of_the_samples_is_known_and_obeyed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/config");
    let mut files = Vec::new();
    samples(&folder, &mut files);
    assert!(files.len() >= 12, "{files:?}");
    for path in files {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let role = match name.split(['-', '.']).next() {
            Some("namesrv") => ServerRole::NameServer,
            Some("controller") => ServerRole::Controller,
            _ => ServerRole::Broker,
        };
        let text = std::fs::read(&path).expect("readable");
        let properties = Properties::parse(&text, &name);
        let (settings, warnings) = Settings::load(role, &properties, &[], &Environment::default())
            .unwrap_or_else(|cause| panic!("{}: {cause}", path.display()));
        assert_eq!(warnings, [], "{}", path.display());
        // The file name of a slave's configuration says that it is a slave. In controller mode every
        // broker starts as one.
        let is_slave = settings.broker.broker_id > 0;
        assert_eq!(
            is_slave,
            name.contains("-s.") || settings.broker.enable_controller_mode,
            "{}",
            path.display()
        );
        assert_eq!(is_slave, settings.store.broker_role == BrokerRole::Slave, "{}", path.display());
    }
}

#[test]
fn a_controller_finds_its_port_in_the_files_of_dledger_and_of_jraft() {
    let load = |text: &str| {
        let file = Properties::parse(text.as_bytes(), "controller.conf");
        match Settings::load(ServerRole::Controller, &file, &[], &Environment::default()) {
            Ok((own, _)) => {
                format!("{} of {}", own.server.listen_port, own.controller.peers.expect("peers"))
            }
            Err(error) => error.to_string(),
        }
    };
    let dledger = |peers, id| {
        load(&format!(
            "controllerDLegerGroup=g\ncontrollerDLegerPeers={peers}\ncontrollerDLegerSelfId={id}"
        ))
    };
    assert_eq!(dledger("n0-a:1;n4-b:2", "n4"), "2 of n0-a:1;n4-b:2");
    assert_eq!(dledger("two-c-1:2;one-c-0:1", "two"), "2 of n0-c-0:1;n1-c-1:2");
    assert!(dledger("n0-a:1", "n1").contains("n1 is not in controllerDLegerPeers"));
    assert!(dledger("n0-a:1;n0-b:1", "n0").contains("two members are n0"));
    assert!(load("").contains("needs controllerDLegerGroup"));
    let jraft = "controllerType=jRaft\njRaftInitConf=a:8,b:8\njRaftControllerRPCAddr=a:1,b:2";
    assert_eq!(load(&format!("{jraft}\njRaftServerId=b:8")), "2 of n0-a:1;n1-b:2");
    assert!(load(jraft).contains("is not in jRaftInitConf"));
}
