//! Lines: where ready executions wait for a worker, and where they are parked while their concurrency key is full.

use super::{Context, Counted, shift};
use crate::batches::host_deadlines;
use crate::gates::{Gate, Subject};
use punctual_base::fault::Fault;
use punctual_base::ids::QueueNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Effect, LineValue, ReadyItem};
use punctual_model::due::DueKind;
use punctual_model::execution::{Execution, ExecutionState, StoredPayload};
use punctual_store::{Family, keys};

impl Context<'_> {
    /// Puts a ready execution into its ready line, or parks it at its concurrency key when that is full. Sets `state`,
    /// `state_since`, `line_at` and `parked`, counts it, and arms the deadline that ends it while ready, if it has one. Its
    /// former due entry is out of the index. The caller writes the row.
    ///
    /// # Errors
    /// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
    pub fn offer(&mut self, execution: &mut Execution, line_at: Timestamp) -> Result<(), Fault> {
        if execution.is_host_run() {
            // No worker gets it: its batch does the work.
            return crate::batches::host_runs::begin(self, execution);
        }
        execution.state = ExecutionState::Ready;
        execution.state_since = self.now;
        execution.next_attempt_at = None;
        execution.line_at = Some(line_at);
        execution.parked = self.key_is_full(execution) && self.may_park(execution);
        execution.due_key = host_deadlines::next_look(self, execution)?.map(|deadline| {
            let id = execution.id.as_str();
            self.arm(execution.tenant, DueKind::StartDeadline, id, deadline)
        });
        if execution.parked {
            self.park(execution)
        } else {
            self.enter_line(execution)
        }
    }

    /// Whether the concurrency key of `execution` has no free slot.
    #[must_use]
    pub fn key_is_full(&self, execution: &Execution) -> bool {
        let subject = Subject::of(execution);
        let hold = Gate::KeyLimit.look(self.state, self.now, subject, 0);
        hold.is_some()
    }

    /// A parked line is in strict order of priority. So work that ages stays in its ready line, where the leader passes it by.
    #[must_use]
    pub fn may_park(&self, execution: &Execution) -> bool {
        self.state
            .queues
            .get(&execution.queue)
            .is_none_or(|row| row.spec.ageing.is_none())
    }

    fn enter_line(&mut self, execution: &Execution) -> Result<(), Fault> {
        let line_at = execution.line_at.unwrap_or(self.now);
        let item = ready_item(execution, line_at);
        self.insert(Family::Lines, ready_key(execution, line_at), &item.hint)?;
        self.count(execution.queue, execution.tenant, Counted::Ready, 1)?;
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
            Family::Lines,
            parked_key(execution, &name, line_at),
            Vec::new(),
        );
        self.key_mut(execution.tenant, &name).parked += 1;
        self.count(execution.queue, execution.tenant, Counted::Parked, 1)
    }

    /// Takes a ready execution out of its line (ready or parked), uncounted. `granted`: the leader knows already. The
    /// start deadline stays for the caller to disarm.
    ///
    /// # Errors
    /// [`Fault::Invariant`] when the counts do not know it.
    pub fn withdraw(&mut self, execution: &Execution, granted: bool) -> Result<(), Fault> {
        let line_at = execution.line_at.unwrap_or(self.now);
        if execution.parked {
            let name = execution
                .template
                .concurrency_key
                .clone()
                .unwrap_or_default();
            self.delete(Family::Lines, parked_key(execution, &name, line_at));
            shift(&mut self.key_mut(execution.tenant, &name).parked, -1)?;
            return self.count(execution.queue, execution.tenant, Counted::Parked, -1);
        }
        self.delete(Family::Lines, ready_key(execution, line_at));
        if !granted {
            self.effects.push(Effect::WithdrawReady {
                queue: execution.queue,
                tenant: execution.tenant,
                priority: execution.template.priority,
                line_at,
                execution: execution.id.clone(),
            });
        }
        self.count(execution.queue, execution.tenant, Counted::Ready, -1)
    }

    /// Takes an execution that no worker has to another queue. Its place is the one that it had: only its line and the counts
    /// change. The caller writes the row.
    ///
    /// # Errors
    /// As [`Self::withdraw`].
    pub fn change_queue(&mut self, execution: &mut Execution, queue: QueueNo) -> Result<(), Fault> {
        let counted = match execution.state {
            ExecutionState::Ready => {
                self.withdraw(execution, false)?;
                execution.queue = queue;
                return match execution.parked {
                    true => self.park(execution),
                    false => self.enter_line(execution),
                };
            }
            ExecutionState::BackingOff => Counted::BackingOff,
            _ => Counted::Waiting,
        };
        self.count(execution.queue, execution.tenant, counted, -1)?;
        execution.queue = queue;
        self.count(queue, execution.tenant, counted, 1)
    }

    /// Moves an execution from its ready line to the parked line of its key (it was offered while the key had room).
    ///
    /// # Errors
    /// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
    pub fn park_ready(&mut self, execution: &mut Execution) -> Result<(), Fault> {
        self.withdraw(execution, true)?;
        execution.parked = true;
        self.park(execution)
    }

    /// Moves a parked execution into its ready line; the caller writes the row.
    ///
    /// # Errors
    /// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
    pub fn promote(&mut self, execution: &mut Execution) -> Result<(), Fault> {
        self.withdraw(execution, true)?;
        execution.parked = false;
        self.enter_line(execution)
    }
}

/// What the leader knows of a ready execution that stands in its line since `line_at`.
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
        },
    }
}

/// Bytes of an execution's payload.
#[must_use]
pub fn payload_len(execution: &Execution) -> u32 {
    match execution.payload {
        StoredPayload::Inline => {
            u32::try_from(execution.template.payload.len()).unwrap_or(u32::MAX)
        }
        StoredPayload::Body { len } => len,
    }
}

fn ready_key(execution: &Execution, line_at: Timestamp) -> Vec<u8> {
    keys::ready(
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
