//! Wraps a deserializer to parse requests strictly, and to report the path of each error.
//!
//! The `wire` types are lenient, because clients use them too. This wrapper rejects unknown fields, lists that exceed
//! their limit, and arrays in place of objects (which serde would read as the fields in order).
//!
//! Invariants:
//! 1. The first recorded error is the innermost one.
//! 2. Raw JSON values pass through unchanged.
//! 3. Parsing stops at a list's limit, because a body of a few megabytes may contain a million items.
//! 4. Input is shortened before an error quotes it.

mod key;
mod long_strings;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use serde::de::value::{BorrowedStrDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

use crate::field_errors::escape;
use crate::strict_json::key::{ObjectKey, ObjectKeyVisitor};
use crate::strict_json::long_strings::{OnlyArray, OnlyObject, OnlyScalar, ShortVariant};
use punctual_base::excerpt::excerpt;
use punctual_wire::FieldError;
use punctual_wire::limits::{self, Bound};

/// Maximum number of unknown fields that are reported.
const UNKNOWN_MAX: usize = 20;
/// Request bodies above this size get an extra check for long strings, because escaping such a string for an error
/// message would take too much memory.
const LARGE_BODY_BYTES: usize = 512 << 10;

/// Fields that users often put one level too high, listed under the object that they belong in. For
/// example, `cron` belongs in `rule`.
pub(crate) const OFTEN_MISPLACED: &[(&str, &[&str])] = &[
    (
        "rule",
        &[
            "cron",
            "every",
            "at",
            "after_end",
            "rrule",
            "iso8601",
            "time_zone",
            "start_at",
            "end_at",
            "jitter",
            "calendars",
        ],
    ),
    ("retry", &["max_attempts", "initial_backoff", "max_backoff"]),
    ("http", &["url", "method", "headers", "body"]),
    ("command", &["shell", "argv", "env", "host", "user"]),
];

/// The errors that were found during deserialization.
#[derive(Debug, Default)]
pub(crate) struct ParseErrors {
    unknown: RefCell<Vec<FieldError>>,
    too_long: RefCell<Option<FieldError>>,
    failed_at: RefCell<Option<String>>,
    is_body_large: bool,
}

impl ParseErrors {
    pub(crate) fn for_body(bytes: &[u8]) -> Self {
        Self {
            is_body_large: bytes.len() > LARGE_BODY_BYTES,
            ..Self::default()
        }
    }

    /// Returns one error for each unknown field.
    pub(crate) fn into_unknown(self) -> Vec<FieldError> {
        self.unknown.into_inner()
    }

    /// Returns the error for the list that exceeded its limit, if any.
    pub(crate) fn too_long(&self) -> Option<FieldError> {
        self.too_long.borrow().clone()
    }

    fn stop<E: Error>(&self, place: &JsonPath<'_>, bound: &Bound) -> E {
        let detail = format!(
            "has more than {} items, which is the maximum ({} of /v1/limits)",
            bound.max,
            bound.name.to_ascii_lowercase()
        );
        let error = E::custom(&detail);
        *self.too_long.borrow_mut() = Some(FieldError {
            pointer: place.pointer(),
            code: "too_long".into(),
            detail,
        });
        error
    }

    /// Returns the JSON pointer of the value that could not be parsed.
    pub(crate) fn failed_at(&self) -> String {
        self.failed_at.borrow().clone().unwrap_or_default()
    }

    fn fail<T, E>(&self, place: &JsonPath<'_>, result: Result<T, E>) -> Result<T, E> {
        if result.is_err() && self.failed_at.borrow().is_none() {
            *self.failed_at.borrow_mut() = Some(place.pointer());
        }
        result
    }

    fn unknown(&self, place: &JsonPath<'_>) {
        let mut unknown = self.unknown.borrow_mut();
        if unknown.len() >= UNKNOWN_MAX {
            return;
        }
        let (name, known) = match place {
            JsonPath::Member { name, known, .. } => (*name, *known),
            _ => ("", &[][..]),
        };
        let home = OFTEN_MISPLACED
            .iter()
            .find(|(object, fields)| known.contains(object) && fields.contains(&name));
        let name = excerpt(name);
        let detail = match home {
            Some((object, _)) => format!("unknown field {name:?}; put it inside `{object}`"),
            None if known.is_empty() => format!("unknown field {name:?}"),
            None => format!(
                "unknown field {name:?}; the valid fields are {}",
                known.join(", ")
            ),
        };
        unknown.push(FieldError {
            pointer: place.pointer(),
            code: "unknown_field".into(),
            detail,
        });
    }
}

/// The path of the value being parsed. Each level borrows its parent, so a string is built only for an error.
#[derive(Clone, Copy)]
enum JsonPath<'p> {
    Root,
    Member {
        parent: &'p JsonPath<'p>,
        name: &'p str,
        /// The field names of the enclosing struct. Empty for a map.
        known: &'static [&'static str],
        /// The type name of the enclosing struct. Empty for a map.
        owner: &'static str,
    },
    Element {
        parent: &'p JsonPath<'p>,
        index: usize,
    },
}

impl JsonPath<'_> {
    fn pointer(&self) -> String {
        match self {
            Self::Root => String::new(),
            Self::Member { parent, name, .. } => format!("{}/{}", parent.pointer(), escape(name)),
            Self::Element { parent, index } => format!("{}/{index}", parent.pointer()),
        }
    }

    /// Returns the limit on the number of items of a list or map at this path.
    fn bound(&self) -> &'static Bound {
        match self {
            Self::Member { name, owner, .. } => item_limit(owner, name),
            _ => &limits::BATCH_ITEMS,
        }
    }
}

pub(crate) struct StrictDeserializer<'p, D> {
    inner: D,
    place: JsonPath<'p>,
    notes: &'p ParseErrors,
}

impl<'p, D> StrictDeserializer<'p, D> {
    /// Wraps `inner`, starting at the root of the document.
    pub(crate) const fn new(inner: D, notes: &'p ParseErrors) -> Self {
        Self {
            inner,
            place: JsonPath::Root,
            notes,
        }
    }
}

/// A visitor that applies the strict checks to nested values.
struct StrictVisitor<'p, V> {
    inner: V,
    place: JsonPath<'p>,
    known: &'static [&'static str],
    owner: &'static str,
    notes: &'p ParseErrors,
}

macro_rules! forward {
    ($($method:ident($($arg:ident: $type:ty),*);)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($arg: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            let wrap = StrictVisitor { inner: visitor, place: self.place, known: &[], owner: "", notes: self.notes };
            self.inner.$method($($arg,)* wrap)
        }
    )*};
}

/// Like `forward!`, for types that are never read from a string. The visitor `$only` rejects a string without quoting
/// all of it in the error.
macro_rules! forward_only {
    ($only:ident: $($method:ident($($type:ty),*);)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            let wrap = StrictVisitor { inner: visitor, place: self.place, known: &[], owner: "", notes: self.notes };
            self.inner.deserialize_any($only(wrap))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StrictDeserializer<'_, D> {
    type Error = D::Error;

    forward! {
        deserialize_any(); deserialize_option(); deserialize_char(); deserialize_identifier();
        deserialize_str(); deserialize_string(); deserialize_bytes(); deserialize_byte_buf();
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
    }

    forward_only! {
        OnlyScalar:
        deserialize_bool(); deserialize_f32(); deserialize_f64();
        deserialize_i8(); deserialize_i16(); deserialize_i32(); deserialize_i64();
        deserialize_u8(); deserialize_u16(); deserialize_u32(); deserialize_u64();
        deserialize_unit(); deserialize_unit_struct(&'static str);
    }

    forward_only! {
        OnlyArray: deserialize_seq(); deserialize_tuple(usize); deserialize_tuple_struct(&'static str, usize);
    }

    forward_only! { OnlyObject: deserialize_map(); }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        // Pass serde_json's raw values through unchanged.
        if name.starts_with("$serde_json::private") {
            return self.inner.deserialize_newtype_struct(name, visitor);
        }
        let wrap = StrictVisitor {
            inner: visitor,
            place: self.place,
            known: &[],
            owner: "",
            notes: self.notes,
        };
        self.inner.deserialize_newtype_struct(name, wrap)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let wrap = StrictVisitor {
            inner: visitor,
            place: self.place,
            known: fields,
            owner: name,
            notes: self.notes,
        };
        self.inner.deserialize_any(OnlyObject(wrap))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.notes.unknown(&self.place);
        self.inner.deserialize_ignored_any(visitor)
    }
}

macro_rules! visit {
    ($($method:ident: $type:ty;)*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for StrictVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Keep a type's custom description of what it expects. Replace serde's default, such as `struct Queue`, with a
        // list of the fields.
        let own = format!("{}", &self.inner as &dyn serde::de::Expected);
        match own.starts_with("struct ") && !self.known.is_empty() {
            true => write!(f, "an object with the fields {}", self.known.join(", ")),
            false => f.write_str(&own),
        }
    }

    visit! {
        visit_bool: bool; visit_i64: i64; visit_u64: u64; visit_i128: i128; visit_u128: u128; visit_f64: f64;
        visit_char: char; visit_str: &str; visit_borrowed_str: &'de str; visit_string: String;
        visit_bytes: &[u8]; visit_borrowed_bytes: &'de [u8]; visit_byte_buf: Vec<u8>;
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(StrictDeserializer {
            inner,
            place: self.place,
            notes: self.notes,
        })
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(StrictDeserializer {
            inner,
            place: self.place,
            notes: self.notes,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(StrictSeqAccess {
            inner,
            place: &self.place,
            bound: self.place.bound(),
            index: 0,
            notes: self.notes,
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(StrictMapAccess {
            inner,
            place: &self.place,
            known: self.known,
            owner: self.owner,
            // A struct has a fixed set of fields, so only maps need their limit on entries looked up.
            bound: match self.known.is_empty() {
                false => &limits::BATCH_ITEMS,
                true => self.place.bound(),
            },
            seen: BTreeSet::new(),
            name: ObjectKey::Borrowed(""),
            notes: self.notes,
        })
    }

    fn visit_enum<A: EnumAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(ShortVariant {
            inner,
            checks_value: self.notes.is_body_large,
        })
    }
}

struct StrictSeqAccess<'p, A> {
    inner: A,
    place: &'p JsonPath<'p>,
    bound: &'static Bound,
    index: usize,
    notes: &'p ParseErrors,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for StrictSeqAccess<'_, A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, A::Error> {
        if self.index >= self.bound.longest() {
            return match self.inner.next_element::<IgnoredAny>()? {
                Some(_) => Err(self.notes.stop(self.place, self.bound)),
                None => Ok(None),
            };
        }
        let place = JsonPath::Element {
            parent: self.place,
            index: self.index,
        };
        self.index += 1;
        let notes = self.notes;
        let value = self
            .inner
            .next_element_seed(StrictSeed { seed, place, notes });
        notes.fail(&place, value)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

struct StrictMapAccess<'p, 'de, A> {
    inner: A,
    place: &'p JsonPath<'p>,
    known: &'static [&'static str],
    owner: &'static str,
    bound: &'static Bound,
    /// The map's keys so far, to detect duplicates. Otherwise the last value would silently win. For structs, serde's
    /// derived code detects duplicates.
    seen: BTreeSet<String>,
    name: ObjectKey<'de>,
    notes: &'p ParseErrors,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for StrictMapAccess<'_, 'de, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let key = self.inner.next_key_seed(ObjectKeyVisitor);
        let Some(name) = self.notes.fail(self.place, key)? else {
            return Ok(None);
        };
        if self.known.is_empty() && self.seen.len() >= self.bound.longest() {
            return Err(self.notes.stop(self.place, self.bound));
        }
        if self.known.is_empty() && !self.seen.insert(name.as_str().to_owned()) {
            let place = JsonPath::Member {
                parent: self.place,
                name: name.as_str(),
                known: self.known,
                owner: self.owner,
            };
            return self
                .notes
                .fail(&place, Err(A::Error::custom("appears twice; remove one")));
        }
        let value = match &name {
            ObjectKey::Borrowed(text) => seed.deserialize(BorrowedStrDeserializer::new(text)),
            ObjectKey::Owned(text) => seed.deserialize(StrDeserializer::<A::Error>::new(text)),
        };
        self.name = name;
        value.map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        let place = JsonPath::Member {
            parent: self.place,
            name: self.name.as_str(),
            known: self.known,
            owner: self.owner,
        };
        let notes = self.notes;
        let value = self
            .inner
            .next_value_seed(StrictSeed { seed, place, notes });
        notes.fail(&place, value)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

/// Wraps the deserializer that a value is read from.
struct StrictSeed<'p, T> {
    seed: T,
    place: JsonPath<'p>,
    notes: &'p ParseErrors,
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for StrictSeed<'_, T> {
    type Value = T::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<T::Value, D::Error> {
        self.seed.deserialize(StrictDeserializer {
            inner,
            place: self.place,
            notes: self.notes,
        })
    }
}

/// Returns the limit on the number of items of a list or map in a request, by type and field.
pub(crate) fn item_limit(schema: &str, field: &str) -> &'static Bound {
    type ByName<'a> = BTreeMap<(&'a str, &'a str), &'static Bound>;
    static BY_NAME: LazyLock<ByName<'static>> = LazyLock::new(|| {
        let rows = limits::FIELDS.iter();
        rows.map(|&(of, name, row)| ((of, name), row)).collect()
    });
    let by_name: &ByName<'_> = &BY_NAME;
    match field {
        "labels" | "requires" => &limits::LABELS,
        // The entry for `weights` in `limits::FIELDS` limits the values, not their number.
        "weights" => &limits::WEIGHTS,
        _ => by_name
            .get(&(schema, field))
            .map_or(&limits::BATCH_ITEMS, |row| *row),
    }
}
