//! Decodes requests, after a look at the memory that they need.
//!
//! An empty element of a list has two encoded bytes, but hundreds in memory. So the encoded bytes are
//! counted first, and their memory is reserved. The descriptors tell which fields are lists, and how large their elements are.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::LazyLock;

use bytes::Buf;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};

use crate::memory::{CallMemoryHandle, MemoryReservation};
use crate::proto;

/// Memory for the lists of one request: 1,024 messages with as many properties as they may have.
const DECODE_BUDGET_BYTES: usize = 64 << 20;
/// The port counts this much for the lists of every call.
const PRERESERVED_BYTES: usize = 4 << 10;
/// A list takes memory for up to this many elements when it gets one.
const LIST_INITIAL_CAPACITY: usize = 4;
/// More than a text or a number takes.
const STRING_OVERHEAD_BYTES: usize = 32;
const NUMBER_OVERHEAD_BYTES: usize = 16;
/// A list or a map without its elements.
const LIST_OVERHEAD_BYTES: usize = 48;

/// A request of the protocol.
pub(crate) trait GrpcRequest: Message + Default + Send + 'static {
    /// Its name in `service.proto`.
    const NAME: &'static str;

    /// Its position in the descriptors.
    fn shape() -> usize;

    /// An empty request with room for one element of its list. A list grows to four elements at
    /// once, and four messages are too large for the allocator's quick lists.
    fn with_room() -> Self;
}

/// The method that has this request: `SendMessage` for `SendMessageRequest`.
pub(crate) fn method_of(request: &'static str) -> &'static str {
    request.strip_suffix("Request").unwrap_or(request)
}

/// The method in the path of a call.
pub(crate) fn method_at(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next()?;
    REQUEST_NAMES.iter().map(|request| method_of(request)).find(|method| *method == name)
}

macro_rules! asked {
    ($($name:ident $({ $list:ident })?)+) => {
        $(impl GrpcRequest for proto::$name {
            const NAME: &'static str = stringify!($name);

            fn shape() -> usize {
                static SCHEMA_INDEX: LazyLock<usize> = LazyLock::new(|| {
                    MESSAGE_SCHEMAS.by_name[concat!(".apache.rocketmq.v2.", stringify!($name))]
                });
                *SCHEMA_INDEX
            }

            #[allow(clippy::needless_update, reason = "a request may have only its list")]
            fn with_room() -> Self {
                Self { $($list: Vec::with_capacity(1),)? ..Self::default() }
            }
        })+

        /// The names of all requests.
        const REQUEST_NAMES: &[&str] = &[$(stringify!($name)),+];
    };
}

asked! {
    AckMessageRequest ChangeInvisibleDurationRequest EndTransactionRequest
    ForwardMessageToDeadLetterQueueRequest GetOffsetRequest HeartbeatRequest
    NotifyClientTerminationRequest PullMessageRequest QueryAssignmentRequest QueryOffsetRequest
    QueryRouteRequest RecallMessageRequest ReceiveMessageRequest
    SendMessageRequest { messages } SyncLiteSubscriptionRequest TelemetryCommand UpdateOffsetRequest
}

/// Buffers start small and grow, because each call and each idle client has two of them.
pub(crate) fn buffers() -> BufferSettings {
    BufferSettings::new(256, 32 << 10)
}

/// A request, and the reservation for its lists.
pub(crate) type DecodedRequest<U> = (U, Option<MemoryReservation>);

/// Decodes a request, which must be in one piece.
pub(crate) fn decode<U: GrpcRequest>(
    encoded: impl Buf,
    memory: &CallMemoryHandle,
) -> Result<DecodedRequest<U>, Status> {
    let needed =
        MESSAGE_SCHEMAS.needed(U::shape(), encoded.chunk()).map_err(|unfit| match unfit {
            RequestDecodeError::Broken => Status::internal("failed to decode Protobuf message"),
            RequestDecodeError::TooLarge => Status::resource_exhausted(format!(
                "the lists of this {} need more than {DECODE_BUDGET_BYTES} bytes of memory",
                U::NAME
            )),
        })?;
    let reservation = (needed > PRERESERVED_BYTES).then(|| memory.reserve(needed)).transpose();
    let reservation = reservation.map_err(|refusal| Status::resource_exhausted(refusal.message))?;
    let mut request = U::with_room();
    request.merge(encoded).map_err(|error| Status::internal(error.to_string()))?;
    Ok((request, reservation))
}

/// [`decode`] for the gRPC library.
pub(crate) struct BudgetedDecoder<U>(pub CallMemoryHandle, pub PhantomData<U>);

impl<U: GrpcRequest> Decoder for BudgetedDecoder<U> {
    type Item = DecodedRequest<U>;
    type Error = Status;

    fn decode(&mut self, encoded: &mut DecodeBuf<'_>) -> Result<Option<DecodedRequest<U>>, Status> {
        decode(encoded, &self.0).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestDecodeError {
    Broken,
    TooLarge,
}

/// Memory that a field needs, and the type of its message.
#[derive(Clone, Copy, Default)]
struct FieldSchema {
    each: usize,
    /// For lists of numbers, which may come in one piece.
    each_byte: usize,
    message: Option<usize>,
}

/// The fields of every message type, by their numbers.
struct MessageSchemas {
    fields: Vec<Vec<FieldSchema>>,
    by_name: HashMap<String, usize>,
}

static MESSAGE_SCHEMAS: LazyLock<MessageSchemas> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(proto::DESCRIPTORS).expect("generated with the code");
    let mut types = DescriptorIndex::default();
    for file in &files.file {
        types.add(&format!(".{}", file.package()), &file.message_type);
    }
    let fields = |of: &&DescriptorProto| {
        let mut fields = Vec::new();
        for field in &of.field {
            let number = field.number() as usize;
            fields.resize(fields.len().max(number + 1), FieldSchema::default());
            fields[number] = types.field(field);
        }
        fields
    };
    MessageSchemas { fields: types.all.iter().map(fields).collect(), by_name: types.by_name }
});

#[derive(Default)]
struct DescriptorIndex<'a> {
    all: Vec<&'a DescriptorProto>,
    /// With the package: `.apache.rocketmq.v2.Message`.
    by_name: HashMap<String, usize>,
}

impl<'a> DescriptorIndex<'a> {
    fn add(&mut self, within: &str, messages: &'a [DescriptorProto]) {
        for message in messages {
            let name = format!("{within}.{}", message.name());
            self.add(&name, &message.nested_type);
            self.by_name.insert(name, self.all.len());
            self.all.push(message);
        }
    }

    fn field(&self, field: &FieldDescriptorProto) -> FieldSchema {
        let message = self.by_name.get(field.type_name()).copied();
        let is_number = !matches!(field.r#type(), Type::Message | Type::String | Type::Bytes);
        let (each, each_byte) = match field.label() {
            Label::Repeated if is_number => {
                (LIST_INITIAL_CAPACITY * NUMBER_OVERHEAD_BYTES, NUMBER_OVERHEAD_BYTES)
            }
            Label::Repeated => (LIST_INITIAL_CAPACITY * self.element(field), 0),
            // It is a part of its message.
            _ => (0, 0),
        };
        FieldSchema { each, each_byte, message }
    }

    fn element(&self, field: &FieldDescriptorProto) -> usize {
        match field.r#type() {
            Type::String | Type::Bytes => STRING_OVERHEAD_BYTES,
            Type::Message => {
                let found = self.by_name.get(field.type_name());
                found.map_or(2 * NUMBER_OVERHEAD_BYTES, |&at| {
                    let members = self.all[at].field.iter();
                    members
                        .map(|member| match member.label() {
                            Label::Repeated => LIST_OVERHEAD_BYTES,
                            _ => self.element(member),
                        })
                        .sum()
                })
            }
            _ => NUMBER_OVERHEAD_BYTES,
        }
    }
}

impl MessageSchemas {
    /// The bytes that the lists of a message need.
    fn needed(&self, shape: usize, encoded: &[u8]) -> Result<usize, RequestDecodeError> {
        let mut left = DECODE_BUDGET_BYTES;
        self.take(shape, encoded, &mut left)?;
        Ok(DECODE_BUDGET_BYTES - left)
    }

    fn take(
        &self,
        shape: usize,
        mut encoded: &[u8],
        left: &mut usize,
    ) -> Result<(), RequestDecodeError> {
        let fields = &self.fields[shape];
        while !encoded.is_empty() {
            let key = number(&mut encoded)?;
            let part = match key & 7 {
                0 => {
                    number(&mut encoded)?;
                    &[][..]
                }
                1 => cut(&mut encoded, 8)?,
                2 => {
                    let len = number(&mut encoded)?;
                    cut(&mut encoded, len)?
                }
                5 => cut(&mut encoded, 4)?,
                // Groups, which the protocol does not have.
                _ => return Err(RequestDecodeError::Broken),
            };
            let Some(field) = usize::try_from(key >> 3).ok().and_then(|at| fields.get(at)) else {
                continue;
            };
            let needed = field.each + field.each_byte * part.len();
            *left = left.checked_sub(needed).ok_or(RequestDecodeError::TooLarge)?;
            if let Some(message) = field.message {
                self.take(message, part, left)?;
            }
        }
        Ok(())
    }
}

fn cut<'a>(encoded: &mut &'a [u8], len: u64) -> Result<&'a [u8], RequestDecodeError> {
    let len = usize::try_from(len).map_err(|_| RequestDecodeError::Broken)?;
    let (part, rest) = encoded.split_at_checked(len).ok_or(RequestDecodeError::Broken)?;
    *encoded = rest;
    Ok(part)
}

/// A number of variable length: seven bits in each byte.
#[inline]
fn number(encoded: &mut &[u8]) -> Result<u64, RequestDecodeError> {
    // Most keys and lengths have one byte.
    if let [byte @ ..0x80, rest @ ..] = *encoded {
        *encoded = rest;
        return Ok((*byte).into());
    }
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = encoded.split_first().ok_or(RequestDecodeError::Broken)?;
        *encoded = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(RequestDecodeError::Broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{
        Message as Sent, Publishing, Resource, SendMessageRequest, Settings, SystemProperties,
        TelemetryCommand, settings, telemetry_command,
    };

    fn check<T: GrpcRequest>(request: &T) -> Result<(), RequestDecodeError> {
        MESSAGE_SCHEMAS.needed(T::shape(), &request.encode_to_vec()).map(drop)
    }

    #[test]
    fn methods_are_named_in_the_path_of_a_call() {
        let method =
            |name: &str| method_at(&format!("/apache.rocketmq.v2.MessagingService/{name}"));
        assert_eq!(method("AckMessage"), Some("AckMessage"));
        assert_eq!(method("Drop"), None);
    }

    #[test]
    fn every_request_has_a_shape() {
        for name in REQUEST_NAMES {
            assert!(
                MESSAGE_SCHEMAS.by_name.contains_key(&format!(".apache.rocketmq.v2.{name}")),
                "{name}"
            );
        }
    }

    #[test]
    fn lists_of_empty_elements_are_refused_before_they_are_decoded() {
        let messages = vec![Sent::default(); 100_000];
        assert_eq!(check(&SendMessageRequest { messages }), Err(RequestDecodeError::TooLarge));
        let system =
            SystemProperties { keys: vec![String::new(); 1_000_000], ..Default::default() };
        let message = Sent { system_properties: Some(system), ..Sent::default() };
        assert_eq!(
            check(&SendMessageRequest { messages: vec![message] }),
            Err(RequestDecodeError::TooLarge)
        );
        let publishing =
            Publishing { topics: vec![Resource::default(); 1_000_000], ..Publishing::default() };
        let pub_sub = Some(settings::PubSub::Publishing(publishing));
        let settings = Settings { pub_sub, ..Settings::default() };
        let command = Some(telemetry_command::Command::Settings(settings));
        let told = TelemetryCommand { command, ..TelemetryCommand::default() };
        assert_eq!(check(&told), Err(RequestDecodeError::TooLarge));
    }

    #[test]
    fn the_most_that_a_producer_sends_is_taken() {
        let properties = (0..128).map(|nth| (format!("name-{nth}"), "value".to_owned()));
        let message = Sent {
            topic: Some(Resource { name: "orders".into(), ..Resource::default() }),
            user_properties: properties.collect(),
            body: vec![7; 4096].into(),
            ..Sent::default()
        };
        assert_eq!(check(&SendMessageRequest { messages: vec![message; 1024] }), Ok(()));
    }

    #[test]
    fn an_element_is_counted_with_at_least_its_size() {
        let at = MESSAGE_SCHEMAS.by_name[".apache.rocketmq.v2.SendMessageRequest"];
        assert!(MESSAGE_SCHEMAS.fields[at][1].each >= LIST_INITIAL_CAPACITY * size_of::<Sent>());
        let at = MESSAGE_SCHEMAS.by_name[".apache.rocketmq.v2.Publishing"];
        assert!(
            MESSAGE_SCHEMAS.fields[at][1].each >= LIST_INITIAL_CAPACITY * size_of::<Resource>()
        );
    }

    #[test]
    fn a_send_of_one_message_needs_no_reservation() {
        let request = SendMessageRequest { messages: vec![Sent::default()] }.encode_to_vec();
        let needed = MESSAGE_SCHEMAS.needed(SendMessageRequest::shape(), &request);
        assert!(needed.is_ok_and(|needed| needed <= PRERESERVED_BYTES), "{needed:?}");
    }

    #[test]
    fn broken_bytes_are_refused() {
        for broken in [&[0x0a][..], &[0x0a, 5, 1], &[0x0b, 0x0c], &[0xff; 11]] {
            assert_eq!(
                MESSAGE_SCHEMAS.needed(SendMessageRequest::shape(), broken),
                Err(RequestDecodeError::Broken)
            );
        }
    }
}
