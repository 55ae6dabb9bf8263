//! The audit log of a name server or a controller, and its report for `skua security`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_acl::DenialCounts;
use skua_broker::AuditLog;
use skua_config::{Properties, REDACTED_TEXT, Settings, is_secret};
use skua_protocol::body::AuditEntry;
use skua_protocol::names::{
    DELETED_TOPICS_KEY, HAD_SLAVES_KEY, ORDER_TOPIC_CONFIG, SKUA_NAMESPACE,
};
use skua_protocol::refusals::RefusalRecorder;
use skua_protocol::request::GetChanges;
use skua_protocol::request_code::RequestEffect;
use skua_protocol::tolerated::AccessReport;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};
use skua_store::ConfigFiles;
use skua_store::disk::RealDisk;

use crate::clock;
use crate::security::TlsContext;

/// No name server accepts a longer change of its settings.
const SETTINGS_LEN_MAX: usize = 512 << 10;

pub(crate) struct NamesrvAudit {
    folder: PathBuf,
    log: AuditLog,
    pub denials: DenialCounts,
    tls: TlsContext,
}

impl NamesrvAudit {
    /// The files go into a folder beside the path `beside`. Several servers can share that place, so the port
    /// is in the folder's name.
    pub(crate) fn new(settings: &Settings, beside: &Path, tls: TlsContext) -> Arc<Self> {
        let folder = beside.with_file_name(format!("audit-{}", settings.server.listen_port));
        let files = ConfigFiles::new(Arc::new(RealDisk), folder.clone(), Arc::new(|| Ok(())));
        Arc::new(Self { folder, log: AuditLog::new(files), denials: DenialCounts::default(), tls })
    }

    /// Notes the refused connections that belong into the audit log, and passes all refusals to `next`.
    pub(crate) fn refusal_recorder(self: Arc<Self>, next: RefusalRecorder) -> RefusalRecorder {
        RefusalRecorder::new(move |it| {
            self.denials.audit_connection(it.client, it.code, it.remark, clock::now());
            next.record(it);
        })
    }

    pub(super) fn add_tls_to(&self, report: &mut AccessReport) {
        self.tls.add_to(report);
    }

    /// The action, the target and the new values of a request. `None` for reads, and for the requests
    /// that brokers send all the time. `is_other_user`: a user has signed who is not the brokers' account.
    pub(super) fn entry(
        code: RequestCode,
        request: &Command,
        is_other_user: bool,
    ) -> Option<AuditEntry> {
        let field = |name| request.fields.get(name).unwrap_or_default();
        let is_of_brokers = field("namespace") == SKUA_NAMESPACE
            && code == RequestCode::PutKvConfig
            && field("key")
                .split_once('/')
                .is_some_and(|(kind, _)| [DELETED_TOPICS_KEY, HAD_SLAVES_KEY].contains(&kind));
        let is_routine = if is_other_user {
            matches!(code, RequestCode::QueryDataVersion | RequestCode::BrokerHeartbeat)
        } else {
            code.is_from_brokers() || is_of_brokers
        };
        if code.effect() == RequestEffect::Reads || is_routine {
            return None;
        }
        // The sender can add fields that have no effect.
        let target = match code {
            RequestCode::PutKvConfig | RequestCode::DeleteKvConfig => {
                format!("{}/{}", field("namespace"), field("key"))
            }
            RequestCode::DeleteTopicInNamesrv | RequestCode::RegisterTopicInNamesrv => {
                field("topic").to_owned()
            }
            RequestCode::RegisterBroker | RequestCode::UnregisterBroker => {
                format!("{} at {}", field("brokerName"), field("brokerAddr"))
            }
            _ => field("brokerName").to_owned(),
        };
        let is_of_settings =
            matches!(code, RequestCode::UpdateNamesrvConfig | RequestCode::UpdateControllerConfig);
        let new = if is_of_settings {
            let keys =
                Properties::parse(&request.body[..request.body.len().min(SETTINGS_LEN_MAX)], "");
            let shown = |key: &str, value: &str| {
                format!("{key}={}", if is_secret(key) { REDACTED_TEXT } else { value })
            };
            Vec::from_iter(keys.iter().map(|it| shown(&it.key, &it.value))).join(", ")
        } else if code == RequestCode::PutKvConfig {
            format!("value={:.2048}", field("value"))
        } else if code == RequestCode::ControllerElectMaster {
            format!("brokerId={:.32}", field("brokerId"))
        } else {
            String::new()
        };
        let action = code.name().to_lowercase().replace('_', " ");
        Some(AuditEntry { action, target, new, ..AuditEntry::default() })
    }

    /// Waits for the disk, as the other methods do.
    pub(super) fn save(&self, code: RequestCode, entry: AuditEntry) {
        self.make_folder();
        // A user who may delete topics must not push the other changes out.
        let is_of_topic = code == RequestCode::DeleteTopicInNamesrv
            || code == RequestCode::DeleteKvConfig && entry.target.starts_with(ORDER_TOPIC_CONFIG);
        self.log.add(entry, !is_of_topic);
        self.log.save();
    }

    pub(super) fn save_refusals(&self, now: Millis) {
        if self.denials.has_audited() {
            self.make_folder();
        }
        self.log.save_refusals(&self.denials, now);
    }

    pub(super) fn newest(&self, request: &Command) -> Command {
        let read = || {
            let GetChanges { count, refused } = request.header()?;
            anyhow::Ok(self.log.newest(count.try_into()?, refused == Some(true))?)
        };
        match read() {
            Ok(entries) => Command::success().with_body(json::to_vec(&entries)),
            Err(error) => Command::error(ResponseCode::SystemError, error.to_string()),
        }
    }

    /// The write that follows reports a failure.
    fn make_folder(&self) {
        let _ = std::fs::create_dir_all(&self.folder);
    }
}
