//! The fields of each request, learned from the `Deserialize` code of its header and its body.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};
use skua_protocol::permission::RequiredPermission;
use skua_protocol::request_code::ServerKind;
use skua_protocol::{RequestCode, body, request};

use super::grpc;

#[derive(Clone, Debug)]
pub(super) enum Schema {
    Bool,
    Int,
    Long,
    Text,
    Enum(&'static [&'static str]),
    Optional(Box<Schema>),
    List(Box<Schema>),
    Map(Box<Schema>),
    Struct(Vec<(&'static str, Schema)>),
}

/// A row of the table of requests, or a call of the gRPC service.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum RequestKind {
    Remoting(RequestCode),
    Grpc(grpc::Method),
}

impl fmt::Display for RequestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remoting(code) => write!(f, "{code:?}"),
            Self::Grpc(method) => write!(f, "Grpc{}", method.name()),
        }
    }
}

impl RequestKind {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        RequestCode::ALL.iter().copied().map(Self::Remoting).chain(grpc::methods().map(Self::Grpc))
    }

    pub(super) fn code(self) -> Option<RequestCode> {
        if let Self::Remoting(code) = self { Some(code) } else { None }
    }

    pub(super) fn server(self) -> ServerKind {
        self.code().map_or(ServerKind::Broker, RequestCode::server)
    }

    pub(super) fn right(self) -> Option<RequiredPermission> {
        self.code().map(RequestCode::right)
    }

    /// True if the request is for a server of Skua, and needs no right on the whole cluster.
    pub(super) fn is_for_tenants(self) -> bool {
        matches!(
            self.server(),
            ServerKind::Broker | ServerKind::NameServer | ServerKind::Controller
        ) && !matches!(
            self.right(),
            Some(RequiredPermission::Cluster(_) | RequiredPermission::Users(_))
        )
    }

    pub(super) fn has_send_header(self) -> bool {
        matches!(self.right(), Some(RequiredPermission::Send(_) | RequiredPermission::Reply(_)))
    }

    /// The schemas of the header and of the body.
    pub(super) fn schemas(self) -> (Schema, Schema) {
        let (empty, text) = (Schema::Struct(Vec::new()), Box::new(Schema::Text));
        match self {
            Self::Grpc(method) => (empty, grpc::schema(method)),
            Self::Remoting(RequestCode::SendBatchMessage) => {
                (of::<request::SendMessage>(), Schema::List(text))
            }
            _ if self.has_send_header() => (of::<request::SendMessage>(), Schema::Text),
            Self::Remoting(code) if self.is_for_tenants() => {
                let (header, body) = types_in_table(code);
                let needs_body = matches!(code.right(), RequiredPermission::Body(_));
                assert!(body.is_some() || !needs_body, "the row of {self} must name its body");
                (header, body.unwrap_or(Schema::Optional(text)))
            }
            Self::Remoting(_) => (empty, Schema::Optional(text)),
        }
    }
}

/// The header and the JSON body of a request to a server of Skua.
fn types_in_table(code: RequestCode) -> (Schema, Option<Schema>) {
    macro_rules! types {
        (Broker $name:ident) => { (of::<request::$name>(), None) };
        (Broker $name:ident $body:ident) => { (of::<request::$name>(), Some(of::<body::$body>())) };
        (NameServer $($types:ident)+) => { types!(Broker $($types)+) };
        (Controller $($types:ident)+) => { types!(Broker $($types)+) };
        ($($other:ident)+) => { unreachable!() };
    }
    macro_rules! rows {
        ($($server:ident $name:ident $(($body:ident))?;)+) => {
            match code {
                $(RequestCode::$name => types!($server $name $($body)?),)+
            }
        };
    }
    skua_protocol::with_requests!(rows)
}

type Path<'a> = &'a [&'static str];

fn of<T: DeserializeOwned>() -> Schema {
    explore(|probe| T::deserialize(probe).err(), &[]).1
}

/// Returns an id of the last field in the path, and the schema there.
fn explore(read: fn(Probe<'_>) -> Option<Found>, path: Path<'_>) -> (String, Schema) {
    let field_id = RefCell::default();
    let below = |step| explore(read, &[path, &[step]].concat());
    let schema = match read(Probe { path, field_id: &field_id }) {
        Some(Found::Leaf(schema)) => schema,
        Some(Found::Container(wrap)) => wrap(Box::new(below("0").1)),
        Some(Found::Struct(names)) => {
            // A field may have several names. The longest says most about its meaning.
            let mut names = names.to_vec();
            names.sort_by_key(|name| name.len());
            let fields = names.into_iter().map(|name| {
                let (id, schema) = below(name);
                (id, (name, schema))
            });
            Schema::Struct(fields.collect::<BTreeMap<_, _>>().into_values().collect())
        }
        None => Schema::Int,
    };
    (field_id.into_inner(), schema)
}

/// A deserializer that follows a path, and then fails with the type that it is asked for.
#[derive(Clone, Copy)]
struct Probe<'a> {
    path: Path<'a>,
    field_id: &'a RefCell<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("the end of the path")]
enum Found {
    Leaf(Schema),
    Container(fn(Box<Schema>) -> Schema),
    Struct(&'static [&'static str]),
}

impl de::Error for Found {
    /// All other types that refuse a text take a number.
    fn custom<T>(_: T) -> Self {
        Self::Leaf(Schema::Long)
    }

    fn unknown_variant(_: &str, names: &'static [&'static str]) -> Self {
        Self::Leaf(Schema::Enum(names))
    }
}

impl Probe<'_> {
    fn descend(self, at_end: Found) -> Result<Self, Found> {
        Ok(Self { path: self.path.get(1..).ok_or(at_end)?, ..self })
    }
}

macro_rules! leaves {
    ($($method:ident $schema:ident)+) => {
        $(fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Found> {
            Err(Found::Leaf(Schema::$schema))
        })+
    };
}

impl<'de> de::Deserializer<'de> for Probe<'_> {
    type Error = Found;

    leaves! { deserialize_bool Bool deserialize_i32 Int deserialize_str Text deserialize_string Text }

    serde::forward_to_deserialize_any! {
        i8 i16 i64 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct enum identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_str("?")
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_some(self.descend(Found::Container(Schema::Optional))?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_seq(Entry(Some("0"), self.descend(Found::Container(Schema::List))?))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_map(Entry(Some("0"), self.descend(Found::Container(Schema::Map))?))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Found> {
        visitor.visit_map(Entry(self.path.first().copied(), self.descend(Found::Struct(names))?))
    }
}

/// The only entry of a list, a map or a struct. The key is `None` after it was read.
struct Entry<'a>(Option<&'static str>, Probe<'a>);

impl<'de> de::SeqAccess<'de> for Entry<'_> {
    type Error = Found;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Found> {
        self.0.take().map(|_| seed.deserialize(self.1)).transpose()
    }
}

impl<'de> de::MapAccess<'de> for Entry<'_> {
    type Error = Found;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Found> {
        let Some(name) = self.0.take() else { return Ok(None) };
        if std::any::type_name::<S::Value>() == "i32" {
            return seed.deserialize(0_i32.into_deserializer()).map(Some);
        }
        let key = seed.deserialize(IntoDeserializer::<Found>::into_deserializer(name))?;
        self.1.field_id.replace(format!("{:?}", std::mem::discriminant(&key)));
        Ok(Some(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Found> {
        seed.deserialize(self.1)
    }
}
