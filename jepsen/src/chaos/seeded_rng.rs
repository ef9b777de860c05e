//! Generates seeded random numbers with SplitMix64. Each generator's output depends only on the seed and its stream
//! name.

use super::signed;

/// A seeded random number generator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates a generator. The same seed and stream name always give the same numbers.
    #[must_use]
    pub fn new(seed: u64, stream: &str) -> Self {
        let mix = |mut dice: Self, byte| Self(dice.draw() ^ u64::from(byte));
        stream.bytes().fold(Self(seed), mix)
    }

    pub(super) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number in `0..bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.draw() % bound.max(1) as u64).unwrap_or(0)
    }

    /// Returns a random number in `low..=high`.
    pub(super) fn between(&mut self, low: i64, high: i64) -> i64 {
        low + signed(self.draw() % (high.abs_diff(low) + 1))
    }

    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    pub(super) fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for i in 1..items.len() {
            items.swap(i, self.below(i + 1));
        }
        items
    }
}
