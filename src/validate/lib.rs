//! Validates requests, and converts between their JSON and the model. It needs no running server.
//!
//! The API, the importers and the CLI share it, so all reject the same input with the same errors. [`body`] parses JSON
//! strictly, [`convert`] checks and converts each object, [`field_errors`] collects the invalid fields, and [`problem`]
//! defines the error responses.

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

pub mod body;
pub mod convert;
pub mod deadline;
pub mod declared;
pub mod defaults;
pub mod field_errors;
pub mod newer_fields;
pub mod problem;
pub mod query;
mod strict_json;
