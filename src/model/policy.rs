//! Defines the retry, timeout, misfire, overlap and rate policies of schedules, executions and queues. Their defaults
//! are those of the HTTP API.

use serde::{Deserialize, Serialize};

use crate::execution::Labels;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{Misfire, PastPolicy};

/// When and how often a failed attempt is tried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// Maximum number of attempts, including the first: 1–100,000.
    pub max_attempts: u32,
    /// Delay after the first failure.
    pub initial_backoff: Millis,
    /// Factor by which the delay grows per attempt, in thousandths: 1,000–100,000 (1.0–100.0).
    pub multiplier_milli: u32,
    /// Maximum delay, including jitter; at most 30 days.
    pub max_backoff: Millis,
    /// Thousandths of the delay that jitter may take off or add, 0–1,000.
    pub jitter_milli: u32,
    /// No new attempt starts later than this after the first lease; `None`: no limit.
    pub max_elapsed: Option<Millis>,
    /// Number of consecutive lease losses after which the execution is dead-lettered as `poison`, 1–1,000.
    pub max_lease_losses: u32,
    /// Error types that are never retried.
    pub non_retryable: Vec<String>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            max_attempts: 15,
            initial_backoff: Millis::secs(5),
            multiplier_milli: 2_000,
            max_backoff: Millis::hours(1),
            jitter_milli: 200,
            max_elapsed: None,
            max_lease_losses: 3,
            non_retryable: Vec::new(),
        }
    }
}

impl RetryPolicy {
    /// Whether the backoffs of an execution that keeps failing add up to more than `span`, jitter aside.
    #[must_use]
    pub fn outlasts(&self, span: Millis) -> bool {
        /// Number of backoffs to compute exactly. Later backoffs are assumed to equal the last of them.
        const ADDED_UP: u32 = 64;
        let first = (1..self.max_attempts.min(ADDED_UP)).map(|n| self.backoff(n).0);
        let later = u64::from(self.max_attempts.saturating_sub(ADDED_UP));
        let all = first.fold(
            later.saturating_mul(self.backoff(ADDED_UP).0),
            u64::saturating_add,
        );
        all > span.0 && self.max_elapsed.is_none_or(|most| most > span)
    }

    /// The delay after failure number `n` (1 or more), before jitter: min(max, initial × multiplier^(n−1)),
    /// saturating, in whole milliseconds.
    #[must_use]
    pub fn backoff(&self, n: u32) -> Millis {
        let max = u128::from(self.max_backoff.0);
        let mut delay = u128::from(self.initial_backoff.0).min(max);
        if self.multiplier_milli <= 1_000 {
            return self.initial_backoff.min(self.max_backoff);
        }
        for _ in 1..n {
            if delay == 0 || delay >= max {
                break;
            }
            let grown = delay * u128::from(self.multiplier_milli) / 1_000;
            // Add at least 1 ms, because rounding would otherwise keep a tiny delay from ever growing.
            delay = if grown == delay {
                delay + 1
            } else {
                grown.min(max)
            };
        }
        Millis(u64::try_from(delay.min(max)).unwrap_or(u64::MAX))
    }

    /// [`RetryPolicy::backoff`] with jitter applied. `draw` is a uniformly random `u32` that the leader puts in the
    /// command, so every node computes the same delay. The result never exceeds `max_backoff`, and is zero only if the
    /// backoff is zero.
    #[must_use]
    pub fn jittered_backoff(&self, n: u32, draw: u32) -> Millis {
        let base = self.backoff(n).0;
        let reach = u128::from(base) * u128::from(self.jitter_milli.min(1_000)) / 1_000;
        let offset = reach * 2 * u128::from(draw) / u128::from(u32::MAX);
        let moved = u128::from(base) + offset - reach;
        let least = base.min(1);
        Millis(u64::try_from(moved).unwrap_or(u64::MAX).max(least)).min(self.max_backoff)
    }
}

/// Limits on how long an execution may take. The first limit reached applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeouts {
    /// Maximum time from the due time to the first lease. After it, the execution is `expired`.
    pub start: Option<Millis>,
    /// Maximum duration of each attempt, from grant to report.
    pub attempt: Option<Millis>,
    /// Maximum time from the first lease to the final state.
    pub total: Option<Millis>,
}

/// Reserves a ready execution for preferred workers, for a limited time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Preference {
    /// The labels of the preferred workers.
    pub labels: Labels,
    /// How long the execution waits in the ready queue before any worker may claim it.
    pub wait: Millis,
}

/// How a schedule handles runs that were missed, for example in an outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MisfirePolicy {
    /// Which missed occurrences run.
    pub policy: Misfire,
    /// Runs count as missed once the oldest unhandled one is overdue by more than this.
    pub threshold: Millis,
    /// Maximum age of a missed run that is still caught up; `None`: the policy's own default.
    pub catch_up_window: Option<Millis>,
    /// Maximum number of executions that `fire_all` creates for one series of missed times.
    pub catch_up_max: u32,
    /// Occurrences created per `catch_up_rate_per` while catching up.
    pub catch_up_rate: u32,
    /// The period of `catch_up_rate`.
    pub catch_up_rate_per: Millis,
}

impl Default for MisfirePolicy {
    fn default() -> Self {
        Self {
            policy: Misfire::FireLatest,
            threshold: Millis::secs(60),
            catch_up_window: None,
            catch_up_max: 100,
            catch_up_rate: 10,
            catch_up_rate_per: Millis::secs(1),
        }
    }
}

/// What to do when an occurrence arrives while an execution of its schedule is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overlap {
    /// Run concurrently with the open executions, up to `max_open`.
    #[default]
    Allow,
    /// Skip the occurrence, and record which execution blocked it.
    Skip,
    /// Keep the first overlapping occurrence to run later.
    BufferOne,
    /// Keep up to `buffer` occurrences to run later, one after another.
    Buffer,
    /// Ask the running execution to stop. The newest occurrence starts once it has ended.
    CancelRunning,
}

/// How a schedule handles a run that becomes due while an earlier one is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlapPolicy {
    pub policy: Overlap,
    /// Maximum number of open executions under `Allow`, 1–1,000. Further occurrences are skipped as `overlap`.
    pub max_open: u32,
    /// Maximum number of occurrences that `Buffer` keeps for later; 0 under other policies.
    pub buffer: u32,
    /// Whether a full buffer drops its oldest occurrence instead of the new one.
    pub drops_oldest: bool,
}

impl Default for OverlapPolicy {
    fn default() -> Self {
        Self {
            policy: Overlap::Allow,
            max_open: 1_000,
            buffer: 0,
            drops_oldest: false,
        }
    }
}

/// A stored pause, with its author, reason, start and optional end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseInfo {
    /// Who requested the pause.
    pub by: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Time of the pause, on the cluster's replicated clock.
    pub since: Timestamp,
    /// When the pause ends automatically, on the cluster's replicated clock; `None`: only a resume ends it.
    pub until: Option<Timestamp>,
}

impl PauseInfo {
    /// Whether the pause is in effect at `now`, on the cluster's replicated clock. A timed pause ends at `until`, even
    /// if it is still stored.
    #[must_use]
    pub fn is_active_at(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

/// A rate limit of `count` job starts in each period `per`, with bursts of up to `burst`. It is enforced on the
/// cluster's replicated clock with the generic cell rate algorithm (GCRA).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// Job starts allowed in each period `per`, 1 or more.
    pub count: u32,
    /// The period, at least 1 ms.
    pub per: Millis,
    /// Job starts allowed at once after an idle period, 1 or more (default 1).
    pub burst: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(initial: Millis, multiplier_milli: u32, max: Millis) -> RetryPolicy {
        RetryPolicy {
            initial_backoff: initial,
            multiplier_milli,
            max_backoff: max,
            jitter_milli: 0,
            ..RetryPolicy::default()
        }
    }

    #[test]
    fn the_backoff_doubles_and_then_stays_at_its_maximum() {
        let policy = policy(Millis::secs(1), 2_000, Millis::hours(1));
        for n in 1..=12 {
            assert_eq!(policy.backoff(n), Millis::secs(1 << (n - 1)), "attempt {n}");
        }
        for n in [13, 30, 34, 62, 63, 64, 65, 66, 100, 1_024, 65_536, u32::MAX] {
            assert_eq!(policy.backoff(n), Millis::secs(3_600), "attempt {n}");
        }
    }

    #[test]
    fn the_backoff_saturates_and_is_never_zero_by_overflow() {
        let steep = policy(Millis::hours(1), 100_000, Millis::days(30));
        let tiny = policy(Millis(1), 2_000, Millis(20));
        let flat = policy(Millis(7), 1_000, Millis(20));
        let creeping = policy(Millis(1), 1_001, Millis::days(30));
        for policy in [&steep, &tiny, &flat, &creeping] {
            let mut before = Millis::ZERO;
            for n in 1..=1_200 {
                let delay = policy.backoff(n);
                assert!(delay.0 > 0 && delay <= policy.max_backoff, "{policy:?} {n}");
                assert!(delay >= before, "{policy:?} {n}");
                before = delay;
            }
        }
        assert_eq!(flat.backoff(1_000), Millis(7));
    }

    #[test]
    fn jitter_stays_within_its_range_and_below_the_maximum() {
        let mut policy = policy(Millis::secs(10), 2_000, Millis::secs(15));
        policy.jitter_milli = 200;
        assert_eq!(policy.jittered_backoff(1, 0), Millis::secs(8));
        assert_eq!(policy.jittered_backoff(1, u32::MAX), Millis::secs(12));
        assert_eq!(policy.jittered_backoff(2, u32::MAX), Millis::secs(15));
        policy.jitter_milli = 1_000;
        assert_eq!(policy.jittered_backoff(1, 0), Millis(1), "never at once");
        policy.initial_backoff = Millis::ZERO;
        assert_eq!(policy.jittered_backoff(1, 0), Millis::ZERO);
    }

    #[test]
    fn a_timed_pause_ends_by_itself() {
        let at = Timestamp::from_millis(1_000);
        let mut pause = PauseInfo {
            by: "me".into(),
            reason: None,
            since: Timestamp::EPOCH,
            until: Some(at),
        };
        assert!(pause.is_active_at(at.minus(Millis(1))));
        assert!(!pause.is_active_at(at));
        pause.until = None;
        assert!(pause.is_active_at(Timestamp::MAX));
    }
}
