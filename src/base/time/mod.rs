//! Instants, durations and clocks.
//!
//! Purpose: the one representation of time in commands, stored values and leader state.
//! Callers: everything. It uses nothing else of ours.
//! Invariants:
//! 1. A [`Timestamp`] is whole milliseconds since 1970-01-01T00:00:00Z, so it is equal on every node.
//! 2. Arithmetic saturates at [`Timestamp::MIN`] and [`Timestamp::MAX`]; it never wraps or panics.
//! 3. Nothing here reads a clock except the implementations of [`Clock`].

pub mod corrections;
pub mod date;
pub mod duration;
pub mod instant;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// An instant in whole milliseconds since the Unix epoch, UTC.
///
/// Range: 1900-01-01 to 9999-12-31; constructors outside it saturate. Whose clock it comes from is said by
/// the field that holds it (log time, leader wall time).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(i64);

impl Timestamp {
    /// 1900-01-01T00:00:00Z.
    pub const MIN: Self = Self(-2_208_988_800_000);
    /// 9999-12-31T23:59:59.999Z minus one day, so that every local rendering stays representable.
    pub const MAX: Self = Self(253_402_214_400_000);
    /// 1970-01-01T00:00:00Z.
    pub const EPOCH: Self = Self(0);

    /// From milliseconds since the epoch; saturates at the bounds.
    #[must_use]
    pub const fn from_millis(ms: i64) -> Self {
        if ms < Self::MIN.0 {
            Self::MIN
        } else if ms > Self::MAX.0 {
            Self::MAX
        } else {
            Self(ms)
        }
    }

    /// Milliseconds since the epoch.
    #[must_use]
    pub const fn millis(self) -> i64 {
        self.0
    }

    /// Later by `d`; saturates.
    #[must_use]
    pub const fn plus(self, d: Millis) -> Self {
        Self::from_millis(self.0.saturating_add_unsigned(d.0))
    }

    /// Earlier by `d`; saturates.
    #[must_use]
    pub const fn minus(self, d: Millis) -> Self {
        Self::from_millis(self.0.saturating_sub_unsigned(d.0))
    }

    /// Later by `ms`, or earlier if that is negative; saturates.
    #[must_use]
    pub const fn shifted(self, ms: i64) -> Self {
        Self::from_millis(self.0.saturating_add(ms))
    }

    /// How much later `self` is than `earlier`; zero when it is not later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Millis {
        if self.0 <= earlier.0 {
            Millis(0)
        } else {
            Millis(self.0.abs_diff(earlier.0))
        }
    }

    /// RFC 3339 in UTC with milliseconds, the form of every API answer.
    #[must_use]
    pub fn to_rfc3339(self) -> String {
        let (year, month, day) = date::civil_from_days(self.0.div_euclid(86_400_000));
        let ms = self.0.rem_euclid(86_400_000);
        let (h, m, s) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
        let ms = ms % 1_000;
        if !(0..=9_999).contains(&year) {
            return format!("{year:04}-{month:02}-{day:02}T{h:02}:{m:02}:{s:02}.{ms:03}Z");
        }
        // By hand: `format!` was a fifteenth of all that a call costs.
        let mut text = String::with_capacity(24);
        push_digits::<4>(&mut text, year, '-');
        push_digits::<2>(&mut text, month, '-');
        push_digits::<2>(&mut text, day, 'T');
        push_digits::<2>(&mut text, h, ':');
        push_digits::<2>(&mut text, m, ':');
        push_digits::<2>(&mut text, s, '.');
        push_digits::<3>(&mut text, ms, 'Z');
        text
    }

    /// Reads RFC 3339 with any offset, as [`instant::read`] does; fractions below a millisecond are cut. `None` if it is
    /// not one or is outside the range.
    #[must_use]
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        instant::read(text)?.instant()
    }
}

/// The last `N` decimal digits of `number`, and what follows them.
fn push_digits<const N: usize>(text: &mut String, number: impl Into<i64>, then: char) {
    let (mut digits, mut left) = ([b'0'; N], number.into().unsigned_abs());
    for digit in digits.iter_mut().rev() {
        *digit += (left % 10) as u8;
        left /= 10;
    }
    for digit in digits {
        text.push(digit.into());
    }
    text.push(then);
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_rfc3339())
    }
}

/// A length of time in whole milliseconds, never negative.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// No time at all.
    pub const ZERO: Self = Self(0);

    /// Whole seconds.
    #[must_use]
    pub const fn secs(s: u64) -> Self {
        Self(s.saturating_mul(1_000))
    }

    /// Whole minutes.
    #[must_use]
    pub const fn minutes(m: u64) -> Self {
        Self(m.saturating_mul(60_000))
    }

    /// Whole hours.
    #[must_use]
    pub const fn hours(h: u64) -> Self {
        Self(h.saturating_mul(3_600_000))
    }

    /// Whole days of 24 hours.
    #[must_use]
    pub const fn days(d: u64) -> Self {
        Self(d.saturating_mul(86_400_000))
    }

    /// As the standard library's duration, for timers.
    #[must_use]
    pub const fn to_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// Whole milliseconds; what a `u64` cannot hold becomes its greatest.
impl From<Duration> for Millis {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

/// A source of the current time, injected so that tests and the simulation own it.
///
/// Wall time may jump in either direction; monotonic time never goes back and counts time asleep.
pub trait Clock: Send + Sync + 'static {
    /// The node's wall clock.
    fn wall(&self) -> Timestamp;
    /// Milliseconds on a clock that only goes forward, from an arbitrary start (boot time where the system has it).
    fn monotonic(&self) -> Millis;
    /// Whether it stands still until it is told to move, for development. Then no leap of it is a stall of the node.
    fn is_manual(&self) -> bool {
        false
    }
    /// Moves such a clock forward to `at`, unless it is there. Others go by themselves.
    fn move_to(&self, _at: Timestamp) {}
}
