//! Tests that the links and commands in the README and the manual work.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::path::Path;

mod commands;
mod limits;
mod links;
mod tokens;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect(path)
}
