//! Turns the stored state and the leader's [`facts`] into the list of problems that need attention.
//!
//! [`Finder`] looks for suspects, and [`Diagnosis`] examines each schedule or job. A problem has a [`Subject`], which
//! determines its id, a cause with its [`Symptom`], and a [`NextStep`].
//!
//! Invariants:
//! 1. The result depends only on the arguments. This crate reads no clock, sends no request and writes nothing.
//! 2. Only [`text`] writes sentences, and only [`stored_error`] reads any. Rewording a message changes no decision.

pub mod diagnosis;
pub mod facts;
mod finder;
mod found;
mod log_excerpt;
mod next_step;
pub mod observations;
mod other_program;
pub mod stored_error;
mod subject;
mod symptom;
pub mod text;

#[cfg(test)]
mod tests;

pub use diagnosis::{ConnectedWorkers, Diagnosis};
pub use finder::{EXAMINED_MAX, Finder, NO_TENANT};
pub use found::{FoundProblem, merged};
pub use next_step::NextStep;
pub use other_program::other_program;
pub use subject::{Scope, Subject};
pub use symptom::Symptom;
