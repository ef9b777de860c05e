//! Defines the store's ten column families, and an array with one value for each.
//!
//! Invariant: the families are numbered from 0 without gaps, in the order of [`Family::ALL`].

/// A column family of the store. All are created with the store, and none is added or dropped later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Family {
    /// Small cluster-wide rows: the applied log position, membership, settings, expiry cutoffs, tenants, queues and
    /// counters.
    Meta = 0,
    /// Hot records: schedules, open executions, live leases.
    Live = 1,
    /// Payloads too large to store inline, and job logs.
    Body = 2,
    /// Ready queues, and the lists of jobs that wait for a concurrency key.
    Queues = 3,
    /// Timers that were due within an hour when written, in one-minute buckets.
    DueMinute = 4,
    /// Timers that were due within two days when written, in one-hour buckets.
    DueHour = 5,
    /// Timers that were due within two months when written, in one-day buckets.
    DueDay = 6,
    /// Timers that were more than two months ahead when written, in thirty-day buckets.
    DueFar = 7,
    /// Finished executions and occurrence history, by retention period and time bucket.
    History = 8,
    /// Idempotency records, the index of client-chosen execution ids, and unique keys.
    Keys = 9,
}

impl Family {
    /// How many families there are.
    pub const COUNT: usize = 10;

    /// Every family, in the order of their numbers.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Meta,
        Self::Live,
        Self::Body,
        Self::Queues,
        Self::DueMinute,
        Self::DueHour,
        Self::DueDay,
        Self::DueFar,
        Self::History,
        Self::Keys,
    ];

    /// The name on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Live => "live",
            Self::Body => "body",
            Self::Queues => "lines",
            Self::DueMinute => "due_minute",
            Self::DueHour => "due_hour",
            Self::DueDay => "due_day",
            Self::DueFar => "due_far",
            Self::History => "history",
            Self::Keys => "keys",
        }
    }
}

/// One `T` for each family; iterated in family order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PerColumnFamily<T>([T; Family::COUNT]);

impl<T> PerColumnFamily<T> {
    /// Calls `build` to create each column family's value.
    ///
    /// # Errors
    /// The first error of `build`.
    pub fn try_build<E>(mut build: impl FnMut(Family) -> Result<T, E>) -> Result<Self, E> {
        let [a, b, c, d, e, f, g, h, i, j] = Family::ALL;
        Ok(Self([
            build(a)?,
            build(b)?,
            build(c)?,
            build(d)?,
            build(e)?,
            build(f)?,
            build(g)?,
            build(h)?,
            build(i)?,
            build(j)?,
        ]))
    }

    #[must_use]
    pub const fn get(&self, family: Family) -> &T {
        // In bounds: the numbers of the families are 0..COUNT.
        &self.0[family as usize]
    }

    #[must_use]
    pub const fn get_mut(&mut self, family: Family) -> &mut T {
        &mut self.0[family as usize]
    }

    /// Iterates over the column families and their values.
    pub fn iter(&self) -> impl Iterator<Item = (Family, &T)> {
        Family::ALL.into_iter().zip(&self.0)
    }
}

impl<T> IntoIterator for PerColumnFamily<T> {
    type Item = (Family, T);
    type IntoIter = std::iter::Zip<
        std::array::IntoIter<Family, { Family::COUNT }>,
        std::array::IntoIter<T, { Family::COUNT }>,
    >;

    fn into_iter(self) -> Self::IntoIter {
        Family::ALL.into_iter().zip(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_run_from_zero_without_a_gap() {
        for (place, family) in Family::ALL.into_iter().enumerate() {
            assert_eq!(family as usize, place);
        }
    }

    #[test]
    fn names_are_distinct() {
        let names: std::collections::BTreeSet<_> = Family::ALL.map(Family::name).into();
        assert_eq!(names.len(), Family::COUNT);
    }

    #[test]
    fn parts_are_built_found_and_iterated_by_family() {
        let names = PerColumnFamily::try_build(|f| Ok::<_, ()>(f.name())).unwrap();
        assert_eq!(*names.get(Family::DueFar), "due_far");
        assert!(names.iter().all(|(family, name)| family.name() == *name));
        assert!(
            names
                .into_iter()
                .all(|(family, name)| family.name() == name)
        );
    }
}
