//! Explains which parent schedules a chained schedule waits for. For a job that runs on every host, explains which
//! hosts have not finished.

use super::{BLOCKERS_SHOWN, Explainer, failing, passing};
use crate::Api;
use crate::access::CallerPermissions;
use crate::chains::{mismatch_warning, times_of, visible};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_model::chain::{ChainRun, Join, ParentState};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::history::LedgerRow;
use punctual_model::schedule::{Schedule, ScheduleState};
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_validate::convert::batch::blocked;
use punctual_wire as wire;

/// Maximum number of a schedule's latest runs that an explanation reads.
const JOINS_READ: usize = 50;
/// Maximum number of a schedule's latest outcomes that are read to count skips.
const OUTCOMES_READ: usize = 100;

fn run_name(run: &ChainRun) -> String {
    match run {
        ChainRun::At(at) => format!("the run for {at}"),
        ChainRun::Manual(id) => format!("the manual run {id}"),
    }
}

/// Describes the parent schedules that one run of a chained schedule still waits for.
fn awaiting(join: &Join) -> wire::ExplainedGate {
    let (mut parents, mut blockers) = (Vec::new(), Vec::new());
    for (parent, state) in join.awaited() {
        parents.push(match state {
            ParentState::Running(id) => {
                blockers.push(id.to_string());
                format!("parent {parent} (execution {id} has not ended)")
            }
            _ => format!("parent {parent} (not started yet)"),
        });
    }
    if parents.is_empty() {
        return passing("parents");
    }
    blockers.truncate(BLOCKERS_SHOWN);
    let detail = format!(
        "{} waits for {}",
        run_name(&join.run),
        parents.join(" and ")
    );
    wire::ExplainedGate {
        since: Some(join.created_at.into()),
        blockers,
        ..failing("parents", detail)
    }
}

/// For a chained run that was skipped because of a parent schedule, tells the user how to continue the chain.
fn replay_note(join: &Join) -> Option<String> {
    let cause = join
        .parents
        .iter()
        .find_map(|(parent, state)| match state {
            ParentState::Ended(id, end) if *end != ExecutionState::Succeeded => Some(format!(
                "parent {parent} ended as {}; replay execution {id}{} to continue the chain",
                end.as_str(),
                if *end == ExecutionState::DeadLettered {
                    ""
                } else {
                    " with --force"
                }
            )),
            ParentState::Blocked => Some(format!(
                "parent {parent} was skipped; explain that schedule to see why"
            )),
            _ => None,
        })?;
    Some(format!(
        "{} was skipped because {cause}",
        run_name(&join.run)
    ))
}

/// Notes on why a chained schedule does not run: its latest skips, and parents whose times never match. Must not be
/// called with the state lock held.
pub(super) fn chain_notes(
    api: &Api,
    rights: &CallerPermissions,
    tenant: &TenantId,
    row: &Schedule,
) -> Result<Vec<String>, Fault> {
    if row.spec.rule.parents().is_none() {
        return Ok(Vec::new());
    }
    let latest = ListReader::of(&api.replica).occurrence_history(
        (row.tenant, &row.id),
        row.incarnation,
        &[],
        None,
        PageLimits::of(OUTCOMES_READ),
    )?;
    let skips = latest.items.iter().map_while(|outcome| match outcome {
        LedgerRow::Skipped { record, .. } => record.parent.as_deref().map(|cause| (record, cause)),
        LedgerRow::Ran { .. } => None,
    });
    let count: u64 = skips.clone().map(|(record, _)| record.count).sum();
    let skipped = skips.take(1).map(|(record, cause)| {
        let (at, parent, reason) = (record.to, &cause.schedule, cause.reason.as_str());
        match count {
            1 => format!("its last scheduled time, {at}, was skipped because of parent {parent} ({reason})"),
            n => format!("its last {n} scheduled times were skipped; the latest, {at}, because of parent {parent} ({reason})"),
        }
    });
    let times = |parent: &ScheduleId| times_of(api, rights, tenant, parent);
    let apart = mismatch_warning(&row.spec.rule, api.leader.now().shown(), times);
    Ok(skipped.chain(apart.map(|warning| warning.detail)).collect())
}

impl Explainer<'_> {
    /// Explains whether a chained schedule is waiting for its parent schedules, and adds notes about them. Returns
    /// `None` if it has no parents.
    pub(super) fn parents_condition(
        &mut self,
        row: &Schedule,
    ) -> Result<Option<wire::ExplainedGate>, Fault> {
        let parents = row.spec.rule.parent_ids();
        if parents.is_empty() {
            return Ok(None);
        }
        for parent in parents {
            let found = visible(&self.reader, self.rights, row.tenant, parent)?;
            let problem = match found.map(|(_, status)| status.state) {
                Some(ScheduleState::Active) => continue,
                Some(ScheduleState::Paused(_)) => "is paused; resume it",
                Some(ScheduleState::Completed { .. }) => "has completed; give it a new rule",
                None => "does not exist or is not accessible; create it",
            };
            self.notes.push(format!(
                "parent {parent} {problem}, or remove it from after_schedules"
            ));
        }
        let joins = self.reader.joins(row.tenant, &row.id, JOINS_READ)?;
        let skipped = joins
            .iter()
            .find(|join| join.skipped_at.is_some() && !join.has_run);
        self.notes.extend(skipped.and_then(replay_note));
        let waiting = joins.iter().filter(|join| join.skipped_at.is_none());
        Ok(Some(match waiting.min_by_key(|join| join.created_at) {
            Some(oldest) => awaiting(oldest),
            None => {
                let names: Vec<_> = parents.iter().map(ScheduleId::as_str).collect();
                failing(
                    "parents",
                    format!("it waits for the next run of {}", names.join(" and ")),
                )
            }
        }))
    }

    /// Explains how many hosts have not finished a job that runs on every host. `run` is the placeholder execution that
    /// stands for all of them.
    pub(super) fn hosts_condition(&self, run: &Execution) -> Result<wire::ExplainedGate, Fault> {
        let Some(batch) = self.reader.batch(run.tenant, &run.id)? else {
            return Ok(passing("hosts"));
        };
        let (left, total) = (batch.counts.unfinished(), batch.counts.total());
        let cause = blocked(&batch)
            .map(|why| format!(" ({why})"))
            .unwrap_or_default();
        let detail = format!(
            "{left} of {total} hosts have not finished{cause}; list them with `punctual batch members {}`",
            run.id
        );
        Ok(wire::ExplainedGate {
            since: Some(batch.created_at.into()),
            ..failing("hosts", detail)
        })
    }
}
