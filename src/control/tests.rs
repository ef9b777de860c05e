//! Tests the control plane through the whole API, against a real state machine.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::needless_pass_by_value,
    reason = "test data is small"
)]

mod next_item;
mod plan_policies;
mod plans;
mod providers;
mod purge;
mod settings;
