//! Holds the code of this crate that differs between operating systems.

use crate::time::Millis;

/// The time since the machine booted, including the time that it slept.
#[cfg(unix)]
pub(crate) fn time_since_boot() -> Option<Millis> {
    use nix::time::ClockId;

    // Unlike Linux's clock of this name, Apple's keeps counting during sleep.
    #[cfg(target_vendor = "apple")]
    const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;
    #[cfg(not(target_vendor = "apple"))]
    const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;

    let time = nix::time::clock_gettime(CLOCK).ok()?;
    let secs = u64::try_from(time.tv_sec()).unwrap_or(0);
    let millis = u64::try_from(time.tv_nsec()).unwrap_or(0) / 1_000_000;
    Some(Millis(secs.saturating_mul(1_000).saturating_add(millis)))
}

/// Only the server needs this clock, and it does not run on Windows.
#[cfg(windows)]
pub(crate) fn time_since_boot() -> Option<Millis> {
    None
}
