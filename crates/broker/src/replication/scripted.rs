//! A [`Replication`] without other brokers. The test confirms records at the store, takes the lease
//! away, or decides the result of a commit.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use skua_config::FlushDiskType;
use skua_protocol::ResponseCode;
use skua_protocol::body::TopicConfig;
use skua_protocol::sync::lock;
use skua_store::StoreControl;
use tokio::sync::oneshot;

use super::*;
use crate::test_broker::{TestBroker, poll, ready};
use crate::{COMMIT_TIMEOUT_MS, ReplicaSetOptions};

pub(crate) struct ScriptedReplication {
    store: StoreControl,
    has_epochs: bool,
    /// The test opens the log and confirms the leadership, and tables are logged in rounds.
    is_group: bool,
    pub lacks_lease: AtomicBool,
    /// The copies of each commit fail with this error.
    pub copy_error: Mutex<Option<CopyError>>,
    /// The next commit with records waits for this future.
    delay: Mutex<Option<BoxFuture<()>>>,
}

impl ScriptedReplication {
    pub(crate) fn new(store: StoreControl, settings: &Settings) -> Arc<Self> {
        Arc::new(Self {
            store,
            has_epochs: ReplicaSetOptions::of(settings).has_elections,
            is_group: settings.store.enable_dleger_commit_log,
            lacks_lease: AtomicBool::new(false),
            copy_error: Mutex::default(),
            delay: Mutex::default(),
        })
    }
}

async fn group_agrees(broker: &Broker, commit: &Commit, epoch: Epoch) -> bool {
    let store = &broker.store;
    commit.confirm_tables(broker, epoch).await
        && (commit.need.is_leadership()
            || broker.replication.epoch() == Some(epoch)
                && store.confirmed_when(store.appended(), epoch).await.is_ok())
}

impl Replication for ScriptedReplication {
    fn epoch(&self) -> Option<Epoch> {
        if self.has_epochs { self.store.epoch() } else { Some(Epoch::default()) }
    }

    fn admit(&self, broker: &Broker, _: Admission<'_>) -> Result<(), ReplicationError> {
        if self.lacks_lease.load(Ordering::SeqCst) {
            return Err(ReplicationError::no_lease(broker));
        }
        Ok(())
    }

    fn commit(&self, broker: &Arc<Broker>, commit: Commit, mut response: Command) -> Wait<Command> {
        let lost = || ReplicationError::not_committed().response();
        if self.has_epochs && commit.need == Need::Local {
            return Wait::Ready(response);
        }
        let Some(epoch) = commit.epoch else { return Wait::Ready(lost()) };
        if self.is_group {
            let broker = broker.clone();
            return Wait::from_future(async move {
                let agrees = Box::pin(group_agrees(&broker, &commit, epoch));
                let agreed = broker.deadline(COMMIT_TIMEOUT_MS).limit(agrees).await;
                if agreed == Some(true) { response } else { lost() }
            });
        }
        let end = match commit.log_tables(broker, false) {
            Ok(Some(end)) => end,
            Ok(None) => return Wait::Ready(response),
            Err(error) => return Wait::Ready(error.response()),
        };
        let keys = &broker.settings().store;
        let flush = (keys.flush_disk_type == FlushDiskType::SyncFlush).then(|| {
            broker.deadline(keys.sync_flush_timeout.into()).limit(self.store.flushed(end))
        });
        let (copied, delay) =
            (lock(&self.copy_error).map_or(Ok(()), Err), lock(&self.delay).take());
        if !self.has_epochs && flush.is_none() && delay.is_none() && copied.is_ok() {
            return Wait::Ready(response);
        }
        let confirmed = self.store.confirmed_when(end, epoch);
        Wait::from_future(async move {
            if let Some(delay) = delay {
                delay.await;
            }
            let flushed = match flush {
                Some(flush) => flush.await.map_or(Err(None), |it| it.map_err(Some)),
                None => Ok(()),
            };
            commit.kind.report(&mut response, copied, flushed);
            if confirmed.await.is_ok() { response } else { lost() }
        })
    }

    fn confirm(&self, epoch: Epoch) -> Wait<bool> {
        if !self.is_group {
            return Wait::Ready(!self.lacks_lease.load(Ordering::SeqCst));
        }
        let check = self.store.confirm_leadership(epoch);
        Wait::from_future(async { check.await.is_ok() })
    }

    fn transition(&self, transition: LogTransition) -> Option<Epoch> {
        match transition {
            _ if self.is_group => return None,
            LogTransition::Open => self.store.become_primary(),
            LogTransition::Reopen => self.store.stay_primary(),
            LogTransition::Close | LogTransition::Depose => _ = self.store.become_replica(),
        }
        self.store.epoch()
    }
}

#[test]
fn only_the_replication_decides_whether_a_send_is_acknowledged() {
    let test = TestBroker::new();
    test.create_topic(TopicConfig::new("T", 1, 6));
    let send = || Command::request(&test.message("T", 0, "")).with_body("x");
    for (error, code) in [
        (None, ResponseCode::Success),
        (Some(CopyError::Timeout), ResponseCode::FlushSlaveTimeout),
        (Some(CopyError::NoSlave), ResponseCode::SlaveNotAvailable),
    ] {
        let (release, delay) = oneshot::channel();
        *lock(&test.replication.delay) = Some(Box::pin(async { _ = delay.await }));
        *lock(&test.replication.copy_error) = error;
        let mut waiting = test.start(&test.peer, send()).expect_err("the script has not decided");
        assert!(poll(&mut waiting).is_pending());
        release.send(()).expect("the answer waits");
        assert_eq!(ready(waiting).code, code as i32);
    }
    let end = test.store.appended();
    test.replication.lacks_lease.store(true, Ordering::SeqCst);
    assert_eq!(test.call(send()).code, ResponseCode::ServiceNotAvailable as i32);
    assert_eq!(test.store.appended(), end);
}
