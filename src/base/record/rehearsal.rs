//! The next release, played by this one, so that a rolling upgrade can be tested with a single program.
//!
//! Purpose: a process that plays [`Build::After`] reads one feature level more than [`LEVEL`], and one that plays
//! [`Build::Before`] does not know what that level brings: a field that in truth is there already ([`NEXT`]).
//! Callers: the hidden flag `--rehearse-upgrade` of `punctual serve`, once, before anything is read. Never for data that
//! is to be kept: a cluster that was raised to a level that no release has yet would take the next release for older.

use std::sync::OnceLock;

use super::added::{ADDED, Added, LEVEL};
use super::index::{Index, Table};

/// Which side of the upgrade a process plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// This release.
    Before,
    /// The next one.
    After,
}

/// `pause_after_failures`, as if the next release had brought it.
const NEXT: Added = Added {
    to: "ScheduleSpec",
    variant: "",
    from: 7,
    level: LEVEL + 1,
};

static REAL: Table<{ ADDED.len() }> = Table::new(ADDED);

static WITH_NEXT: Table<{ ADDED.len() + 1 }> = {
    let mut rows = [NEXT; ADDED.len() + 1];
    let (known, _) = rows.split_at_mut(ADDED.len());
    known.copy_from_slice(ADDED);
    Table::new(&rows)
};

static PLAYED: OnceLock<Build> = OnceLock::new();

/// Plays `build` from now on, for the life of the process.
pub fn play(build: Build) {
    let _only_the_first_counts = PLAYED.set(build);
}

/// The highest feature level that this process reads and writes: [`LEVEL`], unless it plays the next release.
#[must_use]
pub fn level() -> u16 {
    match PLAYED.get() {
        Some(Build::After) => NEXT.level,
        Some(Build::Before) | None => LEVEL,
    }
}

/// Every addition that may be written.
#[inline]
pub(super) fn added() -> Index<'static> {
    match PLAYED.get() {
        Some(_) => WITH_NEXT.index(),
        None => REAL.index(),
    }
}

/// How many of the `fields` of struct `to` this process knows.
#[inline]
pub(super) fn known(to: &str, fields: usize) -> usize {
    match PLAYED.get() {
        Some(Build::Before) if to == NEXT.to => fields.min(usize::from(NEXT.from)),
        _ => fields,
    }
}
