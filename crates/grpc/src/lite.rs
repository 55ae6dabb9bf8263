//! SyncLiteSubscription: the lite topics that a client wants.

use skua_protocol::body::{
    LiteSubscription, LiteSubscriptionAction as Action, LiteSubscriptions, OffsetOption,
    OffsetOptionType,
};
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode, json};

use crate::client::Caller;
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::message::check_lite_topic;
use crate::proto::offset_option::OffsetType;
use crate::proto::{
    Code, LiteSubscriptionAction, SyncLiteSubscriptionRequest, SyncLiteSubscriptionResponse,
};

impl Endpoint {
    pub(crate) async fn sync_lite(
        &self,
        caller: &Caller,
        request: SyncLiteSubscriptionRequest,
    ) -> Result<SyncLiteSubscriptionResponse, GrpcError> {
        let client = self.client(caller)?;
        for name in &request.lite_topic_set {
            check_lite_topic(name, &self.options.message)?;
        }
        let action = match LiteSubscriptionAction::try_from(request.action) {
            Ok(LiteSubscriptionAction::PartialAdd) => Action::PartialAdd,
            Ok(LiteSubscriptionAction::PartialRemove) => Action::PartialRemove,
            Ok(LiteSubscriptionAction::CompleteAdd) => Action::CompleteAdd,
            Ok(LiteSubscriptionAction::CompleteRemove) => Action::CompleteRemove,
            Err(_) => {
                let text = format!("action {} of a lite subscription is unknown", request.action);
                return Err(GrpcError::new(Code::BadRequest, text));
            }
        };
        let option = |kind, value| OffsetOption { kind, value };
        let offset_option = request.offset_option.and_then(|given| given.offset_type);
        let offset_option = offset_option.map(|given| match given {
            OffsetType::Policy(policy) => option(OffsetOptionType::Policy, policy.into()),
            OffsetType::Offset(offset) => option(OffsetOptionType::Offset, offset),
            OffsetType::TailN(messages) => option(OffsetOptionType::TailN, messages),
            OffsetType::Timestamp(at) => option(OffsetOptionType::Timestamp, at),
        });
        let topic = self.topic_name(request.topic.as_ref())?;
        let brokers = self.brokers_with(&client, std::slice::from_ref(&topic)).await?;
        let subscription = LiteSubscription {
            action,
            client_id: Some(caller.client_id.to_string()),
            group: Some(self.group_name(request.group.as_ref())?),
            lite_topic_set: Some(request.lite_topic_set.into_iter().collect()),
            offset_option,
            topic: Some(topic),
            version: request.version.unwrap_or(0),
        };
        let body = LiteSubscriptions { subscription_set: Some(vec![subscription]) };
        let request = Command::raw_request(RequestCode::LiteSubscriptionCtl, ExtFields::new());
        let request = request.with_body(json::to_vec(&body));
        for answer in self.call_each(caller, &client, &brokers, request).await? {
            GrpcError::check(&answer)?;
        }
        Ok(SyncLiteSubscriptionResponse { status: Some(ok()) })
    }
}
