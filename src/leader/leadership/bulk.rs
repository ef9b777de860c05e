//! Runs bulk operations one step at a time, at a lower priority than all other work.
//!
//! Invariants:
//! 1. At most one step is in progress across all operations, so bulk work uses a limited share of the leader.
//! 2. This module only remembers when each operation may continue. A new leader resumes from the replicated cursor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::inbox::Message;
use crate::leadership::BEAT;
use crate::leadership::term::{Origin, Term};
use crate::operations;
use crate::proposer::{Parcel, Queued};
use punctual_base::ids::OperationId;
use punctual_model::command::Envelope;
use punctual_model::command::operations::StepOperation;
use punctual_model::command::outcome::Outcome;
use punctual_model::operation::Operation;

/// How often the next step is looked for.
const LOOK: Duration = Duration::from_millis(50);
/// Delay before retrying an operation whose next item cannot be processed yet.
const REST: Duration = Duration::from_secs(1);
/// Maximum time that a step yields to other work.
const PATIENCE: Duration = Duration::from_secs(1);
/// Bulk steps yield to other work when at least this many commands are queued.
const CROWD: usize = 64;

/// Decides when each operation takes its next step.
#[derive(Debug)]
pub(super) struct BulkOperations {
    busy: bool,
    look_at: Instant,
    /// The earliest time for each operation's next step.
    ready_at: BTreeMap<OperationId, Instant>,
}

impl BulkOperations {
    pub(super) fn new() -> Self {
        Self {
            busy: false,
            look_at: Instant::now(),
            ready_at: BTreeMap::new(),
        }
    }

    /// When to check for the next step, or `None` while one is in progress.
    pub(super) fn next_look(&self) -> Option<Instant> {
        (!self.busy).then_some(self.look_at)
    }

    /// Reads the next step of the operation that has waited longest.
    pub(super) fn step_operations(&mut self, term: &Term, due_backlog: usize) {
        let now = Instant::now();
        if self.busy || now < self.look_at {
            return;
        }
        let replica = Arc::clone(&term.shared.replica);
        let resident = replica.resident();
        // While a tenant is being deleted, its other operations wait, so that aborting the deletion leaves everything
        // unchanged.
        let deletion = |row: &Operation| resident.tenants.get(&row.tenant)?.deletion;
        let is_running =
            |row: &&Operation| row.goes_on(term.now) && deletion(row).is_none_or(|id| id == row.id);
        let running = resident.operations.values().filter(is_running);
        let running: Vec<&Operation> = running.collect();
        self.look_at = now + if running.is_empty() { BEAT } else { LOOK };
        let ready_at = &mut self.ready_at;
        ready_at.retain(|id, _| running.iter().any(|row| row.id == *id));
        let may_go = running.into_iter().filter(|row| row.room() > 0);
        let first = may_go
            .map(|row| (*ready_at.entry(row.id).or_insert(now), row))
            .min_by_key(|(at, row)| (*at, row.id));
        let is_crowded = term.lanes.len() >= CROWD || due_backlog > 0;
        let patience = if is_crowded { PATIENCE } else { Duration::ZERO };
        let Some((_, row)) = first.filter(|(at, _)| *at + patience <= now) else {
            return;
        };
        let row = row.clone();
        drop(resident);
        self.busy = true;
        let rules = Arc::clone(&term.shared.rules);
        let stamp = term.now;
        term.spawn_job(move || {
            let step = operations::next_step(&replica, &rules, stamp, &row)?;
            Ok(Message::Step(row.id, step))
        });
    }

    /// Queues the step that a background task has prepared.
    pub(super) fn take_step(
        &mut self,
        term: &mut Term,
        operation: OperationId,
        step: Option<StepOperation>,
    ) {
        let Some(step) = step else {
            self.rest(operation, LOOK, Duration::ZERO);
            return;
        };
        let items = step.items.len();
        match Parcel::pack(&Envelope::leader(step.into())) {
            Ok(parcel) => term.lanes.push_api(Queued {
                parcel,
                origin: Origin::Step { operation, items },
                glued: false,
            }),
            Err(why) => {
                // Not expected: the limit on items keeps steps far below the size limit.
                tracing::error!(%operation, "cannot encode a step of the bulk operation: {why}");
                self.rest(operation, REST, Duration::ZERO);
            }
        }
    }

    /// Schedules the next step after one was applied, or was rejected because of a concurrent change.
    pub(super) fn step_answered(
        &mut self,
        term: &Term,
        operation: OperationId,
        items: usize,
        outcome: &Outcome,
    ) {
        let done = match outcome {
            Outcome::Processed { done } => *done,
            _ => 0,
        };
        let rate = {
            let resident = term.shared.replica.resident();
            let row = resident.operations.get(&operation);
            row.map_or(1, |row| row.rate_at(term.now))
        };
        let is_held = (done as usize) < items;
        let wait = if is_held { REST } else { Duration::ZERO };
        self.rest(operation, wait, Duration::from_secs(1) * done / rate);
    }

    /// Delays an operation's next step by at least `least`. `worth` is the time that the last step should take at the
    /// operation's rate limit.
    fn rest(&mut self, operation: OperationId, least: Duration, worth: Duration) {
        self.busy = false;
        let now = Instant::now();
        let ready_at = self.ready_at.entry(operation).or_insert(now);
        let begun = now.checked_sub(worth).unwrap_or(now);
        *ready_at = (now + least).max((*ready_at).max(begun) + worth);
        // A high rate needs more than one step per `POLL_INTERVAL`.
        self.look_at = self.look_at.min(*ready_at);
    }
}
