//! Parses responses from newer servers, so that an unknown enum value does not fail the whole response. It is used only
//! after strict parsing has failed.
//!
//! The public enums cannot gain an "unknown" variant, so such a value is treated as absent: `None`, the field's
//! default, or one element fewer in a list. Each is reported as an [`UnknownValue`].
//!
//! Invariant: only responses are parsed this way. The types themselves stay strict.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::Error;
use serde_json::value::RawValue;

/// Maximum number of unknown values to remember.
pub(super) const REPORTED_MAX: usize = 32;
/// Maximum nesting depth for lenient parsing. Real responses are much shallower, because raw payloads are not
/// traversed.
const DEPTH_MAX: u8 = 32;

/// A value of an enum that a newer server sent and this version does not know.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct UnknownValue {
    /// The field, such as `state`.
    pub field: String,
    /// The value that the server sent. The typed response has `None` or the field's default instead.
    pub value: String,
}

/// A struct's name and one of its fields.
type StructField = (&'static str, &'static str);

/// The target type's enum fields, as discovered by earlier parsing passes. Several passes are needed because serde
/// reveals a field's type only when it is too late to skip the field.
#[derive(Clone, Default, PartialEq)]
struct EnumFields {
    /// Fields that hold enums, with their known values.
    enums: BTreeMap<StructField, &'static [&'static str]>,
    /// Enum fields that are required, and so cannot be skipped.
    required: BTreeSet<StructField>,
}

#[derive(Default)]
struct ParseState {
    shape: RefCell<EnumFields>,
    unknown: RefCell<BTreeSet<UnknownValue>>,
}

/// Parses `text`. Also returns the unknown enum values that were skipped.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<(T, BTreeSet<UnknownValue>), Error> {
    let raw: &RawValue = serde_json::from_str(text)?;
    let notes = ParseState::default();
    // The loop terminates, because it repeats only after learning something new about the few fields of `T`.
    loop {
        let known = notes.shape.borrow().clone();
        let root = LenientDeserializer {
            raw,
            place: ("", ""),
            depth: 0,
            notes: &notes,
        };
        match T::deserialize(root) {
            Ok(value) => return Ok((value, notes.unknown.into_inner())),
            Err(error) if known == *notes.shape.borrow() => return Err(error),
            Err(_) => {}
        }
    }
}

/// One JSON value, and the nearest struct field that contains it.
#[derive(Clone, Copy)]
struct LenientDeserializer<'a> {
    raw: &'a RawValue,
    place: StructField,
    depth: u8,
    notes: &'a ParseState,
}

impl<'a> LenientDeserializer<'a> {
    fn child(self, raw: &'a RawValue, place: StructField) -> Self {
        Self {
            raw,
            place,
            depth: self.depth + 1,
            ..self
        }
    }

    fn opens_with(self, bracket: char) -> bool {
        self.depth < DEPTH_MAX && self.raw.get().starts_with(bracket)
    }

    /// Checks whether this is an unknown value in an enum field, and records it if so.
    fn is_unknown(self) -> bool {
        let known = self.notes.shape.borrow().enums.get(&self.place).copied();
        let Some((known, Ok(value))) = known.map(|known| (known, String::deserialize(self.raw)))
        else {
            return false;
        };
        if known.contains(&value.as_str()) {
            return false;
        }
        let mut unknown = self.notes.unknown.borrow_mut();
        if unknown.len() < REPORTED_MAX {
            let field = self.place.1.to_owned();
            unknown.insert(UnknownValue { field, value });
        }
        true
    }

    fn is_kept(self) -> bool {
        !self.is_unknown() || self.notes.shape.borrow().required.contains(&self.place)
    }

    fn members(self) -> Result<BTreeMap<String, &'a RawValue>, Error> {
        Deserialize::deserialize(self.raw)
    }
}

impl<'a> IntoDeserializer<'a, Error> for LenientDeserializer<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for LenientDeserializer<'a> {
    type Error = Error;

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        identifier
    }

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.opens_with('[') {
            let items = Vec::<&RawValue>::deserialize(self.raw)?.into_iter();
            let items = items.map(|raw| self.child(raw, self.place));
            let kept = items.filter(|item| !item.is_unknown());
            SeqDeserializer::new(kept).deserialize_any(visitor)
        } else if self.opens_with('{') {
            let members = self.members()?.into_iter();
            let members = members.map(|(name, raw)| (name, self.child(raw, self.place)));
            let kept = members.filter(|(_, value)| !value.is_unknown());
            MapDeserializer::new(kept).deserialize_any(visitor)
        } else {
            self.raw.deserialize_any(visitor)
        }
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.raw.get() {
            "null" => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    /// Newtypes are parsed strictly. They are raw JSON, timestamps or durations, so they contain no enums.
    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.raw.deserialize_newtype_struct(name, visitor)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.opens_with('{') {
            return self.raw.deserialize_struct(name, fields, visitor);
        }
        let members = self.members()?;
        let present = fields
            .iter()
            .filter_map(|field| Some((*field, self.child(members.get(*field)?, (name, *field)))));
        let (kept, skipped): (Vec<_>, Vec<_>) = present.partition(|(_, value)| value.is_kept());
        let read = visitor.visit_map(MapDeserializer::<_, Error>::new(kept.into_iter()));
        if let Err(error) = &read {
            let missing = |(field, _): &&(&str, LenientDeserializer<'_>)| {
                error.to_string() == format!("missing field `{field}`")
            };
            let required = skipped.iter().filter(missing).map(|(_, value)| value.place);
            self.notes.shape.borrow_mut().required.extend(required);
        }
        read
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.notes
            .shape
            .borrow_mut()
            .enums
            .insert(self.place, variants);
        let is_required = self.notes.shape.borrow().required.contains(&self.place);
        match variants.first() {
            Some(first) if is_required && self.is_unknown() => {
                visitor.visit_enum(first.into_deserializer())
            }
            _ => self.raw.deserialize_enum(name, variants, visitor),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_wire::{Cause, Execution, ExecutionState, Page, Role};

    #[test]
    fn unknown_values_are_left_out_and_reported_and_everything_else_is_kept() {
        let text = r#"{"items": [
            {"execution_id": "a", "state": "frozen", "cause": "due", "run_if": "moon", "new": [1], "result": {"z": 1.10, "state": "x"}},
            {"execution_id": "b", "state": "leased", "cause": "webhook", "due_at": "2030-01-01T00:00:00Z", "labels": {"a": "b"}}
        ], "next_cursor": null}"#;
        assert!(serde_json::from_str::<Page<Execution>>(text).is_err());
        let (page, unknown) = read::<Page<Execution>>(text).unwrap();
        let [a, b] = page.items.as_slice() else {
            panic!("{page:?}");
        };
        assert_eq!((a.cause, a.run_if), (Cause::Due, None));
        assert_eq!(a.result.text(), r#"{"z": 1.10, "state": "x"}"#);
        assert_eq!((b.state, b.labels.len()), (ExecutionState::Leased, 1));
        let values: Vec<_> = unknown.iter().map(|u| u.value.as_str()).collect();
        assert_eq!(values, ["webhook", "moon", "frozen"]);
    }

    #[test]
    fn lists_and_required_fields_may_hold_unknown_values_but_wrong_types_still_fail() {
        #[derive(serde::Deserialize)]
        struct RoleFields {
            roles: Vec<Role>,
            main: Role,
        }
        let (holder, unknown) =
            read::<RoleFields>(r#"{"roles": ["auditor", "worker"], "main": "auditor"}"#).unwrap();
        assert_eq!(
            (holder.roles, holder.main),
            (vec![Role::Worker], Role::Viewer)
        );
        assert_eq!(unknown.len(), 2);
        assert!(read::<RoleFields>(r#"{"roles": ["auditor"], "main": 1}"#).is_err());
    }
}
