//! The types of rows that stay decoded in memory, and how much memory they use.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::value::Stored;
use punctual_base::ids::ExecutionId;
use punctual_base::rule::When;
use punctual_model::execution::Execution;
use punctual_model::lease::Lease;
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleState, ScheduleStatus};

/// A row that is read or replaced several times for one job.
pub trait Hot: Stored + PartialEq + Debug + Send + Sync {
    /// An estimate of the memory that it points to. `None` if it has a rare part that is not counted here.
    fn heap_bytes(&self) -> Option<usize>;
}

impl Hot for Execution {
    fn heap_bytes(&self) -> Option<usize> {
        let is_plain = self.attempts.is_empty()
            && self.cancel.is_none()
            && self.awaited.is_none()
            && self.links.is_none();
        let texts = texts([
            Some(self.id.as_str()),
            self.occurrence.as_ref().map(|it| it.schedule.as_str()),
            self.replay_of.as_ref().map(ExecutionId::as_str),
            self.unique_key.as_deref(),
            self.traceparent.as_deref(),
            self.delivery_id.as_deref(),
        ]);
        let lists = ids(&self.dependents) + self.progress.len();
        is_plain.then_some(template(&self.template)? + texts + lists)
    }
}

impl Hot for Lease {
    fn heap_bytes(&self) -> Option<usize> {
        let texts = texts([
            Some(self.execution.as_str()),
            Some(self.worker.as_str()),
            self.request_id.as_deref(),
            self.concurrency_key.as_deref(),
        ]);
        Some(texts + self.progress.len())
    }
}

impl Hot for Schedule {
    fn heap_bytes(&self) -> Option<usize> {
        let (spec, rule) = (&self.spec, &self.spec.rule);
        let when = match &rule.when {
            When::Cron(text) | When::Rrule(text) | When::Iso8601(text) => Some(text.as_str()),
            When::At(_) | When::Every { .. } | When::AfterEnd(_) => None,
            _ => return None,
        };
        let is_plain =
            spec.each.is_none() && rule.calendars.is_empty() && rule.exclude_dates.is_empty();
        let texts = texts([Some(self.id.as_str()), when, rule.time_zone.as_deref()]);
        is_plain.then_some(template(&spec.template)? + texts + spec.description.len())
    }
}

impl Hot for ScheduleStatus {
    fn heap_bytes(&self) -> Option<usize> {
        let is_plain = self.state == ScheduleState::Active && self.last_skip.is_none();
        let recent = texts(self.recent.iter().map(|it| Some(it.execution.as_str())));
        let lists = size_of_val(&*self.recent) + size_of_val(&*self.ran);
        let maps = nodes(&self.skipped) + nodes(&self.told) + nodes(&self.days);
        is_plain.then_some(ids(&self.open) + ids(&self.buffered) + recent + lists + maps)
    }
}

fn template(job: &JobTemplate) -> Option<usize> {
    let is_plain =
        job.notify.is_none() && job.prefers.is_none() && job.retry.non_retryable.is_empty();
    let pairs = job.labels.iter().chain(&job.requires);
    let pairs: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
    let texts = texts([Some(job.kind.as_str()), job.concurrency_key.as_deref()]);
    is_plain
        .then_some(job.payload.len() + texts + pairs + nodes(&job.labels) + nodes(&job.requires))
}

fn texts<'a>(all: impl IntoIterator<Item = Option<&'a str>>) -> usize {
    all.into_iter().flatten().map(str::len).sum()
}

fn ids(all: &[ExecutionId]) -> usize {
    size_of_val(all) + texts(all.iter().map(|id| Some(id.as_str())))
}

/// A node of the standard library's map has space for eleven entries, and is about half full.
fn nodes<K, V>(map: &BTreeMap<K, V>) -> usize {
    map.len().div_ceil(6) * 11 * size_of::<(K, V)>()
}
