//! Contains the control plane's decisions about desired state, as pure functions. [`plan`] computes changes from
//! manifests, [`plan_hash`] hashes them, [`rules`] evaluates policies, and [`plan_status`] decides whether a plan may
//! proceed. [`steps`] and [`drift`] reconcile jobs at external providers.
//!
//! Invariant: nothing here uses a clock, time zone data or storage. Definitions are plain JSON, so a new resource kind
//! or provider needs no new planner.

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
