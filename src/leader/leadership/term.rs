//! Holds the state that the leader's parts share during a term: the time, the command queues, and the requests that
//! wait for outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clock::has_begun;
use crate::firing::Task;
use crate::handle::Shared;
use crate::inbox::{Message, Reply};
use crate::leadership::Ended;
use crate::proposer::{Lanes, Parcel, Queued};
use crate::sweeps::Removed;
use crate::{Answer, Reported, Unavailable};
use punctual_base::fault::Fault;
use punctual_base::ids::{OperationId, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Outcome, ReadyItem};
use punctual_model::command::{Command, Envelope};
use punctual_model::due::DueEntry;
use punctual_state::resident::{LeaseKey, Resident};

/// Maximum number of items in a small request, which costs less than the fixed cost of a log entry.
const SMALL_CALL: usize = 8;

/// The request or component that receives a command's outcome.
#[derive(Debug)]
pub(super) enum Origin {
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
    /// The firing of a schedule.
    Fire(Task),
    /// A replanning step, with its number of schedules.
    Replan(usize),
    /// The expiry of these leases.
    Expire(Vec<LeaseKey>),
    /// The deletion of finished executions from the history, with counts by queue and state.
    Removal(Removed),
    /// A step of an operation.
    Step {
        operation: OperationId,
        items: usize,
    },
    Renewal,
    Nobody,
    /// A report of hosts. It needs a real timestamp, so unlike other maintenance commands it starts log time in an
    /// unused cluster.
    Hosts,
}

/// Where to send a request's response once all its commands have outcomes.
#[derive(Debug)]
pub(super) enum GroupReply {
    Submit(Reply<Vec<Answer>>),
    Report(Reply<Reported>),
    Count(Reply<u32>),
    /// The reports of a claim.
    Claim(u64),
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) outcomes: Vec<Option<(u64, Outcome)>>,
    left: usize,
    pub(super) reply: GroupReply,
}

pub(super) struct Term {
    pub(super) shared: Arc<Shared>,
    /// The Raft term.
    pub(super) number: u64,
    /// Log time at the start of this turn of the event loop.
    pub(super) now: Timestamp,
    /// The monotonic clock when `now` was read.
    pub(super) last_beat: Millis,
    pub(super) time_has_begun: bool,
    /// Any part can end the term by setting this.
    pub(super) ended: Option<Ended>,
    /// Commands that wait to be proposed.
    pub(super) lanes: Lanes<Origin>,
    groups: BTreeMap<u64, Group>,
    next_group: u64,
}

impl Term {
    pub(super) fn new(shared: &Arc<Shared>, number: u64, resident: &Resident) -> Self {
        Self {
            shared: Arc::clone(shared),
            number,
            now: shared.clock.lock().stamp(),
            last_beat: shared.runtime.clock().monotonic(),
            time_has_begun: has_begun(resident.applied.now),
            ended: None,
            lanes: Lanes::default(),
            groups: BTreeMap::new(),
            next_group: 0,
        }
    }

    pub(super) fn push_urgent(&mut self, command: Command, origin: Origin) {
        let group = match origin {
            Origin::Part { group, .. } => Some(group),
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
        origin: Origin,
        glued: bool,
    ) -> Result<(), Unavailable> {
        let parcel = Parcel::pack(envelope).map_err(|why| {
            // The limits on items keep the leader's own commands far below the size limit.
            tracing::error!("the leader cannot encode a command for the Raft log: {why}");
            Unavailable::TooLarge(why)
        })?;
        self.lanes.push_urgent(Queued {
            parcel,
            origin,
            glued,
        });
        Ok(())
    }

    pub(super) fn submit(&mut self, parcels: Vec<Parcel>, reply: Reply<Vec<Answer>>) {
        let group = self.new_group(parcels.len(), GroupReply::Submit(reply));
        for (position, parcel) in parcels.into_iter().enumerate() {
            self.lanes.push_api(Queued {
                parcel,
                origin: Origin::Part { group, position },
                glued: false,
            });
        }
    }

    pub(super) fn report(&mut self, parcels: Vec<Parcel>, reply: Reply<Reported>) {
        let group = self.new_group(parcels.len(), GroupReply::Report(reply));
        self.push_parts(group, parcels);
    }

    pub(super) fn new_group(&mut self, parts: usize, reply: GroupReply) -> u64 {
        let number = self.next_group;
        self.next_group += 1;
        let group = Group {
            outcomes: (0..parts).map(|_| None).collect(),
            left: parts,
            reply,
        };
        self.groups.insert(number, group);
        number
    }

    pub(super) fn push_parts(&mut self, group: u64, parcels: Vec<Parcel>) {
        for (position, parcel) in parcels.into_iter().enumerate() {
            self.lanes.push_urgent(Queued {
                parcel,
                origin: Origin::Part { group, position },
                glued: false,
            });
        }
    }

    /// Records the outcome of one command of a request, and returns the group when it is complete.
    pub(super) fn add_outcome(
        &mut self,
        group: u64,
        position: usize,
        outcome: (u64, Outcome),
    ) -> Option<Group> {
        let waiting = self.groups.get_mut(&group)?;
        if let Some(slot) = waiting.outcomes.get_mut(position)
            && slot.replace(outcome).is_none()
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
            GroupReply::Submit(reply) => drop(reply.send(Err(why))),
            GroupReply::Report(reply) => drop(reply.send(Err(why))),
            GroupReply::Count(reply) => drop(reply.send(Err(why))),
            GroupReply::Claim(id) => return Some((id, why)),
        }
        None
    }

    /// Counts the entry's small requests for the batching delay, because their clients may send more at once.
    pub(super) fn expect_callers(&mut self, entry: &[Queued<Origin>]) {
        let callers = entry.iter().filter(|it| {
            let is_call = matches!(
                it.origin,
                Origin::Part { position: 0, .. } | Origin::Grant { .. }
            );
            is_call && !it.glued && it.parcel.weight <= SMALL_CALL
        });
        let commands = entry.len() + self.lanes.len();
        self.lanes.gathering.answered(callers.count(), commands);
    }

    /// Returns the timestamp for an entry. In an unused cluster, maintenance commands get the epoch, so that they do
    /// not start log time.
    pub(super) fn stamp_of(&mut self, entry: &[Queued<Origin>]) -> Timestamp {
        let is_own = |queued: &Queued<Origin>| {
            matches!(
                queued.origin,
                Origin::Nobody | Origin::Renewal | Origin::Removal(_)
            )
        };
        if !self.time_has_begun {
            if entry.iter().all(is_own) {
                return Timestamp::EPOCH;
            }
            self.time_has_begun = true;
        }
        self.shared.clock.lock().stamp()
    }

    /// Runs `work` on a blocking thread and puts its result into the inbox.
    pub(super) fn spawn_job(&self, work: impl FnOnce() -> Result<Message, Fault> + Send + 'static) {
        let inbox = self.shared.inbox.clone();
        let (office, runtime) = (inbox.office(), Arc::clone(&self.shared.runtime));
        self.shared.runtime.spawn_blocking(Box::new(move || {
            let message = work().unwrap_or_else(Message::Failed);
            runtime.deliver(Box::new(move || inbox.push_result(office, message)));
        }));
    }

    /// A random number for the jitter of a retry delay.
    #[allow(clippy::cast_possible_truncation, reason = "any 32 bits of it will do")]
    pub(super) fn jitter(&self) -> u32 {
        self.shared.runtime.random_u64() as u32
    }
}
