//! Defines the stored data and the commands as plain types, with only small helper methods.
//!
//! Invariant: stored types follow the rules of [`punctual_base::record`]. Fields are only appended, and none is
//! skipped, flattened or untagged.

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

pub mod access;
pub mod activity;
pub mod alert;
pub mod batch;
pub mod calendars;
pub mod chain;
pub mod channel;
pub mod circuit_breaker;
pub mod cluster;
pub mod cluster_errors;
pub mod command;
pub mod control;
pub mod dependency;
pub mod due;
pub mod execution;
pub mod feed;
pub mod history;
pub mod host;
pub mod label_index;
pub mod lease;
pub mod log;
pub mod notification;
pub mod operation;
pub mod policy;
pub mod problem;
pub mod provider;
pub mod queue;
pub mod repair;
pub mod rerun;
pub mod restore;
pub mod retention;
pub mod rows;
pub mod schedule;
pub mod sequence;
pub mod suspicion;
pub mod tenant;
pub mod throttle;
