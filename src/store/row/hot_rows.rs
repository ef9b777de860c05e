//! Defines which row types stay decoded in memory, and estimates their memory use.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::value::StoredRow;
use punctual_base::ids::ExecutionId;
use punctual_base::rule::{RuleSpec, When};
use punctual_model::execution::{Execution, OccurrenceRef};
use punctual_model::lease::Lease;
use punctual_model::policy::RetryPolicy;
use punctual_model::schedule::{
    JobTemplate, RecentOutcome, Schedule, ScheduleSpec, ScheduleState, ScheduleStatus,
};

/// A row type that is read or replaced several times for each job, and so is worth keeping decoded in memory.
pub trait HotRow: StoredRow + PartialEq + Debug + Send + Sync {
    /// Estimates the row's heap memory in bytes. Returns `None` if the row uses a rare field that is not counted here.
    fn heap_bytes(&self) -> Option<usize>;
}

// The structs are destructured without `..`, so that a new field causes a compile error here. `_` marks a field that
// owns no heap memory.

impl HotRow for Execution {
    fn heap_bytes(&self) -> Option<usize> {
        #[rustfmt::skip]
        let Self {
            id, occurrence, template: job, unique_key, traceparent, progress, cancel, replay_of, attempts, awaited, dependents,
            delivery_id, links, sequence, is_watched: _, is_suspect: _,
            tenant: _, chosen_id: _, cause: _, queue: _, payload: _, fingerprint: _, created_at: _, due_at: _, state: _,
            state_since: _, next_attempt_at: _, due_key: _, line_at: _, parked: _, attempts_started: _, lease_losses: _,
            lease_losses_in_row: _, releases: _, started_at: _, revision: _, buffered: _, operation: _, spared: _, due_offset: _,
        } = self;
        let is_plain =
            attempts.is_empty() && cancel.is_none() && awaited.is_none() && links.is_none();
        let texts = texts([
            Some(id.as_str()),
            occurrence.as_ref().map(schedule_name),
            replay_of.as_ref().map(ExecutionId::as_str),
            unique_key.as_deref(),
            traceparent.as_deref(),
            delivery_id.as_deref(),
        ]);
        let lists = ids(dependents) + progress.len();
        let place = sequence
            .as_deref()
            .map_or(0, |place| size_of_val(place) + place.key.len());
        is_plain.then_some(template(job)? + texts + lists + place)
    }
}

impl HotRow for Lease {
    fn heap_bytes(&self) -> Option<usize> {
        #[rustfmt::skip]
        let Self {
            execution, worker, request_id, concurrency_key, progress,
            tenant: _, queue: _, attempt: _, fencing_token: _, granted_at: _, duration: _, deadline_at: _, attempt_deadline_at: _,
            total_deadline_at: _, confirm_by_at: _, cancel_requested: _, key_slots: _, log: _, overdue_at: _, suspicion: _,
        } = self;
        let texts = texts([
            Some(execution.as_str()),
            Some(worker.as_str()),
            request_id.as_deref(),
            concurrency_key.as_deref(),
        ]);
        Some(texts + progress.len())
    }
}

impl HotRow for Schedule {
    fn heap_bytes(&self) -> Option<usize> {
        #[rustfmt::skip]
        let Self {
            id, spec,
            tenant: _, incarnation: _, generation: _, revision: _, queue: _, created_at: _, updated_at: _,
        } = self;
        #[rustfmt::skip]
        let ScheduleSpec {
            description, template: job, rule, each, group, key,
            misfire: _, overlap: _, past: _, keep_for: _, pause_after_failures: _, has_command_field: _, long_history: _,
        } = spec;
        #[rustfmt::skip]
        let RuleSpec {
            when, time_zone, calendars, exclude_dates,
            dialect: _, day_match: _, dst_gap: _, dst_overlap: _, start_at: _, end_at: _, max_occurrences: _, jitter: _, roll: _,
        } = rule;
        let when = match when {
            When::Cron(text) | When::Rrule(text) | When::Iso8601(text) => Some(text.as_str()),
            When::At(_) | When::Every { .. } | When::AfterEnd(_) => None,
            _ => return None,
        };
        let is_plain = each.is_none() && calendars.is_empty() && exclude_dates.is_empty();
        let texts = texts([
            Some(id.as_str()),
            when,
            time_zone.as_deref(),
            group.as_ref().map(punctual_base::ids::Kind::as_str),
            key.as_deref(),
        ]);
        is_plain.then_some(template(job)? + texts + description.len())
    }
}

impl HotRow for ScheduleStatus {
    fn heap_bytes(&self) -> Option<usize> {
        #[rustfmt::skip]
        let Self {
            state, open, recent, skipped, last_skip, buffered, told, days, ran,
            cursor: _, next: _, due_key: _, created_count: _, failures_in_row: _, succeeded: _, dead_lettered: _, cancelled: _,
            expired: _, catching_up: _, alarm: _, succeeded_at: _, offset: _, basis: _, parent_skips: _,
            decided_until: _, usual_minutes: _, evidence, muted_until: _, hours: _, paused_in_bulk: _,
        } = self;
        let is_plain = *state == ScheduleState::Active && last_skip.is_none() && evidence.is_none();
        let names = texts(recent.iter().map(|it| Some(execution_name(it))));
        let lists = size_of_val(&**recent) + size_of_val(&**ran);
        let maps = nodes(skipped) + nodes(told) + days.heap_bytes();
        is_plain.then_some(ids(open) + ids(buffered) + names + lists + maps)
    }
}

fn template(job: &JobTemplate) -> Option<usize> {
    #[rustfmt::skip]
    let JobTemplate {
        kind, payload, concurrency_key, labels, requires, retry, notify, prefers,
        priority: _, timeouts: _, key_slots: _,
    } = job;
    #[rustfmt::skip]
    let RetryPolicy {
        non_retryable,
        max_attempts: _, initial_backoff: _, multiplier_milli: _, max_backoff: _, jitter_milli: _, max_elapsed: _,
        max_lease_losses: _,
    } = retry;
    let is_plain = notify.is_none() && prefers.is_none() && non_retryable.is_empty();
    let pairs = labels.iter().chain(requires);
    let pairs: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
    let texts = texts([Some(kind.as_str()), concurrency_key.as_deref()]);
    is_plain.then_some(payload.len() + texts + pairs + nodes(labels) + nodes(requires))
}

fn schedule_name(occurrence: &OccurrenceRef) -> &str {
    let OccurrenceRef {
        schedule,
        incarnation: _,
        generation: _,
        nominal_at: _,
        long_history: _,
    } = occurrence;
    schedule.as_str()
}

fn execution_name(outcome: &RecentOutcome) -> &str {
    let RecentOutcome {
        execution,
        nominal_at: _,
        state: _,
        finished_at: _,
    } = outcome;
    execution.as_str()
}

fn texts<'a>(all: impl IntoIterator<Item = Option<&'a str>>) -> usize {
    all.into_iter().flatten().map(str::len).sum()
}

fn ids(all: &[ExecutionId]) -> usize {
    size_of_val(all) + texts(all.iter().map(|id| Some(id.as_str())))
}

/// Estimates the memory of a `BTreeMap`'s nodes. Each node has space for eleven entries, and is about half full.
fn nodes<K, V>(map: &BTreeMap<K, V>) -> usize {
    map.len().div_ceil(6) * 11 * size_of::<(K, V)>()
}
