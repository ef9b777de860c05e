//! What reaches the office from outside its task: calls, effects, results of jobs.
//!
//! Purpose: one bounded place, emptied in one go, in an order that is the same in every run of the simulation. Callers:
//! [`crate::Leader`] and the apply thread fill it, the office empties it.
//! Invariants:
//! 1. Closed (no term of office), it takes nothing: callers are told `NotLeader` at once.
//! 2. Effects are taken before messages, so that an answer never overtakes the effects of its entry.
//! 3. A term of office sees nothing of an earlier one: no effects, and no results of jobs that were begun then.
//! 4. Over [`EFFECTS_MAX`] effects are dropped and that is noted: the office reads everything again.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::claims::NewClaim;
use crate::due_index::Page;
use crate::firing::Plotted;
use crate::lines::page;
use crate::proposer::Parcel;
use crate::replanning::Pass;
use crate::sweeps::Swept;
use crate::workers::{LeaseScope, WorkerKey};
use crate::{Answer, Reported, Unavailable};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, OperationId, QueueNo, ScheduleId, TenantNo, WorkerId};
use punctual_base::time::Timestamp;
use punctual_model::command::operations::StepOperation;
use punctual_model::command::outcome::{Effect, ReadyItem};
use punctual_model::command::schedules::Replan;

/// Effects that may wait for the office.
pub const EFFECTS_MAX: usize = 500_000;

/// Where an answer goes.
pub type Reply<T> = oneshot::Sender<Result<T, Unavailable>>;

/// One lease, as callers name it: tenant, execution, fencing token.
pub type LeaseName = (TenantNo, ExecutionId, u64);

/// A page of a ready line.
#[derive(Debug)]
pub struct LinePage {
    pub queue: QueueNo,
    pub tenant: TenantNo,
    /// What was read.
    pub page: page::Page,
}

#[derive(Debug)]
pub enum Message {
    /// API commands.
    Submit {
        /// Encoded, in order.
        parcels: Vec<Parcel>,
        /// Where the answers go.
        reply: Reply<Vec<Answer>>,
    },
    Claim(Box<NewClaim>),
    /// The caller of a claim is gone.
    HangUp(u64),
    /// A claim was answered, but nobody took the answer.
    Undelivered {
        worker: WorkerId,
        /// What was granted.
        leases: Vec<LeaseName>,
    },
    /// Renewals and reports.
    Report {
        /// Encoded.
        parcels: Vec<Parcel>,
        /// Where the results go.
        reply: Reply<Reported>,
    },
    /// Decides what is due of a schedule.
    Settle {
        tenant: TenantNo,
        schedule: ScheduleId,
        /// Where the end is told.
        reply: Reply<()>,
    },
    /// Tells when everything due at `until` is decided.
    CatchUp {
        until: Timestamp,
        /// Where it is told, with the next time at which a gate opens.
        reply: Reply<Option<Timestamp>>,
    },
    /// A worker was told to claim no more: its polls end.
    Drain(WorkerKey),
    /// A worker signs off.
    SignOff {
        worker: WorkerId,
        /// The tenants and queues whose leases are released.
        scope: LeaseScope,
        /// Where the count goes.
        reply: Reply<u32>,
    },
    /// A page of the due index.
    DuePage(Page),
    /// The rows of a burst were read ahead.
    BurstRead,
    /// Pages of lines, and which reading of all lines they belong to.
    LinePages(u64, Vec<LinePage>),
    /// Executions parked at a concurrency key, for workers that wait.
    Parked(Vec<ReadyItem>),
    /// Schedules were planned.
    Planned(Vec<Plotted>),
    /// A step of replanning was read.
    Replanned(Pass, Vec<Replan>),
    /// The next step of an operation was read; `None`: it has none now.
    Step(OperationId, Option<StepOperation>),
    /// A sweep is through.
    Swept(Swept),
    /// A job could not read the store.
    Failed(Fault),
}

#[derive(Debug, Default)]
struct State {
    open: bool,
    /// Counts the terms of office.
    office: u64,
    messages: VecDeque<Message>,
    effects: Vec<Effect>,
    overflowed: bool,
}

/// What was in the inbox.
#[derive(Debug, Default)]
pub struct Mail {
    /// In the order of their entries.
    pub effects: Vec<Effect>,
    /// In the order of arrival.
    pub messages: VecDeque<Message>,
    /// Effects were dropped since the last time.
    pub overflowed: bool,
}

/// See the module. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Inbox {
    state: Arc<Mutex<State>>,
    notify: Arc<Notify>,
}

impl Inbox {
    /// Opens it, empty.
    pub fn open(&self) {
        let mut state = self.state.lock();
        *state = State {
            open: true,
            office: state.office + 1,
            ..State::default()
        };
    }

    /// Drops the effects of entries that the office has read from the state itself, and keeps the messages.
    pub fn forget_effects(&self) {
        if planted("effects_replayed_twice") {
            return;
        }
        let mut state = self.state.lock();
        state.effects.clear();
        state.overflowed = false;
    }

    /// The present term of office, for [`Inbox::push_result`].
    #[must_use]
    pub fn office(&self) -> u64 {
        self.state.lock().office
    }

    /// Adds the result of a job that was begun in the term of office `office`; drops it when that is over.
    pub fn push_result(&self, office: u64, message: Message) {
        let mut state = self.state.lock();
        if !state.open || (state.office != office && !planted("page_of_an_old_office")) {
            return;
        }
        state.messages.push_back(message);
        drop(state);
        self.notify.notify_one();
    }

    /// Closes it and hands out what was in it.
    pub fn close(&self) -> Mail {
        let mut state = self.state.lock();
        state.open = false;
        take(&mut state)
    }

    /// Adds a message; gives it back when closed.
    ///
    /// # Errors
    /// The message, when there is no term of office.
    pub fn push(&self, message: Message) -> Result<(), Box<Message>> {
        let mut state = self.state.lock();
        if !state.open {
            return Err(Box::new(message));
        }
        state.messages.push_back(message);
        drop(state);
        self.notify.notify_one();
        Ok(())
    }

    /// Adds effects; drops them when closed or over the bound. Wakes nobody: in a term of office every entry that is
    /// applied is the office's own, and its answer, which comes right after, does.
    pub fn deliver(&self, effects: Vec<Effect>) {
        let mut state = self.state.lock();
        if !state.open {
            return;
        }
        if state.effects.len() + effects.len() > EFFECTS_MAX {
            state.overflowed = true;
        } else {
            state.effects.extend(effects);
        }
    }

    /// Notes that effects were lost (the state was replaced).
    pub fn lose_effects(&self) {
        self.state.lock().overflowed = true;
        self.notify.notify_one();
    }

    /// Takes everything.
    #[must_use]
    pub fn take(&self) -> Mail {
        take(&mut self.state.lock())
    }

    /// Resolves when something was added since the last call.
    pub async fn added(&self) {
        self.notify.notified().await;
    }
}

fn take(state: &mut State) -> Mail {
    Mail {
        effects: std::mem::take(&mut state.effects),
        messages: std::mem::take(&mut state.messages),
        overflowed: std::mem::take(&mut state.overflowed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_that_the_office_has_read_from_the_state_do_not_come_again() {
        let inbox = Inbox::default();
        inbox.open();
        inbox.state.lock().effects.push(Effect::ReviewAdmission);
        inbox.forget_effects();
        assert!(inbox.take().effects.is_empty());
    }

    #[test]
    fn a_job_of_an_earlier_term_of_office_tells_the_next_one_nothing() {
        let inbox = Inbox::default();
        inbox.open();
        let former = inbox.office();
        inbox.push_result(former, Message::LinePages(0, Vec::new()));
        assert_eq!(inbox.close().messages.len(), 1);
        inbox.push_result(former, Message::LinePages(0, Vec::new()));
        inbox.open();
        inbox.push_result(former, Message::LinePages(0, Vec::new()));
        assert!(inbox.take().messages.is_empty());
        inbox.push_result(inbox.office(), Message::LinePages(0, Vec::new()));
        assert_eq!(inbox.take().messages.len(), 1);
    }
}
