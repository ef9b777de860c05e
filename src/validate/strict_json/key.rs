//! Deserializes the keys of JSON objects, borrowing them from the input where possible.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, Visitor};

/// A key of a JSON object.
pub(super) enum ObjectKey<'de> {
    Borrowed(&'de str),
    Owned(String),
}

impl ObjectKey<'_> {
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Owned(text) => text,
        }
    }
}

/// Deserializes a key of a JSON object.
pub(super) struct ObjectKeyVisitor;

impl<'de> DeserializeSeed<'de> for ObjectKeyVisitor {
    type Value = ObjectKey<'de>;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<ObjectKey<'de>, D::Error> {
        inner.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for ObjectKeyVisitor {
    type Value = ObjectKey<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<ObjectKey<'de>, E> {
        Ok(ObjectKey::Borrowed(text))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<ObjectKey<'de>, E> {
        Ok(ObjectKey::Owned(text.to_owned()))
    }
}
