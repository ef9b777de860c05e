//! Checks that Rust code written against an earlier release still compiles.
//!
//! The included code uses every public item of `punctual::{client, worker, wire}` with its released type, and contains
//! that release's examples. Compiling it is the check. See `tests/compatibility/record_rust.py`.

#![allow(
    warnings,
    unused,
    clippy::all,
    clippy::pedantic,
    clippy::nursery,
    clippy::restriction,
    reason = "generated code that is compiled and never run"
)]

mod release_736b044 {
    include!("compatibility/736b044/library.in");
}

mod release_deb716f9 {
    include!("compatibility/deb716f9/library.in");
}

mod release_05482e69 {
    include!("compatibility/05482e69/library.in");
}

mod release_b818e4c4 {
    include!("compatibility/b818e4c4/library.in");
}

mod release_42daf5b7 {
    include!("compatibility/42daf5b7/library.in");
}

mod release_c8a40807 {
    include!("compatibility/c8a40807/library.in");
}
