//! Reports a test that cannot run on this machine. The tests of the product's crates include this file.

use std::io::Write;

/// Prints why a test did not run. The test runner hides that output, so it also goes into the list that `scripts/test`
/// shows at its end.
///
/// # Panics
/// If that list cannot be written.
#[allow(unreachable_pub, reason = "it is public in its own crate")]
#[allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::print_stderr,
    reason = "a test talks to the script that runs it, and fails by panicking"
)]
pub fn skip(why: &str) {
    eprintln!("SKIPPED: {why}");
    if let Some(path) = std::env::var_os("PUNCTUAL_SKIPPED") {
        let list = std::fs::File::options().append(true).open(path);
        let written = list.and_then(|mut list| list.write_all(format!("{why}\n").as_bytes()));
        written.expect("the list of skipped checks");
    }
}
