//! Defines the `words!` macro, which declares enums that serialize as a string in JSON and as a number in records. An
//! enum's doc comment becomes its OpenAPI description.
//!
//! The calling module must import the names that the expansion uses.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, EnumAccess, VariantAccess as _, Visitor};

use crate::width;

macro_rules! words {
    ($(
        $(#[doc = $about:literal])+
        enum $name:ident $(= $default:ident)? {
            $($(#[doc = $meaning:literal])+ $value:ident: $word:literal,)+
        }
    )+) => {$(
        $(#[doc = $about])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[doc = $meaning])+ $value,)+
        }

        impl $name {
            /// Every value, in stored order.
            pub const ALL: &'static [Self] = &[$(Self::$value,)+];
            const WORDS: &'static [&'static str] = &[$($word,)+];
            const NAMES: &'static [&'static str] = &[$(stringify!($value),)+];

            /// The value's string in requests and responses.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $word,)+
                }
            }

            /// The strings of all values, separated by commas, for error messages.
            #[must_use]
            pub fn words() -> String {
                Self::WORDS.join(", ")
            }

            /// Parses a value from its API string.
            #[must_use]
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.as_str() == word)
            }
        }

        $(impl Default for $name {
            fn default() -> Self {
                Self::$default
            }
        })?

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let name = match (serializer.is_human_readable(), self) {
                    (true, _) => self.as_str(),
                    $((false, Self::$value) => stringify!($value),)+
                };
                serializer.serialize_unit_variant(stringify!($name), *self as u32, name)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let names = match deserializer.is_human_readable() {
                    true => Self::WORDS,
                    false => Self::NAMES,
                };
                let values = Values { names, values: Self::ALL };
                deserializer.deserialize_enum(stringify!($name), names, values)
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                let about = [$($about.trim(),)+].join("\n");
                utoipa::openapi::schema::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::schema::Type::String)
                    .enum_values(Some(Self::WORDS.iter().copied()))
                    .description(Some(about))
                    .into()
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::ToSchema for $name {}
    )+};
}

pub(super) use words;

/// Deserializes an enum variant from its name or its index.
#[derive(Clone, Copy)]
pub(super) struct Values<T: 'static> {
    pub(super) names: &'static [&'static str],
    pub(super) values: &'static [T],
}

impl<'de, T: Copy> DeserializeSeed<'de> for Values<T> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl<'de, T: Copy> Visitor<'de> for Values<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one of {}", self.names.join(", "))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, found: A) -> Result<T, A::Error> {
        let (value, rest) = found.variant_seed(self)?;
        rest.unit_variant()?;
        Ok(value)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<T, E> {
        let mut known = self.names.iter().zip(self.values);
        let found = known.find(|(known, _)| **known == name);
        found
            .map(|(_, value)| *value)
            .ok_or_else(|| E::unknown_variant(name, self.names))
    }

    fn visit_u64<E: de::Error>(self, index: u64) -> Result<T, E> {
        let found = self.values.get(width::to_usize(index)).copied();
        found.ok_or_else(|| E::invalid_value(de::Unexpected::Unsigned(index), &self))
    }
}
