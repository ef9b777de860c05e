//! Explains why a schedule's next occurrence is waiting, and whether it would run or be skipped.

use super::chains_and_hosts::chain_notes;
use super::{BLOCKERS_SHOWN, Explainer, failing, failing_for_pause, failing_until, passing};
use crate::Api;
use crate::access::CallerPermissions;
use crate::reads::schedule_rows;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Refusal;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_problems::{Diagnosis, text};
use punctual_state::grant_conditions::{GrantCondition, GrantSubject};
use punctual_state::{overlap, quotas};
use punctual_validate::problem::Error;
use punctual_wire as wire;

/// Maximum number of a schedule's unfinished executions that an explanation lists.
const OPEN_SHOWN: usize = 10;

impl Explainer<'_> {
    /// Lists the conditions that a schedule's next execution must meet to run. Those listed after its due time are
    /// checked against the current state, which may change before that time.
    fn schedule_conditions(
        &self,
        schedule: &Schedule,
        status: &ScheduleStatus,
        parents: Option<wire::ExplainedGate>,
    ) -> Vec<wire::ExplainedGate> {
        let paused = match &status.state {
            ScheduleState::Paused(pause) => {
                failing_for_pause("schedule_pause", "the schedule", pause, true)
            }
            _ => passing("schedule_pause"),
        };
        let completed = match &status.state {
            ScheduleState::Completed { at } => {
                let at = at.shown();
                let detail = format!("the schedule completed at {at} and will never fire again");
                failing("completed", detail)
            }
            _ => passing("completed"),
        };
        let mut conditions = vec![paused, completed];
        let subject = GrantSubject {
            tenant: Some(schedule.tenant),
            ..GrantSubject::default()
        };
        // Occurrences that become due during these pauses are skipped, not delayed.
        let pauses = [GrantCondition::ClusterPause, GrantCondition::TenantPause];
        conditions.extend(self.check_conditions(&pauses, subject));
        conditions.push(parents.unwrap_or_else(|| due_condition(status, self.now.shown())));
        conditions.push(overlap_condition(schedule, status));
        let queue = Some(schedule.queue);
        let quota_check = quotas::check_new_execution(&self.reader, schedule.tenant, queue, None);
        conditions.push(match quota_check {
            Ok(()) => passing("quota"),
            Err(refusal) => quota_condition(&refusal),
        });
        conditions
    }
}

fn due_condition(status: &ScheduleStatus, now: Timestamp) -> wire::ExplainedGate {
    match status.next {
        Some(next) if next.due_at > now => {
            let detail = format!("its next occurrence is due at {}", next.due_at);
            failing_until("due", detail, next.due_at.logged())
        }
        None if status.state == ScheduleState::Active => {
            let open = status.open.iter().take(BLOCKERS_SHOWN);
            let blockers: Vec<String> = open.map(ToString::to_string).collect();
            let detail = format!(
                "its next run will be scheduled when {} has finished",
                blockers.join(", ")
            );
            wire::ExplainedGate {
                blockers,
                ..failing("due", detail)
            }
        }
        _ => passing("due"),
    }
}

fn overlap_condition(schedule: &Schedule, status: &ScheduleStatus) -> wire::ExplainedGate {
    match overlap::must_buffer(schedule.spec.overlap, status) {
        Ok(false) => passing("overlap"),
        Ok(true) => {
            let ahead: Vec<String> = overlap::running(status)
                .take(BLOCKERS_SHOWN)
                .map(ToString::to_string)
                .collect();
            let detail = format!(
                "its next execution would wait for the end of {}",
                ahead.join(", ")
            );
            wire::ExplainedGate {
                blockers: ahead,
                ..failing("overlap", detail)
            }
        }
        Err(blocker) => wire::ExplainedGate {
            blockers: vec![blocker.to_string()],
            ..failing(
                "overlap",
                format!("its next occurrence would be skipped, because {blocker} is still open"),
            )
        },
    }
}

fn quota_condition(refusal: &Refusal) -> wire::ExplainedGate {
    match refusal {
        Refusal::QuotaExceeded {
            quota,
            limit,
            current,
        } => {
            let name = quota.as_str();
            let detail = format!(
                "its next occurrence would be skipped: the limit {name} is reached, with {current} of {limit} in use"
            );
            wire::ExplainedGate {
                limit: Some(*limit),
                used: Some(*current),
                ..failing("quota", detail)
            }
        }
        _ => {
            let detail = "its next occurrence would be skipped: its tenant is not in the queue's allowed_tenants";
            failing("quota", detail.to_owned())
        }
    }
}

/// Describes the most recently skipped scheduled times, if nothing has run since.
fn last_skip(status: &ScheduleStatus) -> Option<String> {
    let record = &status.last_skip.as_ref()?.record;
    let reason = record.reason_name();
    let (from, to) = (record.from, record.to);
    let blocker = record.blocker.as_ref();
    let blocker = blocker
        .map(|id| format!(", behind {id}"))
        .unwrap_or_default();
    Some(match record.count {
        1 => format!("its last scheduled time, {from}, did not run ({reason}{blocker})"),
        n => {
            format!("its last {n} scheduled times, {from} to {to}, did not run ({reason}{blocker})")
        }
    })
}

/// Explains why a schedule does or does not fire, and what its unfinished executions wait for.
pub fn explain_schedule(
    api: &Api,
    rights: &CallerPermissions,
    tenant: &TenantId,
    id: &ScheduleId,
) -> Result<wire::Explanation, Error> {
    let (row, _) = schedule_rows(&api.replica.read(), tenant, id)?;
    let chain_notes = chain_notes(api, rights, tenant, &row)?;
    let mut sight = Explainer::of(api, rights);
    let (schedule, status) = schedule_rows(&sight.reader, tenant, id)?;
    let (state, since) = match &status.state {
        ScheduleState::Active => ("active", None),
        ScheduleState::Paused(pause) => ("paused", Some(pause.since)),
        ScheduleState::Completed { at } => ("completed", Some(*at)),
    };
    let parents = sight.parents_condition(&schedule)?;
    let conditions = sight.schedule_conditions(&schedule, &status, parents);
    let mut waiting = Vec::new();
    for id in status.open.iter().take(OPEN_SHOWN) {
        if let Some(found) = sight.reader.execution(schedule.tenant, id)? {
            waiting.push(sight.waiting(tenant, &found)?);
        }
    }
    let diagnosis = Diagnosis {
        workers: Some(&sight.workers),
        reader: &sight.reader,
        now: sight.now,
    };
    let problem = diagnosis.schedule(&schedule, &status)?;
    let problem =
        problem.map(|it| it.with_memory_shortage(api.lease_shortage(schedule.tenant).is_some()));
    sight.notes.extend(last_skip(&status));
    sight.notes.extend(chain_notes);
    let open = status.open.len();
    let cut = (open > OPEN_SHOWN)
        .then(|| format!("only {OPEN_SHOWN} of its {open} unfinished executions are listed"));
    sight.notes.extend(cut);
    let otherwise = "its next occurrence is firing now";
    let mut explanation = sight.finish(state, since, conditions, otherwise);
    explanation.waiting = waiting;
    // A problem does not block the next occurrence, so it is never what the schedule waits for.
    let problem =
        problem.map(|it| failing("latest_run", text::sentence("it", &it.description, false)));
    explanation.gates.extend(problem);
    Ok(explanation)
}
