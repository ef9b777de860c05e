//! Holds the state that the leader's parts share during a term: the time, the command queues, and the requests that
//! wait for outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::cleanup::RemovedCounts;
use crate::clock::has_begun;
use crate::command_queues::{CommandQueues, EncodedCommand, QueuedCommand};
use crate::firing::FiringCheck;
use crate::handle::SharedLeaderState;
use crate::inbox::{Message, Reply};
use crate::leadership::StepDownReason;
use crate::pacing::PacingKey;
use crate::{CommittedOutcome, Unavailable, WorkerReportOutcome};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, OperationId, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Outcome, ReadyItem};
use punctual_model::command::{Command, Envelope};
use punctual_model::due::DueEntry;
use punctual_state::memory::{LeaseKey, MemoryState};

/// Maximum number of items in a small request, which costs less than the fixed cost of a log entry.
const SMALL_REQUEST: usize = 8;

/// The request or component that receives a command's outcome.
#[derive(Debug)]
pub(super) enum CommandOrigin {
    /// One command of a request that may have several.
    Part {
        group: u64,
        position: usize,
    },
    /// A grant of leases for a claim.
    Grant {
        claim: u64,
        worker: WorkerId,
        items: Vec<ReadyItem>,
    },
    /// Executions that became due.
    Due(Vec<Arc<DueEntry>>),
    /// The same, in a paced command. These do not count as in flight.
    PacedDue(Vec<Arc<DueEntry>>),
    /// The firing of a schedule.
    Fire(FiringCheck),
    /// A replanning step, with its number of schedules.
    Replan(usize),
    /// The expiry of these leases.
    Expire(Vec<LeaseKey>),
    /// The deletion of finished executions from the history, with counts by queue and state.
    Removal(RemovedCounts),
    /// A step of a bulk operation.
    Step {
        operation: OperationId,
        items: usize,
    },
    Renewal,
    Nobody,
    /// A command that records workers' hosts. It needs a real timestamp, so unlike other maintenance commands it starts
    /// the replicated clock in an unused cluster.
    Hosts,
}

/// Where to send a request's response once all its commands have outcomes.
#[derive(Debug)]
pub(super) enum CommandGroupReply {
    Submit(Reply<Vec<CommittedOutcome>>),
    Report(Reply<WorkerReportOutcome>),
    Count(Reply<u32>),
    /// The commands are job reports that a worker sent with the claim that has this id.
    Claim(u64),
}

#[derive(Debug)]
pub(super) struct CommandGroup {
    pub(super) outcomes: Vec<Option<(u64, Outcome)>>,
    left: usize,
    /// The execution id and fencing token of each lease that the commands end, if they are paced reports.
    paced_endings: Vec<(ExecutionId, u64)>,
    pub(super) reply: CommandGroupReply,
}

pub(super) struct TermContext {
    pub(super) shared: Arc<SharedLeaderState>,
    /// The Raft term.
    pub(super) number: u64,
    /// The cluster's time at the start of this iteration of the event loop.
    pub(super) now: Timestamp,
    /// The monotonic clock when `now` was read.
    pub(super) last_tick: Millis,
    pub(super) time_has_begun: bool,
    /// Whether the cluster is on hold after a restore. During the hold, the leader fires no job or schedule timers, and
    /// runs no cleanup.
    pub(super) is_held: bool,
    /// Any component of the leader can set this to make the node step down.
    pub(super) ended: Option<StepDownReason>,
    /// Commands that wait to be proposed.
    pub(super) commands: CommandQueues<CommandOrigin>,
    groups: BTreeMap<u64, CommandGroup>,
    next_group: u64,
}

fn encode(envelope: &Envelope) -> Result<EncodedCommand, Unavailable> {
    EncodedCommand::encode(envelope).map_err(|why| {
        // The limits on items keep the leader's own commands far below the size limit.
        tracing::error!("the leader cannot encode a command for the Raft log: {why}");
        Unavailable::TooLarge(why)
    })
}

impl TermContext {
    pub(super) fn new(shared: &Arc<SharedLeaderState>, number: u64, memory: &MemoryState) -> Self {
        Self {
            shared: Arc::clone(shared),
            number,
            now: shared.clock.lock().timestamp(),
            last_tick: shared.runtime.clock().monotonic(),
            time_has_begun: has_begun(memory.applied.now),
            is_held: memory.cluster.is_held(),
            ended: None,
            commands: CommandQueues::default(),
            groups: BTreeMap::new(),
            next_group: 0,
        }
    }

    pub(super) fn push_urgent(&mut self, command: Command, origin: CommandOrigin) {
        let group = match origin {
            CommandOrigin::Part { group, .. } => Some(group),
            _ => None,
        };
        let pushed = self.push_envelope(&Envelope::leader(command), origin, false);
        if let (Err(why), Some(group)) = (pushed, group) {
            self.fail_group(group, &why);
        }
    }

    pub(super) fn push_envelope(
        &mut self,
        envelope: &Envelope,
        origin: CommandOrigin,
        glued: bool,
    ) -> Result<(), Unavailable> {
        self.commands.push_urgent(QueuedCommand {
            command: encode(envelope)?,
            origin,
            glued,
        });
        Ok(())
    }

    /// Queues an urgent command whose stored rows have this weight.
    pub(super) fn push_weighed(
        &mut self,
        command: Command,
        origin: CommandOrigin,
        weight: usize,
        pacing: Option<PacingKey>,
    ) {
        if let Ok(mut command) = encode(&Envelope::leader(command)) {
            command.weight += weight;
            command.pacing = pacing;
            self.commands.push_urgent(QueuedCommand {
                command,
                origin,
                glued: false,
            });
        }
    }

    pub(super) fn large_write_delay(&self) -> Millis {
        self.shared.budget.large_write_delay()
    }

    /// The leases whose final report is paced. Ending one in another way would overtake the report and repeat the job.
    pub(super) fn paced_endings(&self) -> BTreeSet<(&ExecutionId, u64)> {
        let all = self.groups.values().flat_map(|group| &group.paced_endings);
        all.map(|(execution, token)| (execution, *token)).collect()
    }

    pub(super) fn submit(
        &mut self,
        encoded_commands: Vec<EncodedCommand>,
        reply: Reply<Vec<CommittedOutcome>>,
    ) {
        let group = self.new_group(encoded_commands.len(), CommandGroupReply::Submit(reply));
        for (position, encoded) in encoded_commands.into_iter().enumerate() {
            self.commands.push_api(QueuedCommand {
                command: encoded,
                origin: CommandOrigin::Part { group, position },
                glued: false,
            });
        }
    }

    pub(super) fn report(
        &mut self,
        encoded_commands: Vec<EncodedCommand>,
        paced_endings: Vec<(ExecutionId, u64)>,
        reply: Reply<WorkerReportOutcome>,
    ) {
        let group = self.new_group(encoded_commands.len(), CommandGroupReply::Report(reply));
        if let Some(group) = self.groups.get_mut(&group) {
            group.paced_endings = paced_endings;
        }
        self.push_parts(group, encoded_commands);
    }

    pub(super) fn new_group(&mut self, parts: usize, reply: CommandGroupReply) -> u64 {
        let number = self.next_group;
        self.next_group += 1;
        let group = CommandGroup {
            outcomes: (0..parts).map(|_| None).collect(),
            left: parts,
            paced_endings: Vec::new(),
            reply,
        };
        self.groups.insert(number, group);
        number
    }

    pub(super) fn push_parts(&mut self, group: u64, encoded_commands: Vec<EncodedCommand>) {
        for (position, encoded) in encoded_commands.into_iter().enumerate() {
            self.commands.push_urgent(QueuedCommand {
                command: encoded,
                origin: CommandOrigin::Part { group, position },
                glued: false,
            });
        }
    }

    /// Records the outcome of one command of a request, and returns the group when it is complete.
    pub(super) fn add_outcome(
        &mut self,
        group: u64,
        position: usize,
        token: u64,
        outcome: Outcome,
    ) -> Option<CommandGroup> {
        let waiting = self.groups.get_mut(&group)?;
        if let Some(slot) = waiting.outcomes.get_mut(position)
            && slot.replace((token, outcome)).is_none()
        {
            waiting.left = waiting.left.saturating_sub(1);
        }
        match waiting.left {
            0 => self.groups.remove(&group),
            _ => None,
        }
    }

    /// Fails a request of several commands. A claim is returned with its error instead, because the claim server responds to it.
    pub(super) fn fail_group(
        &mut self,
        group: u64,
        why: &Unavailable,
    ) -> Option<(u64, Unavailable)> {
        let group = self.groups.remove(&group)?;
        // If some commands were already applied, the request's overall outcome is reported as unknown.
        let partly = group.outcomes.iter().any(Option::is_some);
        let why = if partly {
            Unavailable::Unknown
        } else {
            why.clone()
        };
        match group.reply {
            CommandGroupReply::Submit(reply) => drop(reply.send(Err(why))),
            CommandGroupReply::Report(reply) => drop(reply.send(Err(why))),
            CommandGroupReply::Count(reply) => drop(reply.send(Err(why))),
            CommandGroupReply::Claim(id) => return Some((id, why)),
        }
        None
    }

    /// Tells `BatchDelay` how many small requests this log entry served. Their clients may send more immediately, so
    /// the next entry may wait for them.
    pub(super) fn expect_callers(&mut self, entry: &[QueuedCommand<CommandOrigin>]) {
        let callers = entry.iter().filter(|it| {
            let is_call = matches!(
                it.origin,
                CommandOrigin::Part { position: 0, .. } | CommandOrigin::Grant { .. }
            );
            is_call && !it.glued && it.command.weight <= SMALL_REQUEST
        });
        let commands = entry.len() + self.commands.ready_len();
        self.commands
            .batch_delay
            .record_entry(callers.count(), commands);
    }

    /// Returns the timestamp for an entry. In an unused cluster, maintenance commands get the epoch, so that they do
    /// not start the replicated clock.
    pub(super) fn timestamp_of(&mut self, entry: &[QueuedCommand<CommandOrigin>]) -> Timestamp {
        let is_own = |queued: &QueuedCommand<CommandOrigin>| {
            matches!(
                queued.origin,
                CommandOrigin::Nobody | CommandOrigin::Renewal | CommandOrigin::Removal(_)
            )
        };
        if !self.time_has_begun {
            if entry.iter().all(is_own) {
                return Timestamp::EPOCH;
            }
            self.time_has_begun = true;
        }
        self.shared.clock.lock().timestamp()
    }

    /// Runs `work` on a blocking thread and puts its result into the inbox.
    pub(super) fn spawn_job(&self, work: impl FnOnce() -> Result<Message, Fault> + Send + 'static) {
        self.shared.runtime.spawn_blocking(self.job(work));
    }

    /// Wraps `work` so that its result goes into the inbox.
    pub(super) fn job(
        &self,
        work: impl FnOnce() -> Result<Message, Fault> + Send + 'static,
    ) -> Box<dyn FnOnce() + Send> {
        let inbox = self.shared.inbox.clone();
        let (leadership, runtime) = (inbox.epoch(), Arc::clone(&self.shared.runtime));
        Box::new(move || {
            let message = work().unwrap_or_else(Message::Failed);
            runtime.deliver(Box::new(move || inbox.push_result(leadership, message)));
        })
    }

    /// A random number for the jitter of a retry delay.
    #[allow(clippy::cast_possible_truncation, reason = "any 32 bits of it will do")]
    pub(super) fn jitter(&self) -> u32 {
        self.shared.runtime.random_u64() as u32
    }
}
