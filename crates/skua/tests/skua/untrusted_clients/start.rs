//! Starts that must be refused before anything changes, and passwords that everybody can guess.

use std::fs;
use std::io::Read;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use skua_acl::Credentials;
use skua_protocol::{RequestCode, ResponseCode};

use super::{ACCESS, call, request, start, wait};
use crate::common::{Server, ports, skua};

/// Runs a command in a new home folder with these files. It must fail with `why`, and make no file.
#[track_caller]
fn refused(mut command: Command, line: &str, files: &[(&str, &str)], why: &str) {
    let home = tempfile::tempdir().expect("there is space");
    fs::create_dir(home.path().join("conf")).expect("made");
    for (name, text) in files {
        fs::write(home.path().join("conf").join(name), text).expect("written");
    }
    command.args(line.split_whitespace()).current_dir(&home);
    command.env("HOME", home.path()).env("ROCKETMQ_HOME", home.path());
    let mut server =
        Server(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs"));
    let mut status = None;
    wait(line, || {
        status = server.0.try_wait().expect("a process");
        assert_eq!(fs::read_dir(&home).expect("a folder").count(), 1, "{line} has made a file");
        status.is_some()
    });
    let (out, err) = (server.0.stdout.take(), server.0.stderr.take());
    let mut text = String::new();
    out.expect("piped").chain(err.expect("piped")).read_to_string(&mut text).expect("text");
    assert!(status.is_some_and(|status| !status.success()) && text.contains(why), "{line}: {text}");
    assert!(!text.contains("7654321"), "{line} shows a password: {text}");
}

#[test]
fn a_stray_word_starts_no_server() {
    for (line, why) in [
        ("broker list", "skua cluster status"),
        ("broker --log-file log autoCreateTopicEnable=true list", "skua cluster status"),
        ("namesrv status", "skua cluster status"),
        ("controller status", "skua cluster status"),
        ("proxy status", "skua cluster status"),
        ("standalone status", "skua cluster status"),
        ("broker stop", "SIGTERM"),
        ("broker help", "skua broker --help"),
        ("broker broker.conf", "skua broker -c broker.conf"),
        ("broker --list", "unexpected argument"),
        ("broker -c missing.conf", "missing.conf"),
        ("standalone -c missing.conf", "missing.conf"),
        ("cluster status -n 127.0.0.1:1", "127.0.0.1:1"),
    ] {
        refused(skua(), line, &[], why);
    }
}

#[test]
fn a_link_or_a_script_starts_only_the_server_of_its_name() {
    let dir = tempfile::tempdir().expect("there is space");
    let (links, bin) = (dir.path().join("links"), dir.path().join("bin"));
    fs::create_dir(&links).and_then(|()| fs::create_dir(&bin)).expect("made");
    for (name, line, why) in [
        ("mqbroker", "list", "skua cluster status"),
        ("mqshutdown", "broker", "nothing was stopped"),
        ("mqbrokercontainer", "broker", "no program named"),
        ("runserver.sh", "namesrv", "no program named"),
        ("halt", "broker", "no program named"),
    ] {
        symlink(env!("CARGO_BIN_EXE_skua"), links.join(name)).expect("linked");
        refused(Command::new(links.join(name)), line, &[], why);
    }

    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/bin");
    symlink(env!("CARGO_BIN_EXE_skua"), bin.join("skua")).expect("linked");
    // Another process copies, because a file that this one has open for writing cannot be run.
    for (from, to) in [("launcher", "mqbroker"), ("docker-entrypoint.sh", "entry")] {
        let copied = Command::new("install").arg(scripts.join(from)).arg(bin.join(to)).status();
        assert!(copied.expect("install runs").success());
    }
    symlink(bin.join("mqbroker"), bin.join("mqshutdown")).expect("linked");
    refused(Command::new(bin.join("mqbroker")), "list", &[], "skua cluster status");
    refused(Command::new(bin.join("mqshutdown")), "", &[], "by its own name");
    for (line, why) in [
        ("status", "skua cluster status"),
        ("dummy -c missing", "configuration missing"),
        ("broker -c missing", "configuration missing"),
        ("sh mqbroker a=b & -c missing", "configuration missing"),
    ] {
        let mut entry = Command::new(bin.join("entry"));
        entry.env("NODE_ROLE", "broker");
        refused(entry, line, &[], why);
    }
}

#[test]
fn protection_that_cannot_be_given_stops_the_start() {
    let user = |password: &str| ACCESS.replace("\"admin-pw\"", password);
    let inner = |password: &str| ACCESS.replace("\"inner-pw\"", password);
    let real = "tls.test.mode.enable=false\ntls.server.need.client.auth=require";
    let lists = ("plain_acl.yml", "accounts:\n- accessKey: account\n  secretKey: ${SECRET}");
    for (conf, why) in [
        (
            &*user("\"${ADMIN_PASSWORD}\""),
            "conf/b:3: initAuthenticationUser names ${ADMIN_PASSWORD}",
        ),
        (&user("\"$ADMIN_PASSWORD\""), "name of a variable"),
        (&user("\"\""), "needs username and password"),
        (&user("7654321"), "a JSON object"),
        (&inner("7654321"), "a JSON object"),
        (&inner("\"{{ secret }}\""), "name of a variable"),
        ("authenticationEnabled=true", "there is no user"),
        ("aclEnable=true", "variables are not replaced"),
        ("tls.server.certPath=/a.pem", "set tls.test.mode.enable=false"),
        ("tls.server.need.client.auth=require", "set tls.test.mode.enable=false"),
        ("tls.enable=true\ntls.client.authServer=true", "set tls.test.mode.enable=false"),
        (real, "set tls.server.authClient=true"),
        (&format!("{real}\ntls.server.authClient=true"), "set tls.server.mode=enforcing"),
        ("tls.test.mode.enable=false\ntls.server.authClient=true", "client.auth=require"),
        ("tls.config.file=missing", "cannot read missing"),
        ("tls.server.mode=enforcing\ntls.config.file=conf/tls", "would replace"),
    ] {
        let conf = format!("{conf}\nhttpPort=-1");
        let files = [("b", &*conf), lists, ("tls", "tls.server.mode=permissive")];
        refused(skua(), "broker -c conf/b", &files, why);
        refused(skua(), "standalone -c conf/b", &files, why);
    }

    refused(
        skua(),
        "broker aclEnable=true",
        &[],
        "the command line: aclEnable asks for protection",
    );
    for option in ["-DauthenticationEnabled=true", "-Dtls.server.mod=enforcing"] {
        let mut command = skua();
        command.env("JAVA_OPT_EXT", option);
        refused(command, "namesrv -c conf/n", &[("n", "httpPort=-1")], "asks for protection");
    }
    for line in ["broker --enable-proxy", "proxy -pm local"] {
        for (file, why) in [
            (r#"{"authenticationEnabled": true}"#, "must be in the broker's file"),
            (r#"{"enableACL": true}"#, "must be in the broker's file"),
            (r#"{"tlsTestModeEnable": false}"#, "only the broker's file sets up TLS"),
            (r#"{"bindAddress": "127.0.0.1"}"#, "bindAddress asks for protection"),
        ] {
            refused(skua(), line, &[("rmq-proxy.json", file)], why);
        }
        refused(skua(), line, &[("broker.conf", ACCESS)], "is read only with");
    }
}

#[test]
fn a_stored_password_that_is_the_name_of_a_variable_lets_nobody_in() {
    let dir = tempfile::tempdir().expect("there is space");
    let [port] = ports();
    let store = dir.path().join("store");
    let guessable =
        |name| skua_acl::User::new(name, "${ADMIN_PASSWORD}", skua_acl::UserType::Super);
    let acl_table =
        skua_acl::AclTable::default().with_user(guessable("admin")).with_user(guessable("old"));
    fs::create_dir_all(store.join("config")).expect("made");
    fs::write(store.join("config/auth.json"), acl_table.to_json()).expect("written");
    let conf = format!(
        "{ACCESS}listenPort={port}\nbindAddress=127.0.0.1\nhttpPort=-1\ngrpcServerPort=-1\n\
         mappedFileSizeCommitLog=16777216\nstorePathRootDir={}",
        store.display()
    );
    let _broker = start("broker", &dir.path().join("b"), &conf);
    let is_let_in = |user, password| {
        let mut question = request(RequestCode::GetBrokerConfig, &[], "");
        Credentials::new(user, password).sign(&mut question);
        call(port, &question).map(|answer| answer.code == ResponseCode::Success as i32)
    };
    wait("the broker", || is_let_in("admin", "admin-pw").is_some());
    assert_eq!(is_let_in("admin", "admin-pw"), Some(true));
    assert_eq!(is_let_in("admin", "${ADMIN_PASSWORD}"), Some(false));
    assert_eq!(is_let_in("old", "${ADMIN_PASSWORD}"), Some(false));
}
