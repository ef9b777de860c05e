//! Defines the timestamps, durations and clocks used in commands, stored values and the leader's state.
//!
//! Invariants:
//! 1. A [`Timestamp`] is whole milliseconds since 1970-01-01T00:00:00Z, so it is equal on every node.
//! 2. Arithmetic saturates at [`Timestamp::MIN`] and [`Timestamp::MAX`]; it never wraps or panics.
//! 3. Only implementations of [`Clock`] read a clock.

pub mod corrections;
pub mod date;
pub mod duration;
pub mod instant;

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::digits;

/// An instant in whole milliseconds since the Unix epoch, UTC.
///
/// The range is 1900-01-01 to 9999-12-31, and constructors clamp to it. Each field of this type documents which clock
/// it uses, such as the cluster's replicated clock (*log time*) or the leader's wall clock.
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

    /// Creates a timestamp from milliseconds since the epoch, clamped to the valid range.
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

    /// Adds `d`, saturating at the end of the range.
    #[must_use]
    pub const fn plus(self, d: Millis) -> Self {
        Self::from_millis(self.0.saturating_add_unsigned(d.0))
    }

    /// Subtracts `d`, saturating at the start of the range.
    #[must_use]
    pub const fn minus(self, d: Millis) -> Self {
        Self::from_millis(self.0.saturating_sub_unsigned(d.0))
    }

    /// Adds a signed number of milliseconds, saturating at either end of the range.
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

    /// Formats as RFC 3339 in UTC with milliseconds, as all API responses do.
    #[must_use]
    pub fn to_rfc3339(self) -> String {
        self.rfc3339_in(&mut [0; 24]).into_owned()
    }

    /// Like [`Self::to_rfc3339`], but writes to `space` instead of allocating.
    #[must_use]
    pub fn rfc3339_in(self, space: &mut [u8; 24]) -> Cow<'_, str> {
        let (year, month, day) = date::civil_from_days(self.0.div_euclid(86_400_000));
        let ms = self.0.rem_euclid(86_400_000).unsigned_abs();
        let (h, m, s) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
        let ms = ms % 1_000;
        if !(0..=9_999).contains(&year) {
            return format!("{year:04}-{month:02}-{day:02}T{h:02}:{m:02}:{s:02}.{ms:03}Z").into();
        }
        *space = *b"0000-00-00T00:00:00.000Z";
        digits::fill(&mut space[..4], year.unsigned_abs());
        digits::fill(&mut space[5..7], month.into());
        digits::fill(&mut space[8..10], day.into());
        digits::fill(&mut space[11..13], h);
        digits::fill(&mut space[14..16], m);
        digits::fill(&mut space[17..19], s);
        digits::fill(&mut space[20..23], ms);
        Cow::Borrowed(std::str::from_utf8(space).unwrap_or_default())
    }

    /// Parses RFC 3339 with any offset, as [`instant::read`] does, truncating to milliseconds. Returns `None` if the
    /// text is invalid or out of range.
    #[must_use]
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        instant::read(text)?.instant()
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.rfc3339_in(&mut [0; 24]))
    }
}

/// A length of time in whole milliseconds, never negative.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// A duration of zero.
    pub const ZERO: Self = Self(0);

    /// A duration of `s` seconds.
    #[must_use]
    pub const fn secs(s: u64) -> Self {
        Self(s.saturating_mul(1_000))
    }

    /// A duration of `m` minutes.
    #[must_use]
    pub const fn minutes(m: u64) -> Self {
        Self(m.saturating_mul(60_000))
    }

    /// A duration of `h` hours.
    #[must_use]
    pub const fn hours(h: u64) -> Self {
        Self(h.saturating_mul(3_600_000))
    }

    /// A duration of `d` days of 24 hours.
    #[must_use]
    pub const fn days(d: u64) -> Self {
        Self(d.saturating_mul(86_400_000))
    }

    /// Converts to the standard library's [`Duration`].
    #[must_use]
    pub const fn to_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// Truncates to whole milliseconds, saturating at `u64::MAX`.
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
    /// Whether this is a development clock that moves only on request. A jump of such a clock does not mean that the
    /// node stalled.
    fn is_manual(&self) -> bool {
        false
    }
    /// Advances a manual clock to `at`, if that is later than its current time. Other clocks ignore this.
    fn move_to(&self, _at: Timestamp) {}
}
