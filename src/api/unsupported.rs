//! The one list of calls that are known and refused.
//!
//! Purpose: a call that a later version has gets told so, by name. Callers: `routes`. Notations of rules have their own list
//! beside the calendar (`calendar::unsupported`). Invariant: no call is refused as `not_implemented` that is not in [`CALLS`].

/// Calls that a later version has: method, pattern, what.
pub const CALLS: &[(&str, &str, &str)] = &[];
