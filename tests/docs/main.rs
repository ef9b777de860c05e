//! The README and the manual: their links lead somewhere, and their commands work.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::path::Path;

mod commands;
mod links;
#[allow(unreachable_pub, reason = "it is public in the crate that owns it")]
#[path = "../../jepsen/src/port.rs"]
mod port;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect(path)
}
