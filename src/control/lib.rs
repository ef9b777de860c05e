//! Plans from manifests, and the rules that judge them.
//!
//! Purpose: what the control plane decides, as functions of their arguments: [`plan`] finds the changes, [`freeze`] gives them their
//! hash, [`rules`] evaluates policies, [`gate`] says whether a plan may go on. Callers: `api::control`, and `state::control` for the last two.
//! Invariants: no clock, no zone data, no storage. Definitions are JSON here, so a new kind or provider needs no new planner.

pub mod document;
pub mod freeze;
pub mod gate;
pub mod plan;
pub mod rules;
mod scope;

#[cfg(test)]
mod tests;
