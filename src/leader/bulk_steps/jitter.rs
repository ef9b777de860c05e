//! Evaluates rules for a bulk operation that sets jitter.

use std::iter::successors;
use std::sync::Arc;

use crate::rule_compiler::RuleCompiler;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_model::operation::OperationSpec;
use punctual_model::schedule::{Planned, Schedule, ScheduleState, ScheduleStatus};
use punctual_state::replica::Replica;

/// Number of occurrences planned for each schedule. The second is for a schedule that fires while its step is replicated.
const PLANNED: usize = 2;

/// Compiles a schedule's rule. It bypasses the rule cache, from which a scan would evict the rules that are firing.
#[must_use]
pub fn compile(
    replica: &Replica,
    compiler: &RuleCompiler,
    row: &Schedule,
    status: &ScheduleStatus,
) -> Option<CompiledRule> {
    let memory = replica.memory();
    let tenant = memory.tenants.get(&row.tenant)?.id.clone();
    let calendars = Arc::clone(&memory.calendar_data);
    drop(memory);
    compiler.stored(&calendars, &tenant, row, status.basis).ok()
}

/// The schedule's next occurrences, with their due times under `rule`.
pub(super) fn plan(rule: &CompiledRule, status: &ScheduleStatus) -> Vec<Planned> {
    let first = status.next.map(|next| next.nominal_at);
    let times = successors(first, |at| rule.next(*at).map(|fire| fire.nominal));
    let planned = |nominal_at| Planned {
        nominal_at,
        due_at: rule.due_at(nominal_at),
    };
    times.take(PLANNED).map(planned).collect()
}

/// Whether the operation can change the schedule, and the schedule has a run that is due in the filter's period.
/// That period may pass while the operation runs, so past times count too.
pub(super) fn matches(
    spec: &OperationSpec,
    row: &Schedule,
    status: &ScheduleStatus,
    compile: impl FnOnce() -> Option<CompiledRule>,
) -> bool {
    let Some(set) = spec.changes.as_ref().filter(|set| set.jitter.is_some()) else {
        return true;
    };
    let accepts_jitter = row.spec.rule.accepts_jitter();
    let Some((from, to)) = spec.selection.due_from.zip(spec.selection.due_to) else {
        let sets_more = set.queue.is_some()
            || set.priority.is_some()
            || set.retry.is_some()
            || set.timeouts.is_some();
        return accepts_jitter || sets_more;
    };
    let is_paused = matches!(&status.state, ScheduleState::Paused(pause) if pause.until.is_none_or(|end| end >= to));
    if is_paused || !accepts_jitter {
        return false;
    }
    let period = from.shifted(-status.offset)..to.shifted(-status.offset);
    // The stored next run decides for most schedules, which saves compiling their rules.
    match status.next.map(|next| next.due_at) {
        Some(due) if period.contains(&due) => true,
        Some(due)
            if due >= period.end && status.cursor.plus(row.spec.rule.jitter) < period.start =>
        {
            false
        }
        _ => compile()
            .and_then(|rule| first_due(&rule, period.start))
            .is_some_and(|due| due < period.end),
    }
}

/// The rule's first due time at or after `from`.
fn first_due(rule: &CompiledRule, from: Timestamp) -> Option<Timestamp> {
    // Jitter ends before the next scheduled time, so only one earlier occurrence can be delayed past `from`.
    let around = [rule.prev(from), rule.next(from.minus(Millis(1)))];
    around
        .into_iter()
        .flatten()
        .map(|fire| rule.due_at(fire.nominal))
        .find(|due| *due >= from)
}
