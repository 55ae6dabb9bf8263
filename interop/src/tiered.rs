//! The steps that tests of object stores share, whether the store is a folder or an
//! [`S3Server`](crate::S3Server).

use std::fs;
use std::process::Output;
use std::time::Duration;

use skua_protocol::body::TieredState;

use crate::{Broker, Kind, Process, RawClient, Scene, Tuning, ports, s3, skua, wait_until};

const LIMIT: Duration = Duration::from_secs(120);

/// Configuration lines by which a broker deletes each file of the log as soon as it may.
pub const EXPIRE_AT_ONCE: &str = "fileReservedTime=0\n\
    deleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n\
    cleanResourceInterval=200\ndeleteFileBatchMax=1000\ndeleteCommitLogFilesInterval=0";

/// With these lines, a few messages fill many files of the log, the queues and the index.
const SMALL_FILES: &str = "mappedFileSizeCommitLog=65536\nmappedFileSizeConsumeQueue=2000\n\
    maxHashSlotNum=64\nmaxIndexNum=256";

/// Starts `broker-a` with the object store at `url`, and waits until it is registered. The broker
/// has files of 64 KiB, copies them within a second, and then deletes them.
pub fn start_broker(scene: &Scene, namesrv: &str, url: &str, more: &[&'static str]) -> Broker {
    let own: &'static str =
        format!("tieredStoreUrl={url}\ntieredStoreCopyMillis=1000\npauseAfterLossMillis=100")
            .leak();
    let settings = [&[own, SMALL_FILES, EXPIRE_AT_ONCE][..], more].concat();
    let tuning = Tuning { settings, java_options: None };
    let mut broker = Broker::start_tuned(scene, Kind::Skua, "broker-a", namesrv, tuning);
    broker.wait_registered();
    broker
}

/// Starts a new broker with the object store at `url`, and with more variables in its environment.
/// Checks that the start fails and names the key. Returns the output.
pub fn refused_start(scene: &Scene, url: &str, variables: &[(&str, &str)]) -> String {
    let dir = scene.unused("refused");
    fs::create_dir(&dir).expect("a folder in the scene");
    let keys = format!(
        "brokerIP1=127.0.0.1\nlistenPort={}\ngrpcServerPort=-1\nstorePathRootDir={}/store\n\
         {SMALL_FILES}\ntieredStoreUrl={url}\n",
        ports::free(),
        dir.display()
    );
    fs::write(dir.join("broker.conf"), keys).expect("a configuration file");
    let mut command = skua();
    command.args(["broker", "-c", "broker.conf"]).current_dir(&dir);
    s3::give_access(&mut command, &dir);
    command.envs(variables.iter().copied());
    let mut process = Process::start(&mut command, dir.join("broker.log"));
    let status = process.wait(LIMIT);
    let output = process.output();
    assert!(!status.success() && output.contains("tieredStoreUrl"), "{status}: {output}");
    output
}

pub fn state(client: &RawClient) -> TieredState {
    serde_json::from_str(&client.runtime_info("tieredState")).expect("the JSON of a TieredState")
}

/// Waits until the object store has the whole log.
pub fn wait_copied(client: &RawClient) {
    wait_until("the copy of the whole log", LIMIT, || {
        (state(client).behind_bytes == Some(0)).then_some(())
    });
}

/// Waits until the broker's disk has no file of the log that begins at or before `physical_offset`.
pub fn wait_gone_from_disk(broker: &Broker, physical_offset: i64) {
    wait_until(&format!("the deletion of the file with offset {physical_offset}"), LIMIT, || {
        let files = fs::read_dir(broker.commit_log()).ok()?.flatten();
        let starts = files.filter_map(|file| file.file_name().to_str()?.parse::<i64>().ok());
        (starts.min()? > physical_offset).then_some(())
    });
}

/// Runs `skua backup ARGUMENTS` with the broker's configuration file.
pub fn backup(broker: &Broker, arguments: &[&str]) -> Output {
    let mut command = skua();
    command.arg("backup").args(arguments).arg("-c").arg(broker.config_file());
    s3::give_access(&mut command, broker.config_file().parent().expect("a folder"));
    command.output().expect("skua runs")
}

/// Like [`backup`], for a command that must succeed. Returns its standard output.
#[track_caller]
pub fn backup_ok(broker: &Broker, arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } = backup(broker, arguments);
    let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "skua backup {arguments:?}: {status}\n{out}{err}");
    out.into_owned()
}

/// Kills the broker and deletes its store, as if its machine were lost. Then runs
/// `skua backup restore OPTIONS`, and starts the broker.
#[track_caller]
pub fn lose_and_restore(broker: &mut Broker, options: &[&str]) {
    broker.process.kill();
    fs::remove_dir_all(broker.store()).expect("its store");
    backup_ok(broker, &[&["restore"][..], options].concat());
    broker.start_again(Kind::Skua);
}
