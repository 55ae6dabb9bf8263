//! The requests of one survey to one server.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use skua_protocol::ResponseCode;
use skua_protocol::request::Request;

use super::snapshot::{BrokerKey, Check, Gap, Source};
use crate::client::{Answer, Cluster};
use crate::failure::{Failure, Role};

/// A refused request is not repeated for this time, because servers log refusals.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(300);

/// An address, the type of a request, and the topic or group that it names.
type Question = (String, &'static str, String);

/// The results of earlier surveys that spare requests.
#[derive(Default)]
pub(crate) struct Memory {
    /// The time, the code and the remark of each refusal.
    refused: RefCell<HashMap<Question, (Instant, i32, String)>>,
    /// The end of each broker's log, with the time of the measurement.
    pub log_ends: RefCell<HashMap<String, (Instant, f64)>>,
}

impl Memory {
    pub(crate) fn expire(&mut self) {
        self.refused.get_mut().retain(|_, (at, ..)| at.elapsed() < DENIED_RETRY_DELAY);
        self.log_ends.get_mut().retain(|_, (at, _)| at.elapsed() < DENIED_RETRY_DELAY);
    }
}

pub(crate) struct Visit<'a> {
    pub cluster: &'a Cluster,
    pub memory: &'a Memory,
    pub source: Arc<Source>,
    /// Why the server has stopped answering. Thousands of further requests must not wait for it.
    silence: RefCell<Option<String>>,
    gaps: RefCell<BTreeMap<Check, Gap>>,
}

impl<'a> Visit<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        memory: &'a Memory,
        key: &BrokerKey,
        addr: &str,
    ) -> Self {
        let source = Arc::new(Source { key: key.clone(), addr: addr.to_owned() });
        Self { cluster, memory, source, silence: RefCell::default(), gaps: RefCell::default() }
    }

    /// Sends a request about the topic or group `name`, which is empty for other requests.
    pub(crate) async fn call<H: Request>(&self, name: &str, header: &H) -> Result<Answer, Failure> {
        let addr = &self.source.addr;
        if let Some(cause) = self.silence.borrow().clone() {
            return Err(Failure::Call { addr: addr.clone(), cause });
        }
        let answer = self.remembered::<H>(name, self.cluster.broker(addr, header)).await;
        if let Err(Failure::Call { cause, .. }) = &answer {
            *self.silence.borrow_mut() = Some(cause.clone());
        }
        answer
    }

    /// Makes `call`, unless the server has refused this request a short time ago.
    pub(crate) async fn remembered<H>(
        &self,
        name: &str,
        call: impl Future<Output = Result<Answer, Failure>>,
    ) -> Result<Answer, Failure> {
        let addr = &self.source.addr;
        let question = |name: &str| (addr.clone(), type_name::<H>(), name.to_owned());
        for name in ["", name] {
            if let Some((_, code, remark)) = self.memory.refused.borrow().get(&question(name)) {
                let (code, remark, addr) = (*code, remark.clone(), addr.clone());
                return Err(Failure::Refused { code, remark, role: Role::Broker, addr });
            }
        }
        let answer = call.await;
        if let Err(failure @ Failure::Refused { code, remark, .. }) = &answer {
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
    ) -> Result<T, Failure> {
        self.call(name, header).await?.json()
    }

    /// The value, or `None` after noting that `check` could not be made.
    pub(crate) fn or_gap<T>(&self, check: Check, result: Result<T, Failure>) -> Option<T> {
        let note = |failure: Failure| {
            let is_silent = matches!(failure, Failure::Call { .. });
            let mut gaps = self.gaps.borrow_mut();
            if is_silent || !gaps.contains_key(&check) {
                let (source, cause) = (self.source.clone(), failure.plain());
                gaps.insert(check, Gap { source, check, cause, is_silent });
            }
        };
        result.map_err(note).ok()
    }

    pub(crate) fn into_gaps(self) -> impl Iterator<Item = Gap> {
        self.gaps.into_inner().into_values()
    }
}
