//! Defines how timestamps, durations and raw JSON values appear in request and response bodies.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::value::RawValue;
use utoipa::openapi::schema::{ObjectBuilder, SchemaFormat, SchemaType, Type};
use utoipa::openapi::{KnownFormat, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use punctual_base::excerpt::{excerpt, shorten};
use punctual_base::time::{Millis, Timestamp, duration, instant};

/// An instant: RFC 3339 with any offset when read, UTC with milliseconds when written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub Timestamp);

/// On a server, applies the cluster's clock corrections to get the time that users see. Use `Instant(at)` for a value
/// that needs no correction, such as a scheduled time or a rule's start and end.
impl From<Timestamp> for Instant {
    fn from(at: Timestamp) -> Self {
        Self(at.shown())
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Instant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(written) = instant::read(text).filter(|written| written.offset.is_some()) else {
            return Err(format!(
                "{:?} is not a valid timestamp: write RFC 3339 with an offset and a year from 1900 to 9999, such as \"2026-03-01T09:00:00Z\"",
                shorten(text, 60)
            ));
        };
        written.instant().map(Self).ok_or_else(|| {
            let (min, max) = (Timestamp::MIN, Timestamp::MAX);
            format!("{:?} is out of range: {min} to {max}", excerpt(text))
        })
    }
}

impl Serialize for Instant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.rfc3339_in(&mut [0; 24]))
    }
}

impl<'de> Deserialize<'de> for Instant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<'de, str>::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl PartialSchema for Instant {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(SchemaType::Type(Type::String))
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::DateTime)))
            .description(Some(
                "An RFC 3339 timestamp. Requests can use any offset; responses use UTC with milliseconds.",
            ))
            .examples([serde_json::Value::from("2026-03-01T09:00:00.000Z")])
            .into()
    }
}

impl ToSchema for Instant {}

/// A length of time: `1h30m`, `250ms` or ISO 8601 `PT1H` when read, the short form when written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(pub Millis);

impl From<Millis> for Span {
    fn from(length: Millis) -> Self {
        Self(length)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&duration::format(self.0))
    }
}

impl FromStr for Span {
    type Err = duration::Error;

    fn from_str(text: &str) -> Result<Self, duration::Error> {
        duration::parse(text).map(Self)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration::format(self.0))
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl de::Visitor<'_> for Text {
            type Value = Span;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration as text, such as \"1h30m\", \"250ms\" or \"PT1H\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
                text.parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Text)
    }
}

impl PartialSchema for Span {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(SchemaType::Type(Type::String))
            .description(Some(
                "A length of time: whole numbers with units w, d, h, m, s, ms (largest first), or ISO 8601 \
                 without years and months. A day is 24 hours.",
            ))
            .examples([serde_json::Value::from("1h30m")])
            .into()
    }
}

impl ToSchema for Span {}

/// Any JSON value, kept as the text that was sent: numbers and member order are not touched.
#[derive(Clone)]
pub struct Json(Cow<'static, RawValue>);

impl Json {
    /// The JSON value `null`.
    #[must_use]
    pub fn null() -> Self {
        Self(Cow::Borrowed(RawValue::NULL))
    }

    /// Wraps JSON text.
    ///
    /// # Errors
    /// If the text is not exactly one valid JSON value.
    pub fn from_text(text: String) -> Result<Self, serde_json::Error> {
        RawValue::from_string(text).map(Cow::Owned).map(Self)
    }

    /// Serialises `value` to JSON.
    ///
    /// # Errors
    /// If the value cannot be serialised.
    pub fn from_value<T: Serialize + ?Sized>(value: &T) -> Result<Self, serde_json::Error> {
        serde_json::value::to_raw_value(value)
            .map(Cow::Owned)
            .map(Self)
    }

    /// Wraps JSON text from the store. Empty input gives `null`, and so does invalid JSON, which is never stored.
    #[must_use]
    pub fn from_stored(bytes: &[u8]) -> Self {
        if bytes.is_empty() {
            return Self::null();
        }
        match serde_json::from_slice::<Box<RawValue>>(bytes) {
            Ok(raw) => Self(Cow::Owned(raw)),
            Err(_) => Self::null(),
        }
    }

    /// The JSON text, as it was sent.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.get()
    }

    /// Whether the value is `null`.
    #[must_use]
    pub fn is_null(&self) -> bool {
        self.0.get() == "null"
    }

    /// Deserialises the value as `T`.
    ///
    /// # Errors
    /// If the value does not match `T`.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.0.get())
    }
}

impl Default for Json {
    fn default() -> Self {
        Self::null()
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.get())
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Box::<RawValue>::deserialize(deserializer)
            .map(Cow::Owned)
            .map(Self)
    }
}

impl PartialSchema for Json {
    fn schema() -> RefOr<Schema> {
        // A schema without a type accepts any JSON value.
        ObjectBuilder::new()
            .schema_type(SchemaType::AnyValue)
            .description(Some("Any JSON value, kept as it was sent."))
            .into()
    }
}

impl ToSchema for Json {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_with_an_offset_comes_back_in_utc_with_milliseconds() {
        let at: Instant = serde_json::from_str("\"2026-03-01T10:00:00+01:00\"").unwrap();
        assert_eq!(
            serde_json::to_string(&at).unwrap(),
            "\"2026-03-01T09:00:00.000Z\""
        );
    }

    #[test]
    fn an_invalid_timestamp_error_names_the_format() {
        let err = serde_json::from_str::<Instant>("\"tomorrow\"").unwrap_err();
        assert!(err.to_string().contains("RFC 3339"), "{err}");
    }

    #[test]
    fn an_out_of_range_timestamp_error_names_the_range() {
        for text in [
            "9999-12-31T23:59:59Z",
            "1899-12-31T23:59:59Z",
            "0000-01-01T00:00:00Z",
        ] {
            let why = text.parse::<Instant>().unwrap_err();
            assert!(why.contains("1900-01-01T00:00:00.000Z to 9999-"), "{why}");
            assert!(!why.contains("RFC 3339"), "{why}");
        }
    }

    #[test]
    fn a_duration_must_be_text_and_the_error_shows_an_example() {
        let span: Span = serde_json::from_str("\"PT90M\"").unwrap();
        assert_eq!(serde_json::to_string(&span).unwrap(), "\"1h30m\"");
        let err = serde_json::from_str::<Span>("90").unwrap_err();
        assert!(err.to_string().contains("1h30m"), "{err}");
    }

    #[test]
    fn raw_json_keeps_large_numbers_and_member_order() {
        let text = r#"{"b":12345678901234567890123,"a":1.10}"#;
        let json: Json = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&json).unwrap(), text);
    }
}
