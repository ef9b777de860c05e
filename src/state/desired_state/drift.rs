//! Detects how a provider's job differs from its manifest, and decides how that drift is handled, such as by automatic
//! repair or after approval.

use serde_json::Value;

use crate::desired_state::plan_hash::hash;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::DesiredState;
use punctual_model::provider::{DriftClass, DriftKind, ObservedJob, Reconciliation};

/// Hashes the properties of a job that scans watch for changes.
#[must_use]
pub fn observed_hash(job: &ObservedJob) -> String {
    let flags = format!(
        "{} {} {}",
        job.enabled,
        job.duplicate,
        job.problem.is_some()
    );
    hash([&job.spec, job.owner.as_deref().unwrap_or_default(), &flags])
}

#[must_use]
pub fn is_enabled(desired: &DesiredState) -> bool {
    desired
        .foreign
        .as_ref()
        .is_none_or(|options| !options.disabled)
        && !desired.paused
}

fn is_same(desired: &DesiredState, observed: &str) -> bool {
    let compared = |spec: &str| {
        let mut members: serde_json::Map<String, Value> =
            serde_json::from_str(spec).unwrap_or_default();
        for field in desired
            .foreign
            .iter()
            .flat_map(|options| &options.ignore_fields)
        {
            members.remove(field);
        }
        members
    };
    desired.spec == observed || compared(&desired.spec) == compared(observed)
}

/// Returns the drift that rewriting the job would fix. Duplicates are not included, because a duplicate is a separate
/// job.
#[must_use]
pub fn difference(
    desired: &DesiredState,
    enabled: bool,
    job: Option<&ObservedJob>,
) -> Option<DriftKind> {
    match job {
        None => Some(DriftKind::Missing),
        Some(job) if job.problem.is_some() => Some(DriftKind::Ineffective),
        Some(job) if !is_same(desired, &job.spec) || (job.enabled && !enabled) => {
            Some(DriftKind::Modified)
        }
        Some(job) => (job.enabled != enabled).then_some(DriftKind::Disabled),
    }
}

#[must_use]
pub fn class(desired: &DesiredState, kind: DriftKind) -> DriftClass {
    let is_production = desired
        .class
        .as_ref()
        .is_some_and(|class| class.starts_with("prod"));
    match (
        desired.foreign.as_ref().and_then(|options| options.drift),
        kind,
    ) {
        (None | Some(DriftClass::Automatic), DriftKind::Duplicate) | (None, DriftKind::Missing) => {
            DriftClass::Approval
        }
        (Some(class), _) => class,
        (None, _) if is_production => DriftClass::Approval,
        (None, _) => DriftClass::Automatic,
    }
}

/// Returns the times of the resource's automatic repairs in the last hour.
#[must_use]
pub fn recent_repairs(row: &Reconciliation, now: Timestamp) -> Vec<Timestamp> {
    row.repairs
        .iter()
        .copied()
        .filter(|at| now.since(*at) < Millis::hours(1))
        .collect()
}
