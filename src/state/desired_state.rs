//! Contains the control plane's decisions about desired state, as pure functions. [`plan`] computes changes from
//! manifests, [`plan_hash`] hashes them, [`rules`] evaluates policies, and [`plan_status`] decides whether a plan may
//! proceed. [`steps`] and [`drift`] reconcile jobs at external providers.
//!
//! Invariant: nothing here uses a clock, time zone data or storage. Definitions are plain JSON, so a new resource kind
//! or provider needs no new planner.

pub mod document;
pub mod drift;
pub mod evaluation_summary;
pub mod plan;
pub mod plan_hash;
pub mod plan_status;
mod policy_scope;
pub mod rules;
pub mod scope_counts;
pub mod settings;
pub mod steps;

#[cfg(test)]
mod tests;
