//! Decides which schedules get the warning `short_history`, which says that a run is deleted from
//! the history long before the next run.

use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_model::control::{ResourceKind, ResourceName};
use punctual_model::retention::RetentionClass;
use punctual_state::history::KEEP_SUCCEEDED;
use punctual_state::memory::MemoryState;
use punctual_wire::Warning;

use crate::convert::schedule_warnings::Definition;
use crate::declared::Owner;

/// Runs that are at least this far apart count as monthly. It is less than a month, because
/// holidays can move a run.
const MONTHLY: Millis = Millis::days(22);

/// A function that returns how long the named queue or tenant keeps successful runs, or `None` if it has no such
/// setting.
pub type RetentionOf<'a> = &'a dyn Fn(&ResourceName) -> Option<Millis>;

/// Looks up how long the stored queue or tenant `name` keeps successful runs. See [`RetentionOf`].
#[must_use]
pub fn stored_retention(memory: &MemoryState, name: &ResourceName) -> Option<Millis> {
    let id = name.name.as_str();
    let retention = match name.kind {
        ResourceKind::Queue => {
            memory
                .queues
                .get(memory.queue_numbers.get(id)?)?
                .spec
                .retention
        }
        _ => {
            memory
                .tenants
                .get(memory.tenant_numbers.get(id)?)?
                .spec
                .retention?
        }
    };
    retention.succeeded
}

/// Whether the schedule would get the warning `short_history` if it ran [monthly or less often](is_rare). Schedules
/// that application code declares never get it, because client libraries write every warning to the application's log.
pub(super) fn may_surprise(schedule: Definition<'_>, retention_of: RetentionOf<'_>) -> bool {
    let spec = schedule.spec;
    let owner = Owner::of(&spec.template.labels, &spec.template.requires);
    let is_task = spec.key.is_some() || matches!(owner, Some(Owner::App(_) | Owner::Beat));
    if is_task || spec.long_history.is_some() || spec.has_long_history() {
        return false;
    }
    retention_of(&ResourceName::new(ResourceKind::Queue, schedule.queue))
        .or_else(|| retention_of(&ResourceName::new(ResourceKind::Tenant, schedule.tenant)))
        .is_none_or(|span| RetentionClass::for_span(span).span() == KEEP_SUCCEEDED)
}

/// Whether a rule fires monthly or less often.
pub(super) fn is_rare(rule: &CompiledRule, now: Timestamp) -> bool {
    let next = |at: &Timestamp| Some(rule.next(*at)?.nominal);
    let later = |at: &Timestamp| next(at).filter(|it| it.since(*at) >= MONTHLY);
    std::iter::successors(next(&now), later).nth(2).is_some()
}

pub(super) fn warning() -> Warning {
    Warning {
        code: "short_history".to_owned(),
        detail: "by default, a successful run and its log are deleted after 3 days, long before the next run; set \
            long_history (--long-history) to keep them, or set it to false to hide this warning"
            .to_owned(),
    }
}
