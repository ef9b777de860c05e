//! Defines backups: the whole state at one log entry, as files with a list of their checksums. [`manifest`] describes
//! the files, [`archive`] streams them, and [`restore`] prepares them for a new cluster.
//!
//! Invariants:
//! 1. The manifest is written last, after every row's checksum has been verified. A backup without a manifest is
//!    invalid.
//! 2. Memory use does not grow with the size of the state.

pub mod archive;
pub mod manifest;
pub mod restore;

#[cfg(test)]
mod tests;
