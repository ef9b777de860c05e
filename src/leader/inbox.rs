//! Queues requests, effects (change notifications from the state machine) and results of background tasks for the
//! leader's event loop. The loop takes everything at once, in an order that is deterministic in the simulation.
//!
//! Invariants:
//! 1. While the node is not leading, the inbox is closed and callers get `NotLeader` immediately.
//! 2. Effects are handled before messages, so that a response never overtakes the effects of its entry.
//! 3. Effects and background results from an earlier leadership never reach a later one.
//! 4. Effects beyond [`EFFECTS_MAX`] are dropped, and a flag tells the leader to reload its state.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::claims::NewClaim;
use crate::cleanup::CleanupResult;
use crate::command_queues::EncodedCommand;
use crate::due_index::DuePage;
use crate::firing::PlannedFiring;
use crate::ready_queue::page;
use crate::replanning::ReplanPass;
use crate::row_weight::TimerGroup;
use crate::workers::{LeaseScope, WorkerKey};
use crate::{CommittedOutcome, Unavailable, WorkerReportOutcome};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, OperationId, QueueNo, ScheduleId, TenantNo, WorkerId};
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_model::command::operations::StepOperation;
use punctual_model::command::outcome::{Effect, ReadyItem};
use punctual_model::command::schedules::Replan;
use punctual_model::lease::Lease;

/// Maximum number of queued change notifications from the state machine.
pub const EFFECTS_MAX: usize = 500_000;

/// The channel for a request's response.
pub type Reply<T> = oneshot::Sender<Result<T, Unavailable>>;

/// Identifies a lease by tenant, execution and fencing token.
pub type LeaseIdentity = (TenantNo, ExecutionId, u64);

pub(crate) fn lease_identity(lease: &Lease) -> LeaseIdentity {
    (lease.tenant, lease.execution.clone(), lease.fencing_token)
}

/// A page of one tenant's ready queue, read from the store.
#[derive(Debug)]
pub struct TenantQueuePage {
    pub queue: QueueNo,
    pub tenant: TenantNo,
    pub page: page::ReadyPage,
}

#[derive(Debug)]
pub enum Message {
    /// API commands.
    Submit {
        commands: Vec<EncodedCommand>,
        reply: Reply<Vec<CommittedOutcome>>,
    },
    Claim(Box<NewClaim>),
    /// The worker that sent this claim has disconnected.
    HangUp(u64),
    /// Leases were granted, but the worker disconnected before it received them.
    Undelivered {
        worker: WorkerId,
        leases: Vec<LeaseIdentity>,
    },
    /// A worker's lease renewals and job results.
    Report {
        commands: Vec<EncodedCommand>,
        /// The leases that the commands end, if they are paced.
        paced_endings: Vec<(ExecutionId, u64)>,
        reply: Reply<WorkerReportOutcome>,
    },
    /// Asks the leader to fire or skip a schedule's due occurrences.
    Settle {
        tenant: TenantNo,
        schedule: ScheduleId,
        reply: Reply<()>,
    },
    /// Asks for a response once everything due by `until` has been processed.
    CatchUp {
        until: Timestamp,
        /// Receives the next time at which a rate limit or pause releases more work.
        reply: Reply<Option<Timestamp>>,
    },
    /// A worker is draining, so its waiting claims must end.
    Drain(WorkerKey),
    /// A worker is shutting down, so its leases must be released.
    SignOff {
        worker: WorkerId,
        /// The tenants and queues whose leases are released.
        scope: LeaseScope,
        /// Receives the number of released leases.
        reply: Reply<u32>,
    },
    /// A page of timers that a background task has read from the store.
    DuePage(DuePage),
    /// Pages of ready queues, with the value of `queue_generation` when the read started.
    ReadyPages(u64, Vec<TenantQueuePage>),
    /// Executions from a concurrency key's waiting list that a polling worker can run.
    Parked(Vec<ReadyItem>),
    /// A background task has computed the commands that fire due schedules.
    Planned(Vec<PlannedFiring>),
    /// A background task has grouped due timers by the size of their rows.
    Weighed(Vec<TimerGroup>),
    /// A background task has recomputed some schedules' next occurrences after a calendar or time zone change.
    Replanned(ReplanPass, Vec<Replan>),
    /// The next step of a bulk operation, or `None` if it has nothing to do now.
    Step(OperationId, Option<StepOperation>),
    /// A cleanup scan has finished.
    CleanupDone(CleanupResult),
    /// A background task could not read the store.
    Failed(Fault),
}

impl Message {
    /// If this message is a client's request, returns how many commands or jobs it can add to a log entry.
    fn request_size(&self) -> Option<usize> {
        match self {
            Self::Submit { commands, .. } | Self::Report { commands, .. } => Some(commands.len()),
            Self::Claim(new) => Some(new.reports.len() + width::to_usize(new.claim.max.into())),
            _ => None,
        }
    }
}

#[derive(Debug, Default)]
struct InboxState {
    open: bool,
    /// Increases each time that this node becomes leader.
    epoch: u64,
    messages: VecDeque<Message>,
    effects: Vec<Effect>,
    overflowed: bool,
    /// How many more commands or jobs must arrive in requests before the event loop is woken.
    missing: usize,
}

/// Everything taken from the inbox in one call.
#[derive(Debug, Default)]
pub struct InboxContents {
    /// Change notifications from the state machine, in log order.
    pub effects: Vec<Effect>,
    /// Requests and results of background tasks, in order of arrival.
    pub messages: VecDeque<Message>,
    /// Whether change notifications from the state machine were dropped since the inbox was last emptied.
    pub overflowed: bool,
}

/// The event loop's input queue. Clones share the same queue.
#[derive(Clone, Debug, Default)]
pub struct Inbox {
    state: Arc<Mutex<InboxState>>,
    notify: Arc<Notify>,
    /// Notified when the state machine has applied a batch of commands, and the state can be read again.
    pub applied: Arc<Notify>,
}

impl Inbox {
    /// Clears the inbox and starts accepting messages.
    pub fn open(&self) {
        let mut state = self.state.lock();
        *state = InboxState {
            open: true,
            epoch: state.epoch + 1,
            ..InboxState::default()
        };
    }

    /// Drops the queued change notifications, because the state that the leader has just read already includes them.
    /// Keeps the messages.
    pub fn forget_effects(&self) {
        if planted("effects_replayed_twice") {
            return;
        }
        let mut state = self.state.lock();
        state.effects.clear();
        state.overflowed = false;
    }

    /// Identifies the current period of leadership, for [`Inbox::push_result`].
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.state.lock().epoch
    }

    /// Adds the result of a background task, unless the leadership in which the task started has ended.
    pub fn push_result(&self, leadership: u64, message: Message) {
        let mut state = self.state.lock();
        if !state.open || (state.epoch != leadership && !planted("page_of_an_old_office")) {
            return;
        }
        state.messages.push_back(message);
        drop(state);
        self.notify.notify_one();
    }

    /// Closes the inbox and returns its contents.
    pub fn close(&self) -> InboxContents {
        let mut state = self.state.lock();
        state.open = false;
        take(&mut state)
    }

    /// Adds a message.
    ///
    /// # Errors
    /// Returns the message if the inbox is closed because this node is not leading.
    pub fn push(&self, message: Message) -> Result<(), Box<Message>> {
        let mut state = self.state.lock();
        if !state.open {
            return Err(Box::new(message));
        }
        let size = message
            .request_size()
            .map_or(usize::MAX, |size| size.max(1));
        state.missing = state.missing.saturating_sub(size);
        state.messages.push_back(message);
        if state.missing == 0 {
            drop(state);
            self.notify.notify_one();
        }
        Ok(())
    }

    /// Makes the inbox queue client requests without waking the event loop, until they contain `commands` commands in
    /// total. Any other message still wakes the loop. This mode lasts until the next [`Inbox::take`], so the caller
    /// must set a timer in case too few requests arrive.
    pub fn collect(&self, commands: usize) {
        self.state.lock().missing = commands;
    }

    /// Queues the state machine's change notifications, or drops them if the inbox is closed or full. There is no need
    /// to wake the event loop: it proposed the log entry, so the entry's result wakes it.
    pub fn deliver(&self, effects: Vec<Effect>) {
        let mut state = self.state.lock();
        if !state.open {
            return;
        }
        if state.effects.len() + effects.len() > EFFECTS_MAX {
            state.overflowed = true;
        } else if state.effects.is_empty() {
            state.effects = effects;
        } else {
            state.effects.extend(effects);
        }
    }

    /// Tells the event loop that it has missed state changes and must reload, for example after a snapshot replaced the
    /// state.
    pub fn lose_effects(&self) {
        self.state.lock().overflowed = true;
        self.notify.notify_one();
    }

    #[must_use]
    pub fn take(&self) -> InboxContents {
        take(&mut self.state.lock())
    }

    /// Resolves when something was added since the last call.
    pub async fn added(&self) {
        self.notify.notified().await;
    }
}

fn take(state: &mut InboxState) -> InboxContents {
    state.missing = 0;
    InboxContents {
        effects: std::mem::take(&mut state.effects),
        messages: std::mem::take(&mut state.messages),
        overflowed: std::mem::take(&mut state.overflowed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_already_in_the_state_are_not_delivered() {
        let inbox = Inbox::default();
        inbox.open();
        inbox.state.lock().effects.push(Effect::ReviewAdmission);
        inbox.forget_effects();
        assert!(inbox.take().effects.is_empty());
    }

    #[test]
    fn requests_collect_without_waking_the_event_loop() {
        use futures::FutureExt as _;
        let inbox = Inbox::default();
        inbox.open();
        let wakes = |message| {
            inbox.push(message).unwrap();
            inbox.added().now_or_never().is_some()
        };
        let request = || Message::Submit {
            commands: Vec::new(),
            reply: oneshot::channel().0,
        };
        inbox.collect(3);
        assert_eq!(
            [(); 4].map(|()| wakes(request())),
            [false, false, true, true]
        );
        inbox.collect(3);
        assert!(wakes(Message::HangUp(1)));
        inbox.collect(3);
        assert_eq!(inbox.take().messages.len(), 5);
        assert!(wakes(request()));
    }

    #[test]
    fn results_from_an_earlier_leadership_are_dropped() {
        let inbox = Inbox::default();
        inbox.open();
        let former = inbox.epoch();
        inbox.push_result(former, Message::ReadyPages(0, Vec::new()));
        assert_eq!(inbox.close().messages.len(), 1);
        inbox.push_result(former, Message::ReadyPages(0, Vec::new()));
        inbox.open();
        inbox.push_result(former, Message::ReadyPages(0, Vec::new()));
        assert!(inbox.take().messages.is_empty());
        inbox.push_result(inbox.epoch(), Message::ReadyPages(0, Vec::new()));
        assert_eq!(inbox.take().messages.len(), 1);
    }
}
