//! Passes the optimisation level to the crate, so that an unoptimised server can say so in its log.

#[allow(
    clippy::disallowed_methods,
    reason = "Cargo passes its settings in the environment"
)]
fn main() {
    let level = std::env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo::rustc-env=OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
