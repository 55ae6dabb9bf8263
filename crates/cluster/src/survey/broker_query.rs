//! The requests of one survey to one server.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use skua_protocol::ResponseCode;
use skua_protocol::request::Request;

use super::snapshot::{BrokerKey, FailedQuery, QueryKind, SourceBroker};
use crate::client::{ClusterClient, ServerResponse};
use crate::failure::{AdminError, ServerRole};

/// A refused request is not repeated for this time, because servers log refusals.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(300);

/// An address, the type of a request, and the topic or group that it names.
type RequestKey = (String, &'static str, String);

/// The results of earlier surveys that spare requests.
#[derive(Default)]
pub(crate) struct QueryCache {
    /// The time, the code and the remark of each refusal.
    refused: RefCell<HashMap<RequestKey, (Instant, i32, String)>>,
    /// The end of each broker's log, with the time of the measurement.
    pub log_ends: RefCell<HashMap<String, (Instant, f64)>>,
}

impl QueryCache {
    pub(crate) fn expire(&mut self) {
        self.refused.get_mut().retain(|_, (at, ..)| at.elapsed() < DENIED_RETRY_DELAY);
        self.log_ends.get_mut().retain(|_, (at, _)| at.elapsed() < DENIED_RETRY_DELAY);
    }
}

pub(crate) struct BrokerQuery<'a> {
    pub cluster: &'a ClusterClient,
    pub memory: &'a QueryCache,
    pub source: Arc<SourceBroker>,
    /// Why the server has stopped answering. Thousands of further requests must not wait for it.
    silence: RefCell<Option<String>>,
    gaps: RefCell<BTreeMap<QueryKind, FailedQuery>>,
}

impl<'a> BrokerQuery<'a> {
    pub(crate) fn new(
        cluster: &'a ClusterClient,
        memory: &'a QueryCache,
        key: &BrokerKey,
        addr: &str,
    ) -> Self {
        let source = Arc::new(SourceBroker { key: key.clone(), addr: addr.to_owned() });
        Self { cluster, memory, source, silence: RefCell::default(), gaps: RefCell::default() }
    }

    /// Sends a request about the topic or group `name`, which is empty for other requests.
    pub(crate) async fn call<H: Request>(
        &self,
        name: &str,
        header: &H,
    ) -> Result<ServerResponse, AdminError> {
        let addr = &self.source.addr;
        if let Some(cause) = self.silence.borrow().clone() {
            return Err(AdminError::Call { addr: addr.clone(), cause });
        }
        let answer = self.remembered::<H>(name, self.cluster.broker(addr, header)).await;
        if let Err(AdminError::Call { cause, .. }) = &answer {
            *self.silence.borrow_mut() = Some(cause.clone());
        }
        answer
    }

    /// Makes `call`, unless the server has refused this request a short time ago.
    pub(crate) async fn remembered<H>(
        &self,
        name: &str,
        call: impl Future<Output = Result<ServerResponse, AdminError>>,
    ) -> Result<ServerResponse, AdminError> {
        let addr = &self.source.addr;
        let question = |name: &str| (addr.clone(), type_name::<H>(), name.to_owned());
        for name in ["", name] {
            if let Some((_, code, remark)) = self.memory.refused.borrow().get(&question(name)) {
                let (code, remark, addr) = (*code, remark.clone(), addr.clone());
                return Err(AdminError::Refused { code, remark, role: ServerRole::Broker, addr });
            }
        }
        let answer = call.await;
        if let Err(failure @ AdminError::Refused { code, remark, .. }) = &answer {
            let is_unknown = failure.is_code(ResponseCode::RequestCodeNotSupported);
            if is_unknown || failure.is_denied() {
                let question = question(if is_unknown { "" } else { name });
                let refusal = (Instant::now(), *code, remark.clone());
                self.memory.refused.borrow_mut().insert(question, refusal);
            }
        }
        answer
    }

    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        name: &str,
        header: &impl Request,
    ) -> Result<T, AdminError> {
        self.call(name, header).await?.json()
    }

    /// The value, or `None` after noting that `check` could not be made.
    pub(crate) fn or_gap<T>(&self, check: QueryKind, result: Result<T, AdminError>) -> Option<T> {
        let note = |failure: AdminError| {
            let is_silent = matches!(failure, AdminError::Call { .. });
            let is_unread = matches!(failure, AdminError::Unreadable { .. });
            let mut gaps = self.gaps.borrow_mut();
            if is_silent || is_unread || !gaps.contains_key(&check) {
                let (source, cause) = (self.source.clone(), failure.plain());
                gaps.insert(check, FailedQuery { source, check, cause, is_silent, is_unread });
            }
        };
        result.map_err(note).ok()
    }

    pub(crate) fn into_gaps(self) -> impl Iterator<Item = FailedQuery> {
        self.gaps.into_inner().into_values()
    }
}
