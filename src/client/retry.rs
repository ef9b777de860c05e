//! Computes the delays between retries, and generates random ids.

use std::time::Duration;

/// Delay before the first retry.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay between retries. It also caps `Retry-After`, so that a server cannot use up the caller's deadline.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Exponential backoff. The delay doubles from 100 ms up to 10 s, and jitter shortens it by up to half. A longer
/// `Retry-After` from the server takes precedence.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Returns the next delay. `asked` is the server's `Retry-After`, which gets up to 10 % of jitter so that clients
    /// do not all retry at once.
    pub fn next(&mut self, asked: Option<Duration>) -> Duration {
        let grown = FIRST_DELAY
            .saturating_mul(1 << self.failures.min(16))
            .min(DELAY_MAX);
        self.failures = self.failures.saturating_add(1);
        let draw = random_fraction();
        let asked = asked.unwrap_or_default().min(DELAY_MAX);
        let asked = asked.mul_f64(0.1f64.mul_add(draw, 1.0)).min(DELAY_MAX);
        asked.max(grown.mul_f64(0.5f64.mul_add(draw, 0.5)))
    }

    /// Resets the delay after a success.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Failures since the last success.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        self.failures
    }
}

/// Returns a uniformly distributed random number in [0, 1).
#[allow(
    clippy::disallowed_methods,
    reason = "a client runs outside the simulation; jitter must differ between processes"
)]
fn random_fraction() -> f64 {
    rand::random()
}

/// 128 random bits in hexadecimal, for idempotency keys and request ids.
#[must_use]
#[allow(
    clippy::disallowed_methods,
    reason = "a client runs outside the simulation; ids must never repeat"
)]
pub fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_ten_seconds_with_jitter_below() {
        let mut backoff = Backoff::default();
        for n in 0..40 {
            let base = Duration::from_millis(100 << n.min(7)).min(DELAY_MAX);
            let pause = backoff.next(None);
            assert!(pause >= base / 2 && pause <= base, "{n}: {pause:?}");
        }
        backoff.reset();
        assert!(backoff.next(None) <= FIRST_DELAY);
    }

    #[test]
    fn retry_after_is_honoured_within_limits() {
        let mut backoff = Backoff::default();
        let pause = backoff.next(Some(Duration::from_secs(2)));
        assert!((2.0..=2.2).contains(&pause.as_secs_f64()), "{pause:?}");
        assert_eq!(backoff.next(Some(Duration::MAX)), DELAY_MAX);
        assert!(backoff.next(Some(Duration::ZERO)) >= FIRST_DELAY);
    }

    #[test]
    fn random_ids_have_128_bits_and_differ() {
        let (a, b) = (random_id(), random_id());
        assert_eq!(a.len(), 32);
        assert_ne!(a, b);
    }
}
