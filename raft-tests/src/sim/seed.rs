//! Derives independent random number streams from one seed. Each component has its own stream, so that a change in one
//! component does not alter the others' numbers.

use rand::SeedableRng;
use rand::rngs::SmallRng;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The root of all randomness of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// Returns the random number stream called `name`. `number` distinguishes streams with the same name.
    #[must_use]
    pub fn stream(self, name: &str, number: u64) -> SmallRng {
        let named = xxh3_64_with_seed(name.as_bytes(), self.0);
        SmallRng::seed_from_u64(xxh3_64_with_seed(&number.to_le_bytes(), named))
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    #[test]
    fn streams_are_repeatable_and_different() {
        let seed = Seed(7);
        let first = seed.stream("network", 1).next_u64();
        assert_eq!(first, seed.stream("network", 1).next_u64());
        assert_ne!(first, seed.stream("network", 2).next_u64());
        assert_ne!(first, seed.stream("disk", 1).next_u64());
        assert_ne!(first, Seed(8).stream("network", 1).next_u64());
    }
}
