//! Provides the hash behind `H` fields and jitter, which spreads schedules in the same way on every node and in every
//! release.
//!
//! Invariant: the results never change, because users rely on their run times. XXH3-64 is a published, frozen
//! algorithm, and a test below pins the values.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The hash of a schedule's identity (`tenant/schedule`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HashSeed(u64);

impl HashSeed {
    /// Hashes an identity of the form `tenant/schedule`.
    pub(crate) fn of(identity: &str) -> Self {
        Self(xxh3_64(identity.as_bytes()))
    }

    /// Hashes a name with this seed, such as the name of a cron field that contains `H`.
    pub(crate) fn for_name(self, name: &str) -> u64 {
        xxh3_64_with_seed(name.as_bytes(), self.0)
    }

    /// Hashes an instant in milliseconds with this seed.
    pub(crate) fn for_instant(self, ms: i64) -> u64 {
        xxh3_64_with_seed(&ms.to_le_bytes(), self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_never_change_between_releases() {
        // The published XXH3-64 value for empty input.
        assert_eq!(HashSeed::of(""), HashSeed(0x2d06_8005_38d3_94c2));
        let seed = HashSeed::of("default/daily");
        assert_eq!(seed, HashSeed(3_613_087_532_180_983_179));
        assert_eq!(seed.for_name("minute"), 14_755_454_321_434_511_158);
        assert_eq!(
            seed.for_instant(1_800_000_000_000),
            10_079_930_552_310_870_821
        );
    }
}
