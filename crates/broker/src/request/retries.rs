//! Keeps users apart whose groups share a retry topic.
//!
//! `%RETRY%pay_eu` has the retries of the group `pay_eu`, and also the messages that the group `pay` has
//! popped from the topic `eu`. Clients make these names themselves, so they cannot change. Access control
//! checks only the right to `pay_eu`. Each message of `pay` names its group in `ORIGIN_GROUP`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use skua_acl::{ACCESS_KEY, AuthError, Authorizer};
use skua_protocol::Command;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::permission::Action;
use skua_protocol::properties::{ORIGIN_GROUP, Properties, RETRY_TOPIC};

use crate::broker::Broker;
use crate::pop::receipt::{is_shared_with, may_be_shared};

/// The sender of a request about a retry topic that groups may share.
pub(crate) struct RetryUser {
    authorizer: Arc<Authorizer>,
    user: Option<Box<str>>,
    from: IpAddr,
    topic: Box<str>,
}

impl RetryUser {
    /// `None` for other topics, and without access control.
    pub(crate) fn of(
        broker: &Broker,
        request: &Command,
        topic: &str,
        from: impl FnOnce() -> SocketAddr,
    ) -> Option<Self> {
        (broker.authorizer.is_enabled() && may_be_shared(topic)).then(|| Self {
            authorizer: broker.authorizer.clone(),
            user: request.fields.get(ACCESS_KEY).map(Into::into),
            from: from().ip(),
            topic: topic.into(),
        })
    }

    fn check(&self, group: &str, actions: &'static [Action]) -> Result<(), AuthError> {
        if !is_shared_with(&self.topic, group) {
            return Ok(());
        }
        self.authorizer.check_group(self.user.as_deref(), self.from, group, actions)
    }

    pub(crate) fn may_read(&self, message: Properties<'_>) -> bool {
        let group = message.get(ORIGIN_GROUP);
        group.is_none_or(|group| self.check(group, &[Action::Sub, Action::Get]).is_ok())
    }

    /// Returns the `ORIGIN_GROUP` that a new message needs, if pops of another group would get it otherwise.
    pub(crate) fn group_to_set(&self, message: Properties<'_>) -> Option<&str> {
        let is_harmless = match message.get_each([ORIGIN_GROUP, RETRY_TOPIC]) {
            [Some(group), _] => self.check(group, &[Action::Sub]).is_ok(),
            [None, Some(_)] => true,
            [None, None] => {
                let name = &self.topic[RETRY_PREFIX.len()..];
                name.match_indices('_')
                    .all(|(end, _)| self.check(&name[..end], &[Action::Sub]).is_ok())
            }
        };
        self.topic.strip_prefix(RETRY_PREFIX).filter(|_| !is_harmless)
    }

    /// A change of the topic needs the same right on each group that pops from it.
    pub(crate) fn check_change(
        &self,
        broker: &Broker,
        actions: &'static [Action],
    ) -> Result<(), AuthError> {
        broker.tables.popping_groups(&self.topic).try_for_each(|group| self.check(group, actions))
    }
}
