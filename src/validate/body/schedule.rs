//! Reads a schedule with its added fields, in one pass and as strictly as any other body.
//!
//! Callers: every reader of a schedule's definition. The fields of [`ScheduleAdded`] are taken out of the object while the
//! released type reads it, so this also works for the items of a list.

use std::fmt;
use std::sync::OnceLock;

use serde::de::value::StringDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};

use punctual_wire::{FullSchedule, Schedule, ScheduleAdded};

/// A schedule in a request.
#[derive(Debug)]
pub struct ScheduleBody(pub FullSchedule);

/// The request body of `schedules:batch`.
#[derive(Debug, Deserialize)]
#[serde(rename = "ScheduleBatch")]
pub struct ScheduleItems {
    pub items: Vec<ScheduleItem>,
}

/// Boxed at once, because a schedule is large and a batch moves it several times.
#[derive(Debug, Deserialize)]
#[serde(from = "ScheduleBody")]
pub struct ScheduleItem(pub Box<FullSchedule>);

impl From<ScheduleBody> for ScheduleItem {
    fn from(body: ScheduleBody) -> Self {
        Self(Box::new(body.0))
    }
}

impl<'de> Deserialize<'de> for ScheduleBody {
    fn deserialize<D: Deserializer<'de>>(inner: D) -> Result<Self, D::Error> {
        let mut added = ScheduleAdded::default();
        let base = Schedule::deserialize(Diverted {
            inner,
            added: &mut added,
        })?;
        Ok(Self(FullSchedule::new(base, added)))
    }
}

/// Wraps the deserializer, then its visitor, then the object's members.
struct Diverted<'a, T> {
    inner: T,
    added: &'a mut ScheduleAdded,
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Diverted<'_, D> {
    type Error = D::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        inner: V,
    ) -> Result<V::Value, D::Error> {
        // The error for an unknown field lists these.
        static ALL: OnceLock<Vec<&str>> = OnceLock::new();
        let all = ALL.get_or_init(|| [fields, ScheduleAdded::FIELDS].concat());
        let added = self.added;
        self.inner
            .deserialize_struct(name, all, Diverted { inner, added })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Diverted<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let added = self.added;
        self.inner.visit_map(Diverted { inner, added })
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Diverted<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let (map, added) = (&mut self.inner, &mut *self.added);
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "after_schedules" => fill(map, &name, &mut added.after_schedules)?,
                "run_if" => fill(map, &name, &mut added.run_if)?,
                "each" => fill(map, &name, &mut added.each)?,
                "max_parallel" => fill(map, &name, &mut added.max_parallel)?,
                "max_failures" => fill(map, &name, &mut added.max_failures)?,
                _ => return seed.deserialize(StringDeserializer::new(name)).map(Some),
            }
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(seed)
    }
}

fn fill<'de, A: MapAccess<'de>, T: Deserialize<'de>>(
    map: &mut A,
    name: &str,
    field: &mut Option<T>,
) -> Result<(), A::Error> {
    if field.is_some() {
        return Err(A::Error::custom(format!("duplicate field `{name}`")));
    }
    *field = map.next_value()?;
    Ok(())
}
