//! Provides the basics that all other crates use: time, ids, limits, the record format and the injected runtime. This
//! crate depends on no other Punctual crate.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

pub mod address;
pub mod canary;
pub mod command_job;
mod digits;
pub mod excerpt;
pub mod fault;
pub mod feature;
pub mod framing;
pub mod http_job;
pub mod ids;
pub mod limits;
pub mod pace;
mod platform;
pub mod record;
pub mod rt;
pub mod rule;
pub mod system;
pub mod terminal;
pub mod text;
pub mod ticks;
pub mod time;
pub mod vocabulary;
pub mod width;
