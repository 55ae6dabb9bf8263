//! A dry run: requests that only read are sent, those that would change something are recorded.

use std::cell::RefCell;

use serde::Serialize;
use serde_json::{Map, Value};
use skua_protocol::request_code::RequestEffect;
use skua_protocol::{Command, RequestCode};

/// The requests that were recorded, in their order.
#[derive(Debug, Default)]
pub struct DryRun(RefCell<Vec<DryRunRequest>>);

/// A request that a real run would send, without its body because that may hold a password.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DryRunRequest {
    pub would_send: &'static str,
    pub to: String,
    pub fields: Map<String, Value>,
    pub body_bytes: usize,
}

impl std::fmt::Display for DryRunRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "would send {} to {}", self.would_send, self.to)?;
        for (index, (name, value)) in self.fields.iter().enumerate() {
            let text = value.as_str().unwrap_or_default();
            write!(f, "{}{name}={text}", if index == 0 { ": " } else { ", " })?;
        }
        if self.body_bytes > 0 {
            write!(f, " and a body of {} bytes", self.body_bytes)?;
        }
        writeln!(f)
    }
}

impl DryRun {
    /// Records `request` and returns true, or returns false if the request only reads.
    pub fn records(&self, addr: &str, request: &Command) -> bool {
        let Some(code) = RequestCode::from_i32(request.code) else { return false };
        if code.effect() == RequestEffect::Reads {
            return false;
        }
        let fields = request
            .fields
            .iter()
            .map(|(name, value)| (name.to_owned(), Value::from(value)))
            .collect();
        let unsent = DryRunRequest {
            would_send: code.name(),
            to: addr.to_owned(),
            fields,
            body_bytes: request.body.len(),
        };
        self.0.borrow_mut().push(unsent);
        true
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub fn take(&self) -> Vec<DryRunRequest> {
        self.0.take()
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::request::{DeleteTopicInBroker, GetBrokerRuntimeInfo};

    use super::*;

    #[test]
    fn a_deletion_is_recorded_and_a_read_is_not() {
        let rehearsal = DryRun::default();
        let look = Command::request(&GetBrokerRuntimeInfo {});
        assert!(!rehearsal.records("a:1", &look) && rehearsal.is_empty());
        let deletion = Command::request(&DeleteTopicInBroker { topic: "T".into() });
        assert!(rehearsal.records("a:1", &deletion));
        let told: Vec<String> = rehearsal.take().iter().map(ToString::to_string).collect();
        assert_eq!(told, ["would send DELETE_TOPIC_IN_BROKER to a:1: topic=T\n"]);
    }
}
