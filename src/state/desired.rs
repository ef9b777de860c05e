//! Plans from manifests, and the rules that judge them.
//!
//! Purpose: what the control plane decides, as functions of their arguments: [`plan`] finds the changes, [`freeze`] gives them their
//! hash, [`rules`] evaluates policies, [`gate`] says whether a plan may go on, [`steps`] and [`drift`] what happens at providers.
//! Callers: `control`, `state::control`.
//! Invariants: no clock, no zone data, no storage. Definitions are JSON here, so a new kind or provider needs no new planner.

pub mod document;
pub mod drift;
pub mod freeze;
pub mod gate;
pub mod plan;
pub mod rules;
mod scope;
pub mod steps;
pub mod verdict;

#[cfg(test)]
mod tests;
