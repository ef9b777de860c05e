//! Runs bulk operations one step at a time, at a lower priority than all other work.
//!
//! Invariants:
//! 1. At most one step is in progress across all operations, so bulk work uses a limited share of the leader.
//! 2. This module only remembers when each operation may continue. A new leader resumes from the operation's replicated
//!    scan position.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::bulk_steps;
use crate::command_queues::{EncodedCommand, QueuedCommand};
use crate::inbox::Message;
use crate::leadership::CHECK_INTERVAL;
use crate::leadership::term::{CommandOrigin, TermContext};
use punctual_base::ids::OperationId;
use punctual_base::time::Millis;
use punctual_model::command::Envelope;
use punctual_model::command::operations::StepOperation;
use punctual_model::command::outcome::Outcome;
use punctual_model::operation::Operation;
use punctual_state::restore_hold::is_unfinished_operation;

/// How often to check whether a bulk operation can take its next step.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before retrying an operation whose next item cannot be processed yet.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum time that a step yields to other work.
const YIELD_MAX: Duration = Duration::from_secs(1);
/// Bulk steps yield to other work when at least this many commands are queued.
const BUSY_THRESHOLD: usize = 64;

/// Decides when each operation takes its next step.
#[derive(Debug)]
pub(super) struct BulkOperations {
    busy: bool,
    check_at: Instant,
    /// The earliest time for each operation's next step.
    ready_at: BTreeMap<OperationId, Instant>,
}

impl BulkOperations {
    pub(super) fn new() -> Self {
        Self {
            busy: false,
            check_at: Instant::now(),
            ready_at: BTreeMap::new(),
        }
    }

    /// When to check for the next step, or `None` while one is in progress.
    pub(super) fn next_check(&self) -> Option<Instant> {
        (!self.busy).then_some(self.check_at)
    }

    /// Starts preparing the next step of the bulk operation that has waited longest.
    pub(super) fn step_operations(&mut self, term: &TermContext, due_backlog: usize) {
        let now = Instant::now();
        if self.busy || now < self.check_at {
            return;
        }
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        // While a tenant is being deleted, its other operations wait, so that aborting the deletion leaves everything
        // unchanged.
        let deletion = |row: &Operation| memory.tenants.get(&row.tenant)?.deletion;
        // While a restored cluster is on hold (starts no jobs), suspend the bulk operations that came from the backup.
        // Operations created since the restore still run, so that an admin can clean up before ending the hold.
        let held = memory
            .cluster
            .restore
            .as_ref()
            .filter(|it| it.hold.is_some());
        let is_held =
            |row: &Operation| held.is_some_and(|it| is_unfinished_operation(row, it.log_index));
        let is_running = |row: &&Operation| {
            row.is_active_at(term.now)
                && deletion(row).is_none_or(|id| id == row.id)
                && !is_held(row)
        };
        let running = memory.operations.values().filter(is_running);
        let running: Vec<&Operation> = running.collect();
        self.check_at = now
            + if running.is_empty() {
                CHECK_INTERVAL
            } else {
                POLL_INTERVAL
            };
        let ready_at = &mut self.ready_at;
        ready_at.retain(|id, _| running.iter().any(|row| row.id == *id));
        let may_go = running
            .into_iter()
            .filter(|row| row.remaining_capacity() > 0);
        let first = may_go
            .map(|row| (*ready_at.entry(row.id).or_insert(now), row))
            .min_by_key(|(at, row)| (*at, row.id));
        let is_crowded = term.commands.len() >= BUSY_THRESHOLD
            || due_backlog > 0
            || term.large_write_delay() > Millis(0);
        let patience = if is_crowded {
            YIELD_MAX
        } else {
            Duration::ZERO
        };
        let Some((_, row)) = first.filter(|(at, _)| *at + patience <= now) else {
            return;
        };
        let row = row.clone();
        drop(memory);
        self.busy = true;
        let shared = Arc::clone(&term.shared);
        let timestamp = term.now;
        term.spawn_job(move || {
            let lookups = (&*shared.rules, shared.problems.get().copied());
            let step = bulk_steps::next_step(&replica, lookups, timestamp, &row, &shared.budget)?;
            Ok(Message::Step(row.id, step))
        });
    }

    /// Queues the step that a background task has prepared.
    pub(super) fn take_step(
        &mut self,
        term: &mut TermContext,
        operation: OperationId,
        step: Option<StepOperation>,
    ) {
        let Some(step) = step else {
            self.delay(operation, POLL_INTERVAL, Duration::ZERO);
            return;
        };
        let items = step.items.len();
        match EncodedCommand::encode(&Envelope::leader(step.into())) {
            Ok(encoded) => term.commands.push_api(QueuedCommand {
                command: encoded,
                origin: CommandOrigin::Step { operation, items },
                glued: false,
            }),
            Err(why) => {
                // Not expected: the limit on items keeps steps far below the size limit.
                tracing::error!(%operation, "cannot encode a step of the bulk operation: {why}");
                self.delay(operation, RETRY_DELAY, Duration::ZERO);
            }
        }
    }

    /// Schedules the next step after one was applied, or was rejected because of a concurrent change.
    pub(super) fn on_step_outcome(
        &mut self,
        term: &TermContext,
        operation: OperationId,
        items: usize,
        outcome: &Outcome,
    ) {
        let done = match outcome {
            Outcome::Processed { done } => *done,
            _ => 0,
        };
        let rate = {
            let memory = term.shared.replica.memory();
            let row = memory.operations.get(&operation);
            row.map_or(1, |row| row.rate_at(term.now))
        };
        let is_held = (done as usize) < items;
        let wait = if is_held { RETRY_DELAY } else { Duration::ZERO };
        self.delay(operation, wait, Duration::from_secs(1) * done / rate);
    }

    /// Delays an operation's next step by at least `least`. `worth` is the time that the last step should take at the
    /// operation's rate limit.
    fn delay(&mut self, operation: OperationId, least: Duration, worth: Duration) {
        self.busy = false;
        let now = Instant::now();
        let ready_at = self.ready_at.entry(operation).or_insert(now);
        let begun = now.checked_sub(worth).unwrap_or(now);
        *ready_at = (now + least).max((*ready_at).max(begun) + worth);
        // A high rate needs more than one step per `POLL_INTERVAL`.
        self.check_at = self.check_at.min(*ready_at);
    }
}
