//! Cargo requires every package to have a target. `Cargo.toml` explains the purpose of this package.
