//! Adjusts a plan for the health of external jobs. A failed job gets a change even if its manifest is unchanged, and a
//! job to which Punctual has stopped writing (quarantined) gets none.

use punctual_base::ids::Revision;
use punctual_model::control::Signed;
use punctual_model::provider::{Reconciliation, StepStatus};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan::{CurrentResources, PlannerInput};
use punctual_state::desired_state::{drift, steps};
use punctual_validate::problem::Error;

/// Whether the job's update makes no progress until a user acts. Moves between schedulers are excluded, because they
/// are repaired or undone rather than planned again.
fn is_stuck(row: &Reconciliation) -> bool {
    let has_failed = matches!(
        row.operation.ended,
        Some(StepStatus::Failed | StepStatus::Cancelled)
    );
    let awaits_approval =
        row.drift.is_some() && row.step().is_some() && steps::approvals_missing(&row.operation) > 0;
    row.source.is_none() && (has_failed || awaits_approval)
}

/// Adjusts the planner's input so that the plan retries stuck external jobs, and leaves alone those to which Punctual
/// has stopped writing.
pub(super) fn adjust(
    registry: ResourceRegistry<'_>,
    request: &mut PlannerInput,
    present: &mut CurrentResources,
) -> Result<(), Error> {
    for (name, wanted) in &mut request.wanted {
        let stored = present.resources.get_mut(name);
        let stored = stored.filter(|it| it.held_until.is_none() && it.desired.foreign.is_some());
        let (Some(wanted), Some(stored)) = (wanted, stored) else {
            continue;
        };
        let Some(row) = registry.reconciliation(name)? else {
            continue;
        };
        let job = row.checkpoint.observed.as_ref();
        if row.quarantine.is_some() {
            // A manifest that was edited to match the job overwrites nothing, so it may lift the ban on writing to the
            // job (its quarantine).
            let matches = drift::difference(wanted, drift::is_enabled(wanted), job).is_none();
            if !matches || *wanted == stored.desired {
                wanted.clone_from(&stored.desired);
                stored.drift = None;
            }
        } else if is_stuck(&row) && *wanted == stored.desired {
            stored.drift.get_or_insert_with(Signed::default);
            let seen = job.map(|job| (name.clone(), (Revision::default(), job.spec.clone())));
            present.observed.extend(seen);
        }
    }
    Ok(())
}
