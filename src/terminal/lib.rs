//! Holds the input, output, errors and exit codes that all commands of `punctual` share.

pub mod background_output;
pub mod exit;
pub mod failure;
pub mod input;
pub mod output;
pub mod paste;
pub mod restored_work;
pub mod suggestion;
