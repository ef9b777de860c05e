//! Canaries: bugs that are planted to see whether the tests find them.
//!
//! Callers: guards whose loss would do most harm; `scripts/canaries` finds their names in the source and tries each.
//! Invariant: only builds of tests have the feature `testing`. In all others no canary is there, whatever the environment says.

/// Whether the bug `name` is switched on, by `PUNCTUAL_CANARY`, for the life of this process.
#[cfg(feature = "testing")]
#[must_use]
pub fn planted(name: &str) -> bool {
    use std::{ffi::OsString, sync::LazyLock};
    static ON: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("PUNCTUAL_CANARY"));
    ON.as_ref().is_some_and(|on| on == name)
}

/// Never, in this build.
#[cfg(not(feature = "testing"))]
#[must_use]
#[inline]
pub const fn planted(_name: &str) -> bool {
    false
}
