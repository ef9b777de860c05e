//! Computes retry backoff and rate limits from their documented formulas, independently of the real code.

use punctual_base::time::{Millis, Timestamp};
use punctual_model::policy::{RateLimit, RetryPolicy};

/// Computes min(max, initial × multiplier^(n−1)) in whole milliseconds, adds proportional jitter, and clamps to the
/// maximum.
pub(super) fn backoff(policy: &RetryPolicy, n: u32, draw: u32) -> Millis {
    let max = u128::from(policy.max_backoff.0);
    let initial = u128::from(policy.initial_backoff.0);
    let multiplier = u128::from(policy.multiplier_milli);
    let mut numerator = initial;
    let mut denominator: u128 = 1;
    for _ in 1..n {
        numerator *= multiplier;
        denominator *= 1_000;
        // Reduce the fraction, so that many attempts with a small multiplier do not overflow.
        for prime in [2, 5] {
            while numerator.is_multiple_of(prime) && denominator.is_multiple_of(prime) {
                (numerator, denominator) = (numerator / prime, denominator / prime);
            }
        }
        if numerator / denominator >= max {
            break;
        }
    }
    let base = (numerator / denominator).min(max);
    let reach = base * u128::from(policy.jitter_milli) / 1_000;
    let moved = base - reach + reach * 2 * u128::from(draw) / u128::from(u32::MAX);
    let least = base.min(1);
    Millis(u64::try_from(moved.max(least).min(max)).expect("fits"))
}

/// Counts one lease against a rate limit. Returns the limiter's new state (its GCRA theoretical arrival time), or the
/// earliest time at which a lease is allowed.
pub(super) fn take(rate: &RateLimit, tat_ns: u64, now: Timestamp) -> Result<u64, Timestamp> {
    let now_ns = i128::from(now.millis()) * 1_000_000;
    let per_ns = i128::from(rate.per.0) * 1_000_000;
    let count = i128::from(rate.count);
    let interval = (per_ns + count - 1) / count;
    // Up to 100 ms of lateness can be caught up, so that slow commits do not lower the rate.
    let late = now_ns - i128::from(tat_ns);
    let keeps = (0..=100_000_000).contains(&late);
    let tat = if keeps {
        i128::from(tat_ns)
    } else {
        i128::from(tat_ns).max(now_ns)
    };
    // A grant is allowed up to `burst` intervals before its new theoretical arrival time.
    let earliest = tat - interval * (i128::from(rate.burst) - 1);
    if now_ns >= earliest {
        return Ok(u64::try_from(tat + interval).expect("fits"));
    }
    let ms = (earliest + 999_999) / 1_000_000;
    Err(Timestamp::from_millis(i64::try_from(ms).expect("fits")))
}
