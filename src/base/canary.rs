//! Switches on deliberate bugs ("canaries") to check that the tests detect them. Canaries disable the most important
//! safety checks; `scripts/checks/canaries` finds their names in the source and tries each one.
//!
//! Invariant: only test builds have the feature `testing`. Other builds contain no canaries, whatever the environment
//! says.

/// Whether `PUNCTUAL_CANARY` enables the deliberate bug `name`. The variable is read once per process.
#[cfg(feature = "testing")]
#[must_use]
pub fn planted(name: &str) -> bool {
    use std::{ffi::OsString, sync::LazyLock};
    static ON: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("PUNCTUAL_CANARY"));
    ON.as_ref().is_some_and(|on| on == name)
}

/// Always false: deliberate bugs exist only in test builds.
#[cfg(not(feature = "testing"))]
#[must_use]
#[inline]
pub const fn planted(_name: &str) -> bool {
    false
}
