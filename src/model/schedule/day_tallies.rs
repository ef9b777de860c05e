//! Holds a schedule's daily outcome counts.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::DayTally;

/// Counts by day. They are stored as a map, but kept in one sorted vector, because every run copies them twice.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DayTallies(Vec<(i64, DayTally)>);

impl DayTallies {
    pub const EMPTY: Self = Self(Vec::new());

    /// The counts of `day`, which are zero if nothing ran.
    #[must_use]
    pub fn get(&self, day: i64) -> DayTally {
        let found = self.0.iter().find(|it| it.0 == day);
        found.map(|it| it.1).unwrap_or_default()
    }

    pub fn get_or_insert(&mut self, day: i64) -> &mut DayTally {
        // Search from the end, because the day is nearly always the latest.
        let at = self
            .0
            .iter()
            .rposition(|it| it.0 < day)
            .map_or(0, |earlier| earlier + 1);
        if self.0.get(at).is_none_or(|it| it.0 != day) {
            self.0.reserve_exact(1);
            self.0.insert(at, (day, DayTally::default()));
        }
        &mut self.0[at].1
    }

    pub fn retain(&mut self, keep: impl Fn(i64) -> bool) {
        self.0.retain(|it| keep(it.0));
    }

    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }
}

impl fmt::Debug for DayTallies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.0.iter().copied()).finish()
    }
}

impl Serialize for DayTallies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

impl<'de> Deserialize<'de> for DayTallies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for DayTallies {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        self.0.reserve_exact(map.size_hint().unwrap_or(0).min(64));
        while let Some((day, tally)) = map.next_entry()? {
            *self.get_or_insert(day) = tally;
        }
        Ok(self)
    }
}
