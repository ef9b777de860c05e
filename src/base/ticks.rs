//! Lets a node's periodic tasks wake at the same moments. Waking a thread costs an idle node more than the tasks do.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

static START: OnceLock<Instant> = OnceLock::new();

/// Makes all ticks of this process fall on multiples of their period. Tests in virtual time do not call this, because
/// their runtimes have no common clock.
pub fn align() {
    START.get_or_init(Instant::now);
}

/// The first tick after `now`. It is at most `period` away, which must be a millisecond or more.
#[must_use]
pub fn tick_after(now: Instant, period: Duration) -> Instant {
    let start = START.get().copied().unwrap_or(now);
    start + next_multiple(now - start, period)
}

/// Waits for the next tick.
pub async fn next_tick(period: Duration) {
    sleep_until(tick_after(Instant::now(), period)).await;
}

fn next_multiple(elapsed: Duration, period: Duration) -> Duration {
    let next = (elapsed.as_millis() + 1).next_multiple_of(period.as_millis());
    Duration::from_millis(u64::try_from(next).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_is_always_in_the_future_and_missed_ones_are_skipped() {
        let period = Duration::from_millis(500);
        let next = |micros| next_multiple(Duration::from_micros(micros), period).as_millis();
        let ticks = [0, 499_999, 500_000, 7_300_000].map(next);
        assert_eq!(ticks, [500, 500, 1_000, 7_500]);
    }
}
