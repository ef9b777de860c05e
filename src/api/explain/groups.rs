//! Explains which parents a chained schedule waits for, and which hosts a run on every host waits for.

use super::{BLOCKERS_SHOWN, Sight, open, shut};
use crate::chains::{parents_of, visible};
use punctual_base::fault::Fault;
use punctual_base::ids::ScheduleId;
use punctual_model::chain::{ChainRun, Join, ParentState};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::schedule::{Schedule, ScheduleState};
use punctual_validate::convert::batch::blocked;
use punctual_wire as wire;

/// A schedule's newest runs that an explanation looks at.
const JOINS_READ: usize = 50;

fn run_name(run: &ChainRun) -> String {
    match run {
        ChainRun::At(at) => format!("the run for {at}"),
        ChainRun::Manual(id) => format!("the manual run {id}"),
    }
}

/// The gate `parents` while `join` waits.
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
        return open("parents");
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
        ..shut("parents", detail)
    }
}

/// Says how a skipped run can still continue.
fn replay_note(join: &Join) -> Option<String> {
    let cause = join
        .parents
        .iter()
        .find_map(|(parent, state)| match state {
            ParentState::Ended(id, end) if *end != ExecutionState::Succeeded => Some(format!(
                "parent {parent} ended as {}; replay execution {id} to continue the chain",
                end.as_str()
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

impl Sight<'_> {
    /// The gate `parents` of a chained schedule; `None` for other schedules. Adds notes about its parents.
    pub(super) fn parents_gate(
        &mut self,
        row: &Schedule,
    ) -> Result<Option<wire::ExplainedGate>, Fault> {
        let parents = parents_of(&row.spec.rule);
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
        let skipped = joins.iter().find(|join| join.skipped_at.is_some());
        self.notes.extend(skipped.and_then(replay_note));
        let waiting = joins.iter().filter(|join| join.skipped_at.is_none());
        Ok(Some(match waiting.min_by_key(|join| join.created_at) {
            Some(oldest) => awaiting(oldest),
            None => {
                let names: Vec<_> = parents.iter().map(ScheduleId::as_str).collect();
                shut(
                    "parents",
                    format!("it waits for the next run of {}", names.join(" and ")),
                )
            }
        }))
    }

    /// The gate `hosts` of an execution that stands for a run on every host.
    pub(super) fn hosts_gate(&self, run: &Execution) -> Result<wire::ExplainedGate, Fault> {
        let Some(batch) = self.reader.batch(run.tenant, &run.id)? else {
            return Ok(open("hosts"));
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
            ..shut("hosts", detail)
        })
    }
}
