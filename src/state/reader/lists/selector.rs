//! Matches executions and schedules against a filter. Lists and bulk operations share this code, so a filter means the
//! same in both.

use std::collections::{BTreeMap, BTreeSet};

use crate::memory::MemoryState;
use crate::reader::StoredExecution;
use punctual_base::ids::QueueNo;
use punctual_model::operation::Selection;
use punctual_model::schedule::Schedule;

/// A filter for executions and schedules, with its queue name resolved to numbers.
#[derive(Clone, Debug)]
pub struct JobSelector {
    selection: Selection,
    /// Numbers of the queues with the filter's queue name, including deleted queues.
    queues: Option<BTreeSet<QueueNo>>,
    /// Numbers of the queues that the caller may access, or `None` for all queues.
    reached: Option<BTreeSet<QueueNo>>,
}

impl JobSelector {
    /// Prepares `selection` for matching, restricted to the accessible queues in `reached`.
    #[must_use]
    pub fn new(
        memory: &MemoryState,
        selection: Selection,
        reached: Option<BTreeSet<QueueNo>>,
    ) -> Self {
        let name = selection.queue.as_deref();
        Self {
            queues: name.map(|name| memory.queues_named(name)),
            selection,
            reached,
        }
    }

    /// Whether the filter can match finished executions (if `is_final`) or open ones (otherwise).
    #[must_use]
    pub fn can_match(&self, is_final: bool) -> bool {
        let Selection { states, group, .. } = &self.selection;
        (is_final || group.is_none())
            && (states.is_empty() || states.iter().any(|s| s.is_final() == is_final))
    }

    /// Whether an execution matches the filter.
    #[must_use]
    pub fn matches(&self, found: &StoredExecution) -> bool {
        let wanted = &self.selection;
        let row = found.execution();
        let group = match found {
            StoredExecution::Final(done) => done.error_group,
            StoredExecution::Open(..) => None,
        };
        let schedule = row.occurrence.as_ref().map(|o| &o.schedule);
        (wanted.group.is_none() || wanted.group == group)
            && (wanted.states.is_empty() || wanted.states.contains(&found.state()))
            && (wanted.schedule.is_none() || wanted.schedule.as_ref() == schedule)
            && (wanted.operation.is_none() || wanted.operation == row.operation)
            && wanted.due_from.is_none_or(|from| row.due_at >= from)
            && wanted.due_to.is_none_or(|to| row.due_at < to)
            && self.matches_job(row.queue, row.template.kind.as_str(), &row.template.labels)
    }

    /// Whether a schedule matches the filter.
    #[must_use]
    pub fn matches_schedule(&self, row: &Schedule) -> bool {
        let template = &row.spec.template;
        let name = self.selection.schedule.as_ref();
        name.is_none_or(|name| *name == row.id)
            && (self.selection.schedule_group.is_none()
                || self.selection.schedule_group == row.spec.group)
            && self
                .selection
                .jitter_below
                .is_none_or(|limit| row.spec.rule.jitter < limit)
            && self.matches_job(row.queue, template.kind.as_str(), &template.labels)
    }

    fn matches_job(&self, queue: QueueNo, kind: &str, labels: &BTreeMap<String, String>) -> bool {
        let wanted = &self.selection;
        self.queues.as_ref().is_none_or(|q| q.contains(&queue))
            && self.reached.as_ref().is_none_or(|q| q.contains(&queue))
            && wanted.kind.as_deref().is_none_or(|k| k == kind)
            && wanted.label.as_ref().is_none_or(|l| has_label(labels, l))
    }
}

/// Whether `labels` contains `name`, with the given value if there is one.
#[must_use]
pub fn has_label(
    labels: &BTreeMap<String, String>,
    (name, value): &(String, Option<String>),
) -> bool {
    let found = labels.get(name);
    found.is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
}
