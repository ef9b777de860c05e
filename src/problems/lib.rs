//! Turns the stored state and the leader's [`facts`] into the list of problems that need attention.
//!
//! [`Finder`] looks for schedules and jobs that may have a problem, and [`Diagnosis`] examines each one. A problem has
//! a [`Subject`], which determines its id, a cause with its [`Symptom`], and a [`NextStep`]. [`alerts`] decides what
//! channels are told. [`rerun`] finds the runs and jobs that failed or were missed because of a problem.
//!
//! Invariants:
//! 1. The result depends only on the arguments. This crate reads no clock, sends no request and writes nothing.
//! 2. Only [`text`] writes sentences, and only [`stored_error`] reads any. Rewording a message changes no decision.

pub mod alerts;
mod case;
pub mod deadlines;
pub mod diagnosis;
pub mod facts;
mod finder;
mod found;
mod log_excerpt;
mod next_step;
pub mod observations;
mod other_program;
pub mod rerun;
pub mod stored_error;
mod subject;
mod symptom;
pub mod text;
pub mod workers;

#[cfg(test)]
mod tests;

pub use diagnosis::Diagnosis;
pub use finder::{CountedJobs, Described, EXAMINED_MAX, Finder, NO_TENANT, OnlyCounted};
pub use found::{FoundProblem, LostWork, merged};
pub use next_step::NextStep;
pub use other_program::other_program;
pub use subject::{Scope, Subject};
pub use symptom::Symptom;
pub use workers::ConnectedWorkers;

/// The label with which a user says why a schedule is disabled, so that its pause is not a problem.
pub const DISABLED_REASON: &str = "punctual.disabled-reason";
