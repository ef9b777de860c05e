//! Finds the values that `serde_json` writes as `null` although they are not `None`: NaN, infinities and `Some(None)`.
//! It uses a serializer that writes nothing.

use std::fmt;

use serde::ser::{self, Serialize, Serializer};

use super::describe_path;

/// Which values to look for, among those that `serde_json` writes as `null` although they are not `None`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NullSearchMode {
    All,
    /// Only NaN and infinities. A custom deserializer may read `Some(None)` back from `null`.
    Unreadable,
}

/// Describes the first part of `value` that `serde_json` would write as `null` although it is not `None`.
pub(super) fn find<T: Serialize>(value: &T, search: NullSearchMode) -> Option<String> {
    let LossyValue { path, what } = value.serialize(NullFinder::new(search)).err()?;
    Some(format!(
        "{} {}",
        describe_path(path.trim_start_matches('.')),
        what?
    ))
}

#[derive(Debug, thiserror::Error)]
#[error("{path}")]
struct LossyValue {
    path: String,
    /// Description of the problem. It is `None` if the value's own `Serialize` failed here, although writing the JSON
    /// had succeeded.
    what: Option<&'static str>,
}

impl LossyValue {
    const fn new(what: Option<&'static str>) -> Self {
        Self {
            path: String::new(),
            what,
        }
    }

    fn inside(mut self, step: impl fmt::Display) -> Self {
        self.path.insert_str(0, &step.to_string());
        self
    }
}

impl ser::Error for LossyValue {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::new(None)
    }
}

/// Whether the value is written as `null`.
type NullCheckResult = Result<bool, LossyValue>;

struct NullFinder {
    search: NullSearchMode,
    items: usize,
}

impl NullFinder {
    const fn new(search: NullSearchMode) -> Self {
        Self { search, items: 0 }
    }

    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), LossyValue> {
        let index = self.items;
        self.items += 1;
        let found = value.serialize(Self::new(self.search));
        found
            .map(drop)
            .map_err(|flaw| flaw.inside(format_args!("[{index}]")))
    }

    fn field<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<(), LossyValue> {
        let found = value.serialize(Self::new(self.search));
        found
            .map(drop)
            .map_err(|flaw| flaw.inside(format_args!(".{name}")))
    }
}

/// Defines serializer methods that ignore their arguments and return `$value`.
macro_rules! always {
    ($value:expr => $($method:ident($($argument:ty),*)),* $(,)?) => {
        $(fn $method(self $(, _: $argument)*) -> NullCheckResult {
            Ok($value)
        })*
    };
}

macro_rules! compound {
    ($($method:ident($($argument:ty),*) -> $kind:ident),* $(,)?) => {
        $(type $kind = Self;

        fn $method(self $(, _: $argument)*) -> Result<Self, LossyValue> {
            Ok(self)
        })*
    };
}

impl Serializer for NullFinder {
    type Ok = bool;
    type Error = LossyValue;

    always!(true => serialize_none(), serialize_unit(), serialize_unit_struct(&'static str));
    always!(false =>
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_unit_variant(&'static str, u32, &'static str),
    );
    compound!(
        serialize_seq(Option<usize>) -> SerializeSeq,
        serialize_tuple(usize) -> SerializeTuple,
        serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct,
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant,
        serialize_map(Option<usize>) -> SerializeMap,
        serialize_struct(&'static str, usize) -> SerializeStruct,
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant,
    );

    fn serialize_f32(self, number: f32) -> NullCheckResult {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> NullCheckResult {
        const WHAT: &str = "is NaN or infinite, which JSON cannot hold; use an Option or a string";
        number
            .is_finite()
            .then_some(false)
            .ok_or(LossyValue::new(Some(WHAT)))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> NullCheckResult {
        const WHAT: &str = "is Some of a null value, and would arrive as None; use an enum";
        let search = self.search;
        match value.serialize(self)? && search == NullSearchMode::All {
            true => Err(LossyValue::new(Some(WHAT))),
            false => Ok(false),
        }
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> NullCheckResult {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> NullCheckResult {
        self.field(variant, value).map(|()| false)
    }
}

macro_rules! sequences {
    ($($kind:ident::$method:ident),*) => {
        $(impl ser::$kind for NullFinder {
            type Ok = bool;
            type Error = LossyValue;

            always!(false => end());

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), LossyValue> {
                self.item(value)
            }
        })*
    };
}

macro_rules! structs {
    ($($kind:ident),*) => {
        $(impl ser::$kind for NullFinder {
            type Ok = bool;
            type Error = LossyValue;

            always!(false => end());

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), LossyValue> {
                self.field(name, value)
            }
        })*
    };
}

sequences!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);
structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for NullFinder {
    type Ok = bool;
    type Error = LossyValue;

    always!(false => end());

    // `serde_json` itself rejects keys that it cannot write.
    fn serialize_key<K: Serialize + ?Sized>(&mut self, _: &K) -> Result<(), LossyValue> {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), LossyValue> {
        self.item(value)
    }

    fn serialize_entry<K: Serialize + ?Sized, T: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &T,
    ) -> Result<(), LossyValue> {
        let name = || serde_json::to_string(key).unwrap_or_default();
        let found = value.serialize(Self::new(self.search));
        found
            .map(drop)
            .map_err(|flaw| flaw.inside(format_args!("[{}]", name())))
    }
}
