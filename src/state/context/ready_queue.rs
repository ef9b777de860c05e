//! Moves executions into and out of ready queues, where they wait for a worker, and parked lists, where they wait for a
//! free slot of their concurrency key.

use super::{Context, QueueCounterKind, adjust_count};
use crate::batches::host_deadlines;
use crate::grant_conditions::{GrantCondition, GrantSubject};
use punctual_base::fault::Fault;
use punctual_base::ids::QueueNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Effect, LineValue, ReadyItem};
use punctual_model::due::DueKind;
use punctual_model::execution::{Execution, ExecutionState, StoredPayload};
use punctual_model::suspicion::Suspicion;
use punctual_store::{Family, InlineKey, keys};

impl Context<'_> {
    /// Makes an execution ready: adds it to its ready queue, or to its concurrency key's waiting list if the key has no
    /// free slot. Also updates the counts and sets the timer for its deadline, if any. The caller must have removed its
    /// previous timer, and writes the row.
    ///
    /// # Errors
    /// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
    pub fn make_ready(
        &mut self,
        execution: &mut Execution,
        line_at: Timestamp,
    ) -> Result<(), Fault> {
        if execution.is_host_run() {
            // This execution only represents a run on every host, and is never leased. Each host gets its own
            // execution.
            return crate::batches::host_runs::begin(self, execution);
        }
        execution.state = ExecutionState::Ready;
        execution.state_since = self.now;
        execution.next_attempt_at = None;
        execution.line_at = Some(line_at);
        execution.parked = self.key_is_full(execution) && self.may_park(execution);
        execution.due_key = host_deadlines::next_check_at(self, execution)?.map(|deadline| {
            let id = execution.id.as_str();
            self.arm(execution.tenant, DueKind::StartDeadline, id, deadline)
        });
        if execution.parked {
            self.park(execution)
        } else {
            self.enqueue(execution)
        }
    }

    /// Whether the concurrency key of `execution` has no free slot.
    #[must_use]
    pub fn key_is_full(&self, execution: &Execution) -> bool {
        let subject = GrantSubject::of(execution);
        let hold = GrantCondition::KeyLimit.check(self.state, self.now, subject, 0);
        hold.is_some()
    }

    /// Whether the execution may move to its concurrency key's waiting list. That list is in strict priority order. So
    /// in a queue where waiting raises priority (ageing), blocked jobs stay in the ready queue and the leader skips
    /// them.
    #[must_use]
    pub fn may_park(&self, execution: &Execution) -> bool {
        self.state
            .queues
            .get(&execution.queue)
            .is_none_or(|row| row.spec.ageing.is_none())
    }

    fn enqueue(&mut self, execution: &Execution) -> Result<(), Fault> {
        let line_at = execution.line_at.unwrap_or(self.now);
        let item = ready_item(execution, line_at);
        self.insert(Family::Queues, ready_key(execution, line_at), &item.hint)?;
        self.count(
            execution.queue,
            execution.tenant,
            QueueCounterKind::Ready,
            1,
        )?;
        self.effects.push(Effect::OfferReady(Box::new(item)));
        Ok(())
    }

    fn park(&mut self, execution: &Execution) -> Result<(), Fault> {
        let name = execution
            .template
            .concurrency_key
            .clone()
            .unwrap_or_default();
        let line_at = execution.line_at.unwrap_or(self.now);
        self.txn.put(
            Family::Queues,
            parked_key(execution, &name, line_at),
            Vec::new(),
        );
        self.key_mut(execution.tenant, &name).parked += 1;
        self.count(
            execution.queue,
            execution.tenant,
            QueueCounterKind::Parked,
            1,
        )
    }

    /// Removes a ready execution from its ready queue or its concurrency key's waiting list, and from the counts.
    /// Notifies the leader unless `granted` is set. The caller removes the start deadline's timer.
    ///
    /// # Errors
    /// [`Fault::Invariant`] if a count would fall below zero.
    pub fn dequeue(&mut self, execution: &Execution, granted: bool) -> Result<(), Fault> {
        let line_at = execution.line_at.unwrap_or(self.now);
        if execution.parked {
            let name = execution
                .template
                .concurrency_key
                .clone()
                .unwrap_or_default();
            self.delete(Family::Queues, parked_key(execution, &name, line_at));
            adjust_count(&mut self.key_mut(execution.tenant, &name).parked, -1)?;
            return self.count(
                execution.queue,
                execution.tenant,
                QueueCounterKind::Parked,
                -1,
            );
        }
        self.delete(Family::Queues, ready_key(execution, line_at));
        if !granted {
            self.effects.push(Effect::WithdrawReady {
                queue: execution.queue,
                tenant: execution.tenant,
                priority: execution.template.priority,
                line_at,
                execution: execution.id.clone(),
            });
        }
        self.count(
            execution.queue,
            execution.tenant,
            QueueCounterKind::Ready,
            -1,
        )
    }

    /// Moves an unleased execution to another queue, keeping its priority and waiting time. The caller writes the row.
    ///
    /// # Errors
    /// As [`Self::dequeue`].
    pub fn change_queue(&mut self, execution: &mut Execution, queue: QueueNo) -> Result<(), Fault> {
        let counted = match execution.state {
            ExecutionState::Ready => {
                self.dequeue(execution, false)?;
                execution.queue = queue;
                return match execution.parked {
                    true => self.park(execution),
                    false => self.enqueue(execution),
                };
            }
            ExecutionState::BackingOff => QueueCounterKind::BackingOff,
            _ => QueueCounterKind::Waiting,
        };
        self.count(execution.queue, execution.tenant, counted, -1)?;
        execution.queue = queue;
        self.count(queue, execution.tenant, counted, 1)
    }

    /// Moves an execution from the ready queue to its concurrency key's waiting list, because the key no longer has a
    /// free slot.
    ///
    /// # Errors
    /// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
    pub fn park_ready(&mut self, execution: &mut Execution) -> Result<(), Fault> {
        self.dequeue(execution, true)?;
        execution.parked = true;
        self.park(execution)
    }

    /// Moves an execution from its concurrency key's waiting list to its ready queue. The caller writes the row.
    ///
    /// # Errors
    /// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
    pub fn promote(&mut self, execution: &mut Execution) -> Result<(), Fault> {
        self.dequeue(execution, true)?;
        execution.parked = false;
        self.enqueue(execution)
    }
}

/// Builds the leader's summary of an execution that has been in its ready queue since `line_at`.
#[must_use]
pub fn ready_item(execution: &Execution, line_at: Timestamp) -> ReadyItem {
    ReadyItem {
        queue: execution.queue,
        tenant: execution.tenant,
        priority: execution.template.priority,
        line_at,
        execution: execution.id.clone(),
        hint: LineValue {
            kind: execution.template.kind.clone(),
            payload_len: payload_len(execution),
            concurrency_key: execution.template.concurrency_key.clone(),
            requires: execution.template.requires.clone(),
            prefers: execution.template.prefers.clone(),
            suspicion: Suspicion::of(execution),
        },
    }
}

/// Size of an execution's payload in bytes.
#[must_use]
pub fn payload_len(execution: &Execution) -> u32 {
    match execution.payload {
        StoredPayload::Inline => {
            u32::try_from(execution.template.payload.len()).unwrap_or(u32::MAX)
        }
        StoredPayload::Body { len } => len,
    }
}

fn ready_key(execution: &Execution, line_at: Timestamp) -> InlineKey {
    keys::inline::ready(
        execution.queue,
        execution.tenant,
        execution.template.priority,
        line_at,
        &execution.id,
    )
}

fn parked_key(execution: &Execution, name: &str, line_at: Timestamp) -> Vec<u8> {
    keys::parked(
        execution.tenant,
        name,
        execution.template.priority,
        line_at,
        &execution.id,
    )
}
