//! Implements `punctual worker`, and the conformance tests for workers and providers.

pub(crate) mod commands;
pub(crate) mod conformance;
mod kubernetes;
pub(crate) mod replacement;
mod reporting;
pub(crate) mod run;
pub(crate) mod signals;
pub(crate) mod token;
