//! Writes typed headers into [`ExtFields`], through a serde serialiser.
//!
//! `None` writes no field. A header is `()`, or a struct of texts, integers and booleans. Any other
//! type is refused with an error, which the first test of that type shows.

use serde::ser::{self, Impossible, Serialize, SerializeStruct};

use super::fields::{ExtFields, TextSpan};

/// A header that can be written as a frame's fields.
pub trait ToFields {
    fn to_fields(&self) -> ExtFields;
}

impl<T: Serialize> ToFields for T {
    fn to_fields(&self) -> ExtFields {
        let mut fields = ExtFields::new();
        let written = self.serialize(FieldsWriter(&mut fields));
        debug_assert!(written.is_ok(), "header types are flat: {written:?}");
        fields
    }
}

/// The header type has nested values, or other values that no header has.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NestedValueError(String);

impl ser::Error for NestedValueError {
    fn custom<T: std::fmt::Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

fn not_flat<T>(kind: &str) -> Result<T, NestedValueError> {
    Err(NestedValueError(format!("a header cannot hold a {kind}")))
}

struct FieldsWriter<'a>(&'a mut ExtFields);

impl ExtFields {
    /// Writes the value of a field. Its name is already at the end of `own` and starts at `name`.
    /// If there is no value, the name is removed again.
    #[inline(always)]
    fn finish<T: ?Sized + Serialize>(
        &mut self,
        name: usize,
        value: &T,
    ) -> Result<(), NestedValueError> {
        let end = self.own.len();
        if value.serialize(FieldSerializer(&mut self.own))? {
            let name = TextSpan::own_from(name, &self.own[..end]);
            self.spans.push((name, TextSpan::own_from(end, &self.own)));
        } else {
            self.own.truncate(name);
        }
        Ok(())
    }
}

macro_rules! refuse {
    ($($method:ident($($type:ty),*);)+) => {
        $(fn $method(self, $(_: $type),*) -> Result<Self::Ok, NestedValueError> { not_flat(stringify!($method)) })+
    };
}

macro_rules! refuse_compound {
    () => {
        type SerializeSeq = Impossible<Self::Ok, NestedValueError>;
        type SerializeTuple = Impossible<Self::Ok, NestedValueError>;
        type SerializeTupleStruct = Impossible<Self::Ok, NestedValueError>;
        type SerializeTupleVariant = Impossible<Self::Ok, NestedValueError>;
        type SerializeMap = Impossible<Self::Ok, NestedValueError>;
        type SerializeStructVariant = Impossible<Self::Ok, NestedValueError>;

        fn serialize_newtype_struct<T: ?Sized + Serialize>(
            self,
            _: &'static str,
            _: &T,
        ) -> Result<Self::Ok, NestedValueError> {
            not_flat("newtype that is not transparent")
        }

        fn serialize_newtype_variant<T: ?Sized + Serialize>(
            self,
            _: &'static str,
            _: u32,
            _: &'static str,
            _: &T,
        ) -> Result<Self::Ok, NestedValueError> {
            not_flat("variant with a value")
        }

        fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq, NestedValueError> {
            not_flat("sequence")
        }

        fn serialize_tuple(self, _: usize) -> Result<Self::SerializeTuple, NestedValueError> {
            not_flat("tuple")
        }

        fn serialize_tuple_struct(
            self,
            _: &'static str,
            _: usize,
        ) -> Result<Self::SerializeTupleStruct, NestedValueError> {
            not_flat("tuple")
        }

        fn serialize_tuple_variant(
            self,
            _: &'static str,
            _: u32,
            _: &'static str,
            _: usize,
        ) -> Result<Self::SerializeTupleVariant, NestedValueError> {
            not_flat("variant with values")
        }

        fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, NestedValueError> {
            not_flat("map")
        }

        fn serialize_struct_variant(
            self,
            _: &'static str,
            _: u32,
            _: &'static str,
            _: usize,
        ) -> Result<Self::SerializeStructVariant, NestedValueError> {
            not_flat("variant with fields")
        }
    };
}

impl ser::Serializer for FieldsWriter<'_> {
    type Ok = ();
    type Error = NestedValueError;
    type SerializeStruct = Self;

    refuse_compound!();
    refuse! {
        serialize_bool(bool); serialize_i8(i8); serialize_i16(i16); serialize_i32(i32);
        serialize_i64(i64); serialize_u8(u8); serialize_u16(u16); serialize_u32(u32);
        serialize_u64(u64); serialize_f32(f32); serialize_f64(f64); serialize_char(char);
        serialize_str(&str); serialize_bytes(&[u8]); serialize_unit_struct(&'static str);
        serialize_unit_variant(&'static str, u32, &'static str);
    }

    fn serialize_none(self) -> Result<(), NestedValueError> {
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), NestedValueError> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), NestedValueError> {
        Ok(())
    }

    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Self, NestedValueError> {
        // Every answer to a send gets two more fields.
        self.0.spans.reserve(len + 2);
        self.0.own.reserve(len * FIELD_CAPACITY_BYTES);
        Ok(self)
    }
}

impl SerializeStruct for FieldsWriter<'_> {
    type Ok = ();
    type Error = NestedValueError;

    // Inlined, so that the name is copied as a constant.
    #[inline(always)]
    fn serialize_field<T: ?Sized + Serialize>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), NestedValueError> {
        let at = self.0.own.len();
        self.0.own.push_str(name);
        self.0.finish(at, value)
    }

    fn end(self) -> Result<(), NestedValueError> {
        Ok(())
    }
}

/// The capacity for a field's name and value.
const FIELD_CAPACITY_BYTES: usize = 24;

/// Writes one value as text at the end of the string. Returns false for an absent value.
struct FieldSerializer<'a>(&'a mut String);

macro_rules! integers {
    ($($method:ident $type:ty),+) => {
        $(fn $method(self, value: $type) -> Result<bool, NestedValueError> {
            self.write(itoa::Buffer::new().format(value))
        })+
    };
}

impl FieldSerializer<'_> {
    #[inline]
    fn write(self, text: &str) -> Result<bool, NestedValueError> {
        self.0.push_str(text);
        Ok(true)
    }
}

impl ser::Serializer for FieldSerializer<'_> {
    type Ok = bool;
    type Error = NestedValueError;
    type SerializeStruct = Impossible<Self::Ok, NestedValueError>;

    refuse_compound!();
    refuse! {
        serialize_f32(f32); serialize_f64(f64); serialize_char(char); serialize_bytes(&[u8]);
        serialize_unit(); serialize_unit_struct(&'static str);
        serialize_unit_variant(&'static str, u32, &'static str);
    }

    integers! {
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result<Self::Ok, NestedValueError> {
        self.write(if value { "true" } else { "false" })
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result<Self::Ok, NestedValueError> {
        self.write(value)
    }

    #[inline]
    fn serialize_none(self) -> Result<Self::Ok, NestedValueError> {
        Ok(false)
    }

    fn serialize_some<T: ?Sized + Serialize>(
        self,
        value: &T,
    ) -> Result<Self::Ok, NestedValueError> {
        value.serialize(self)
    }

    fn serialize_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStruct, NestedValueError> {
        not_flat("struct")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Header {
        queue_id: i32,
        queue_offset: i64,
        transaction_id: Option<&'static str>,
        force: Option<bool>,
    }

    #[test]
    fn every_value_is_text_and_none_writes_nothing() {
        let fields = Header {
            queue_id: -1,
            queue_offset: i64::MAX,
            transaction_id: None,
            force: Some(true),
        }
        .to_fields();
        let pairs: Vec<_> = fields.iter().collect();
        assert_eq!(
            pairs,
            [("queueId", "-1"), ("queueOffset", "9223372036854775807"), ("force", "true")]
        );
        assert!(().to_fields().is_empty());
    }
}
