//! Records: the bytes of everything that is stored or logged, made so that types can grow.
//!
//! Purpose: a serde format in which a struct may get new fields while its old bytes stay readable, and in which two
//! builds write the same bytes as long as the new fields are not used. It needs no attribute and no macro: serde's derive
//! says where a struct begins and what it is called. Callers: `store::value` and `command::codec`, which put kind and
//! format in front.
//!
//! # The format (2)
//! Bincode 1.3 with numbers of variable length, and one thing more. Whole numbers, lengths and variants are
//! [short when small](int); a `u8` or `bool` is one byte, an `Option` a byte 0 or 1, text and bytes have their length in
//! front, lists and maps their count, tuples and arrays nothing. A struct, or a variant with named fields, is one byte with the number of fields that follow, then the fields.
//! **Fields at its end whose bytes are all zero are left out.** What is left out is read as zeros: `None`, 0, `false`, an
//! empty text or list, the first variant of an enum. So
//! - a struct that does not use its newest fields has the bytes that an older build gives it;
//! - more fields than this build knows were written by a newer one. They are never skipped: the answer is
//!   [`Fault::UnknownFormat`], as for an unknown variant.
//!
//! Format 1 is bincode 1.3 with fixed-width integers: no numbers of fields. It is read for ever and written no more.
//!
//! # Rules for types
//! 1. Fields and variants are only appended; none is moved, renamed, retyped or removed.
//! 2. Zeros in a new field mean "as before". Where 0 means something else, the field is an `Option`.
//! 3. What is new has a row in [`ADDED`]: from it follow how many fields format 1 had, and the level below.
//! 4. No `flatten`, `untagged` or `skip_serializing_if`; no floats, `char`, 128-bit numbers or `()`: those are refused.
//!    `serde_bytes` changes speed, not bytes; `transparent` and one-field tuple structs are what they hold.
//!
//! `tests/golden/shapes.txt` lists every released type with its fields, and `shapes3.txt` what was added since; a test compares
//! the types with both.
//!
//! # Levels
//! During a rolling upgrade some members cannot read what is new. So [`encode`] says which *feature level* its bytes
//! need: the highest of the rows in [`ADDED`] that they use, [`FIRST_LEVEL`] if none. The level of the cluster is
//! replicated state: members tell each other the highest level that they read ([`level`]), the leader raises the
//! cluster's by a command once all members do, and until then it refuses a command that needs more instead of writing it.
//! Apply sees the same level in the state, so it fills a new field of a row only from then on, on every node in the same
//! entry. A level never falls: rows written under it stay, and a node that cannot read them is refused by the others.

mod added;
mod index;
mod int;
mod read;
pub mod rehearsal;
pub mod shared;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod write;

use std::fmt;

use serde::{Serialize, de::DeserializeOwned};

use crate::fault::Fault;
pub use added::{ADDED, Added, FIRST_LEVEL, LEVEL};
pub use rehearsal::level;

/// The format that is written: the first byte of a value or a batch.
pub const FORMAT: u8 = Format::Counted as u8;
/// Deepest nesting of structs and enums, so that no bytes can exhaust the stack.
const DEPTH_MAX: u8 = 64;
/// Most fields of a struct. Larger first bytes are kept for later.
const FIELDS_MAX: usize = 127;

/// How bytes are laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Bincode 1.3 with fixed-width integers: structs without their number of fields.
    Fixed = 1,
    /// Structs with their number of fields.
    Counted = 2,
}

impl Format {
    /// The format with this number; `what` names the bytes in the fault.
    ///
    /// # Errors
    /// [`Fault::UnknownFormat`] for one of a newer build.
    pub fn from_byte(byte: u8, what: &str) -> Result<Self, Fault> {
        match byte {
            1 => Ok(Self::Fixed),
            2 => Ok(Self::Counted),
            _ => Err(Fault::UnknownFormat(format!("{what} format {byte}"))),
        }
    }
}

/// Appends the bytes of `value` to `out`, in the format of [`FORMAT`]. Answers the feature level that a reader needs.
///
/// # Errors
/// [`Error`] for a type that breaks the rules above; `out` then ends in half a value.
pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<u16, Error> {
    write::encode(value, out, rehearsal::added())
}

/// [`encode`] without the cost of finding the feature level.
///
/// # Errors
/// As [`encode`].
pub fn encode_without_level<T: Serialize + ?Sized>(
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    write::encode_from(u16::MAX, value, out, rehearsal::added()).map(drop)
}

/// Reads a value that takes all of `bytes`. Memory is bounded by their number: a length is believed only as far as bytes
/// follow it.
///
/// # Errors
/// [`Error`], which tells bytes of a newer build from broken ones.
pub fn decode<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, Error> {
    read::decode(format, bytes, rehearsal::added().rows())
}

/// Why a value cannot be written or read.
#[derive(Debug)]
pub struct Error(Box<Reason>);

#[derive(Debug)]
enum Reason {
    /// A field or variant that this build does not know.
    Newer(String),
    /// Anything else.
    Broken(String),
}

impl Error {
    #[cold]
    fn newer(what: String) -> Self {
        Self(Box::new(Reason::Newer(what)))
    }

    #[cold]
    fn broken(what: impl Into<String>) -> Self {
        Self(Box::new(Reason::Broken(what.into())))
    }

    /// As a fault of `what` was read.
    #[must_use]
    pub fn into_fault(self, what: &str) -> Fault {
        match *self.0 {
            Reason::Newer(why) => Fault::UnknownFormat(format!("{what}: {why}")),
            Reason::Broken(why) => Fault::Corrupt(format!("{what}: {why}")),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Reason::Newer(why) | Reason::Broken(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

impl serde::ser::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::broken(why.to_string())
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::broken(why.to_string())
    }
}
