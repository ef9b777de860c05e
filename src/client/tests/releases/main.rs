//! The Rust driver of `clients/tests/test_releases.py`.
//!
//! `scripts/checks/released-clients` points `PUNCTUAL_CLIENT_SOURCE` at the `lib.rs` of a release. That library then becomes
//! part of this program and uses today's dependencies, which are already compiled. The default is `current.in`.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a test program"
)]

include!(env!("PUNCTUAL_CLIENT_SOURCE"));

mod driver;
mod table;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    table::rows().run().await;
}
