//! AckMessage, ChangeInvisibleDuration and ForwardMessageToDeadLetterQueue: calls about received
//! messages.

use skua_protocol::request::{AckMessage, CheckReceipt, ConsumerSendMsgBack};
use skua_protocol::{Command, ResponseCode};

use crate::brokers::Destination;
use crate::client::{Caller, Client, InFlightMessage};
use crate::endpoint::{Endpoint, InlineVec, change, changed_handle};
use crate::error::{GrpcError, of_all, ok};
use crate::handle::ReceiptHandle;
use crate::message::duration_ms;
use crate::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry,
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, Code,
    ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse, Resource,
};

const INVISIBLE_MS_MAX: i64 = 12 * 60 * 60 * 1000;
/// Entries in one AckMessage, because each becomes a request to a broker. Clients send one.
const ACK_ENTRIES_MAX: usize = 1024;
/// Bytes of a receipt or a lite topic. No delivered message has longer ones.
const TEXT_LEN_MAX: usize = 2048;
/// `delay_level`: to the dead letters.
const DLQ_DELAY_LEVEL: i32 = -1;

impl Endpoint {
    /// A received message by the handle that the client has.
    async fn received(
        &self,
        client: &Client,
        (topic, group): (&str, &str),
        first: &str,
        lite_topic: Option<String>,
    ) -> Result<InFlightMessage, GrpcError> {
        // These texts go over the connection that a proxy uses for all its clients.
        if let Some(len) = lite_topic.as_ref().map(String::len).filter(|len| *len > TEXT_LEN_MAX) {
            let text = format!("a lite topic of {len} bytes: accepted are {TEXT_LEN_MAX}");
            return Err(GrpcError::new(Code::IllegalLiteTopic, text));
        }
        if first.len() > TEXT_LEN_MAX {
            let text = format!("a receipt of {} bytes: accepted are {TEXT_LEN_MAX}", first.len());
            return Err(GrpcError::new(Code::InvalidReceiptHandle, text));
        }
        let in_flight = client.end_renewals(first);
        // The Java client does not name the lite topic when it changes the invisible time.
        let lite_topic = lite_topic.or_else(|| in_flight.as_ref()?.lite_topic.clone());
        let handle = in_flight
            .map_or_else(|| ReceiptHandle::parse(first), |in_flight| Ok(in_flight.handle))?;
        let refuse = |text| Err(GrpcError::new(Code::InvalidReceiptHandle, text));
        if let Some(own) = self.brokers.only()
            && handle.broker != **own
        {
            return refuse(format!(
                "the receipt handle is of broker {}, this is {own}",
                handle.broker
            ));
        }
        let now = self.runtime.now();
        let (group, topic) = (group.to_owned(), topic.to_owned());
        let in_flight = InFlightMessage {
            group,
            topic,
            handle,
            lite_topic,
            until: now,
            has_result: true,
            answer: None,
        };
        let since = now.0.saturating_sub(in_flight.handle.visible_at());
        if since >= 0 && !Box::pin(self.is_renewed(client, &in_flight)).await? {
            return refuse(format!("receipt handle is expired since {since} ms: `{first}`"));
        }
        Ok(in_flight)
    }

    /// Whether a receipt outlasts its own time, because another endpoint has renewed it.
    async fn is_renewed(
        &self,
        client: &Client,
        in_flight: &InFlightMessage,
    ) -> Result<bool, GrpcError> {
        let AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic } =
            ack(in_flight);
        let check =
            CheckReceipt { consumer_group, topic, queue_id, extra_info, offset, lite_topic };
        let request = Command::request(&check);
        self.check_client(client, &request)?;
        match GrpcError::check(&self.ask_for(client, at(in_flight), request).await) {
            // Brokers that do not know the request give a new receipt for each renewal.
            Err(no) if matches!(no.code, Code::MessageNotFound | Code::NotImplemented) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    fn topic_and_group(
        &self,
        topic: Option<&Resource>,
        group: Option<&Resource>,
    ) -> Result<(String, String), GrpcError> {
        Ok((self.topic_name(topic)?, self.group_name(group)?))
    }

    pub(crate) async fn acknowledge(
        &self,
        caller: &Caller,
        request: AckMessageRequest,
    ) -> Result<AckMessageResponse, GrpcError> {
        let client = self.client(caller)?;
        let (topic, group) =
            self.topic_and_group(request.topic.as_ref(), request.group.as_ref())?;
        if request.entries.is_empty() {
            return Err(GrpcError::new(Code::BadRequest, "there is no entry to acknowledge"));
        }
        if request.entries.len() > ACK_ENTRIES_MAX {
            let len = request.entries.len();
            let text = format!("{len} entries in one AckMessage: accepted are {ACK_ENTRIES_MAX}");
            return Err(GrpcError::new(Code::PayloadTooLarge, text));
        }
        // All answers are waited for together, because the entries may be of several brokers.
        let (mut started, mut checked) = (InlineVec::new(), InlineVec::new());
        for AckMessageEntry { receipt_handle, lite_topic, .. } in &request.entries {
            let of = (&*topic, &*group);
            let in_flight = self.received(&client, of, receipt_handle, lite_topic.clone()).await;
            let start = |it| self.start(caller, &client, at(&it), Command::request(&ack(&it)));
            checked.push(in_flight.and_then(start).map(|outcome| started.push(outcome)));
        }
        let mut answers = self.finish_all(&client, started).await.into_iter();
        let mut entries = Vec::with_capacity(checked.len());
        for (entry, checked) in request.entries.into_iter().zip(checked) {
            let done = checked.and_then(|()| check_ack(&answers.next().expect("it was started")));
            if done.is_ok() {
                client.finished(&entry.receipt_handle);
            }
            entries.push(AckMessageResultEntry {
                message_id: entry.message_id,
                receipt_handle: entry.receipt_handle,
                status: Some(done.map_or_else(Into::into, |()| ok())),
            });
        }
        let status = of_all(entries.iter().filter_map(|entry| entry.status.as_ref()));
        Ok(AckMessageResponse { status: Some(status), entries })
    }

    /// Acknowledges a message that its consumer does not want.
    pub(crate) async fn acknowledge_filtered(&self, client: &Client, in_flight: &InFlightMessage) {
        let answer = self.ask_for(client, at(in_flight), Command::request(&ack(in_flight))).await;
        if let Err(cause) = GrpcError::check(&answer) {
            skua_coverage::warn!(%cause, handle = %in_flight.handle, "a filtered message comes again");
        }
    }

    pub(crate) async fn change_invisible(
        &self,
        caller: &Caller,
        request: ChangeInvisibleDurationRequest,
    ) -> Result<ChangeInvisibleDurationResponse, GrpcError> {
        let client = self.client(caller)?;
        let (topic, group) =
            self.topic_and_group(request.topic.as_ref(), request.group.as_ref())?;
        let ms = request.invisible_duration.as_ref().map_or(0, duration_ms);
        if !(0..=INVISIBLE_MS_MAX).contains(&ms) {
            let text =
                format!("invisible duration of {ms} ms: accepted are 0 to {INVISIBLE_MS_MAX} ms");
            return Err(GrpcError::new(Code::IllegalInvisibleTime, text));
        }
        let first = &request.receipt_handle;
        let in_flight = self.received(&client, (&topic, &group), first, request.lite_topic).await?;
        let change = change(&in_flight, ms, request.suspend == Some(true));
        let answer = self.call(caller, &client, at(&in_flight), Command::request(&change)).await?;
        check_ack(&answer)?;
        client.finished(first);
        let handle = changed_handle(&in_flight.handle, &answer)?;
        Ok(ChangeInvisibleDurationResponse {
            status: Some(ok()),
            receipt_handle: handle.to_string(),
        })
    }

    pub(crate) async fn forward_to_dead_letters(
        &self,
        caller: &Caller,
        request: ForwardMessageToDeadLetterQueueRequest,
    ) -> Result<ForwardMessageToDeadLetterQueueResponse, GrpcError> {
        let client = self.client(caller)?;
        let (topic, group) =
            self.topic_and_group(request.topic.as_ref(), request.group.as_ref())?;
        let first = &request.receipt_handle;
        let in_flight = self.received(&client, (&topic, &group), first, request.lite_topic).await?;
        let back = send_back(&in_flight, request.message_id)?;
        self.answer_to(caller, &client, at(&in_flight), &back).await?;
        let answer =
            self.call(caller, &client, at(&in_flight), Command::request(&ack(&in_flight))).await?;
        check_ack(&answer)?;
        client.finished(first);
        Ok(ForwardMessageToDeadLetterQueueResponse { status: Some(ok()) })
    }

    /// Moves a message that was delivered too often to the dead letters.
    pub(crate) async fn move_to_dead_letters(
        &self,
        client: &Client,
        in_flight: &InFlightMessage,
        message_id: String,
    ) -> Result<(), GrpcError> {
        let back = send_back(in_flight, message_id)?;
        GrpcError::check(&self.ask_for(client, at(in_flight), Command::request(&back)).await)?;
        GrpcError::check(
            &self.ask_for(client, at(in_flight), Command::request(&ack(in_flight))).await,
        )
    }
}

/// Clients repeat an acknowledgement without end unless they are told that its handle is invalid.
fn check_ack(answer: &Command) -> Result<(), GrpcError> {
    let is_wrong = [ResponseCode::NoMessage, ResponseCode::MessageIllegal]
        .iter()
        .any(|code| answer.code == *code as i32);
    GrpcError::check(answer).map_err(|refusal| {
        if is_wrong { GrpcError { code: Code::InvalidReceiptHandle, ..refusal } } else { refusal }
    })
}

/// The broker that has the message.
fn at(in_flight: &InFlightMessage) -> Destination<'_> {
    Destination::Named(&in_flight.handle.broker)
}

fn ack(in_flight: &InFlightMessage) -> AckMessage {
    let InFlightMessage { group, topic, handle, lite_topic, .. } = in_flight;
    AckMessage {
        consumer_group: group.as_str().into(),
        topic: handle.stored_topic(topic, group).into(),
        queue_id: handle.queue,
        extra_info: handle.receipt().into(),
        offset: handle.offset,
        lite_topic: lite_topic.as_deref().map(Into::into),
    }
}

fn send_back(
    in_flight: &InFlightMessage,
    message_id: String,
) -> Result<ConsumerSendMsgBack, GrpcError> {
    let offset = in_flight.handle.physical_offset.ok_or_else(|| {
        let text =
            format!("receipt handle `{}` does not say where the message lies", in_flight.handle);
        GrpcError::new(Code::InvalidReceiptHandle, text)
    })?;
    Ok(ConsumerSendMsgBack {
        offset,
        group: in_flight.group.as_str().into(),
        delay_level: DLQ_DELAY_LEVEL,
        origin_msg_id: Some(message_id.into()),
        origin_topic: Some(
            in_flight.handle.stored_topic(&in_flight.topic, &in_flight.group).into(),
        ),
        unit_mode: None,
        max_reconsume_times: Some(0),
    })
}
