//! A faster JSON serialiser for the most frequent responses: those to submissions, claims and
//! reports. Field names make up half of their bytes, so it copies names without checking for
//! characters to escape. `serde_json` still writes every string and number.
//!
//! Invariant: the bytes are those of [`serde_json::to_vec`]. In this crate's tests, every response is compared with it.

use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant,
};
use serde::{Serialize, Serializer};
use serde_json::{Error, Result};

use punctual_api::reply::{JSON, Reply};
use punctual_validate::problem::{self, serialisation_error};

/// The usual size of an execution without its payload.
pub(crate) const EXECUTION_BYTES: usize = 1_280;
/// The usual size of a lease without its payload.
pub(crate) const LEASE_BYTES: usize = 640;
/// The usual size of the result of a report or of a batch's item.
pub(crate) const RESULT_BYTES: usize = 256;

/// Builds the same response as [`Reply::json`], but faster. `capacity` is the expected size of the
/// body in bytes.
pub(crate) fn reply(
    status: u16,
    value: &impl Serialize,
    capacity: usize,
) -> std::result::Result<Reply, problem::Error> {
    let body = to_vec(value, capacity).map_err(|error| serialisation_error(&error))?;
    Ok(Reply::raw(status, JSON, body))
}

pub(crate) fn to_vec(value: &impl Serialize, capacity: usize) -> Result<Vec<u8>> {
    let mut body = Vec::with_capacity(capacity);
    append(&mut body, value)?;
    #[cfg(test)]
    assert_eq!(body, serde_json::to_vec(value)?);
    Ok(body)
}

#[inline]
pub(crate) fn append<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<()> {
    value.serialize(Writer::new(out))
}

/// Writes one value.
struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// Whether a string is already JSON text, and is copied as it is. `serde_json` passes a raw
    /// value as a struct with one such field.
    is_raw: bool,
    /// The brackets that end the array or object being written.
    end: &'static [u8],
}

impl<'a> Writer<'a> {
    fn new(out: &'a mut Vec<u8>) -> Self {
        Self {
            out,
            is_raw: false,
            end: b"",
        }
    }

    fn begin(self, bracket: u8, end: &'static [u8]) -> Self {
        self.out.push(bracket);
        Self { end, ..self }
    }

    fn name(&mut self, name: &str) {
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }

    fn variant(mut self, name: &str) -> Self {
        self.out.push(b'{');
        self.name(name);
        self
    }

    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(Writer::new(self.out))?;
        self.out.push(b',');
        Ok(())
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<()> {
        if self.is_raw {
            return value.serialize(Writer {
                is_raw: true,
                ..Writer::new(self.out)
            });
        }
        self.name(name);
        self.item(value)
    }

    fn close(self) -> Result<()> {
        self.out.pop_if(|last| *last == b',');
        self.out.extend_from_slice(self.end);
        Ok(())
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty;)*) => {$(
        fn $method(self, value: $type) -> Result<()> {
            serde_json::Serializer::new(self.out).$method(value)
        }
    )*};
}

impl Serializer for Writer<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool: bool; serialize_char: char; serialize_bytes: &[u8]; serialize_f32: f32; serialize_f64: f64;
        serialize_i8: i8; serialize_i16: i16; serialize_i32: i32; serialize_i64: i64;
        serialize_u8: u8; serialize_u16: u16; serialize_u32: u32; serialize_u64: u64;
    }

    fn serialize_str(self, text: &str) -> Result<()> {
        if self.is_raw {
            self.out.extend_from_slice(text.as_bytes());
            return Ok(());
        }
        serde_json::Serializer::new(self.out).serialize_str(text)
    }

    fn serialize_unit(self) -> Result<()> {
        self.out.extend_from_slice(b"null");
        Ok(())
    }

    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_unit_struct(self, _: &str) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<()> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<()> {
        let mut object = self.begin(b'{', b"}");
        object.field(variant, value)?;
        object.close()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        Ok(self.begin(b'[', b"]"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Self> {
        Ok(self.variant(variant).begin(b'[', b"]}"))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self> {
        Ok(self.begin(b'{', b"}"))
    }

    #[inline]
    fn serialize_struct(self, name: &str, _: usize) -> Result<Self> {
        Ok(match name.starts_with("$serde_json::private") {
            true => Self {
                is_raw: true,
                ..self
            },
            false => self.begin(b'{', b"}"),
        })
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Self> {
        Ok(self.variant(variant).begin(b'{', b"}}"))
    }
}

macro_rules! compounds {
    ($($kind:ident: $method:ident($($name:ident)?) => $write:ident;)*) => {$(
        impl $kind for Writer<'_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Result<()> {
                self.$write($($name,)? value)
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element() => item;
    SerializeTuple: serialize_element() => item;
    SerializeTupleStruct: serialize_field() => item;
    SerializeTupleVariant: serialize_field() => item;
    SerializeStruct: serialize_field(name) => field;
    SerializeStructVariant: serialize_field(name) => field;
}

impl SerializeMap for Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        let start = self.out.len();
        key.serialize(Writer::new(self.out))?;
        // JSON keys must be strings, so put quotes around a numeric key.
        if self.out.get(start) != Some(&b'"') {
            self.out.insert(start, b'"');
            self.out.push(b'"');
        }
        self.out.push(b':');
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.item(value)
    }

    fn end(self) -> Result<()> {
        self.close()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use punctual_wire::{Json, v1};

    #[derive(Serialize)]
    enum Shape {
        Unit,
        Newtype(Option<u8>),
        Tuple(f64, f64, char),
        Struct { raw: Json, empty: Vec<()> },
    }

    #[test]
    fn every_shape_has_the_bytes_of_serde_json() {
        let awkward = "a\"b\\c\n\u{1}\u{e9}\u{1f600},";
        let raw = Json::from_text(r#"{"a": [1.10, "\",\u00e9"] }"#.to_owned()).unwrap();
        let empty = Vec::new();
        let value = (
            [
                Shape::Unit,
                Shape::Newtype(None),
                Shape::Tuple(0.1, f64::NAN, '"'),
                Shape::Struct { raw, empty },
            ],
            BTreeMap::from([(awkward, awkward), ("", "")]),
            BTreeMap::from([(-1, u64::MAX), (2, 0)]),
            BTreeMap::<String, bool>::new(),
            v1::Execution::default(),
            v1::ClaimResult::default(),
        );
        assert_eq!(
            String::from_utf8(to_vec(&value, 0).unwrap()).unwrap(),
            serde_json::to_string(&value).unwrap()
        );
    }
}
