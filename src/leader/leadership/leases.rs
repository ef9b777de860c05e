//! Ends the leases that workers do not end themselves: expired ones, undelivered ones, and those of a worker that signs off.
//!
//! Workers cannot renew while the leader is stalled. So after a stall the leader first renews its leadership, which gives
//! every lease a fresh duration, and expires nothing until that is applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command_queues::QueuedCommand;
use crate::inbox::{LeaseIdentity, Reply, lease_identity};
use crate::leadership::StepDownReason;
use crate::leadership::start::leadership_command;
use crate::leadership::term::{CommandGroupReply, CommandOrigin, TermContext};
use crate::lease_timers::LeaseTimers;
use crate::metrics::LeaderMetric;
use crate::pacing::PacingKey;
use crate::row_weight::split_endings;
use crate::timing_wheel::tick_for;
use crate::workers::LeaseScope;
use punctual_base::ids::WorkerId;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Command;
use punctual_model::command::leases::{
    ExpireItem, ExpireLeases, ITEMS_MAX, LeaseCommand, LeaseRef, RevokeCause, RevokeLeases,
};
use punctual_state::memory::{LeaseKey, MemoryState};
use punctual_state::report_grace;

/// How often a lease is checked while its final report is paced.
const REPORT_WAIT: Millis = Millis::secs(1);

pub(super) struct LeaseExpiry {
    expiry: LeaseTimers,
    /// Leases whose timers fired while the leader was extending all leases after a stall.
    expired: Vec<LeaseKey>,
    /// When this node took over. Unlike the stored time, it does not move after a stall.
    failover_at: Timestamp,
    renewing: bool,
    renew_wanted: bool,
}

impl LeaseExpiry {
    pub(super) fn new(now: Timestamp, memory: &MemoryState, tick: Millis) -> Self {
        Self {
            expiry: LeaseTimers::rebuild(now, memory, tick),
            expired: Vec::new(),
            failover_at: memory.cluster.took_office_at,
            renewing: false,
            renew_wanted: false,
        }
    }

    pub(super) fn watch_lease(&mut self, key: LeaseKey, fencing_token: u64, ends_at: Timestamp) {
        self.expiry.watch(key, fencing_token, ends_at);
    }

    pub(super) fn forget_lease(&mut self, key: &LeaseKey, fencing_token: u64) {
        self.expiry.forget(key, fencing_token);
    }

    pub(super) fn expire(&mut self, term: &mut TermContext) {
        let mut fired = self.expiry.advance(term.now);
        if self.renewing {
            self.expired.append(&mut fired);
            return;
        }
        fired.append(&mut self.expired);
        if fired.is_empty() {
            return;
        }
        let mut over: BTreeMap<Option<PacingKey>, Vec<(LeaseKey, ExpireItem)>> = BTreeMap::new();
        let reported = term.paced_endings();
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        for key in fired {
            let Some(lease) = memory.leases.get(&key) else {
                continue;
            };
            let ends_at = match reported.contains(&(&lease.execution, lease.fencing_token)) {
                true => term.now.plus(REPORT_WAIT),
                false => memory.lease_wakes_at(lease),
            };
            let ends_at = match report_grace::ends_at(&memory, lease, self.failover_at) {
                Some(end) if memory.lease_ends_at(lease) < end => ends_at.max(end),
                _ => ends_at,
            };
            if ends_at > term.now {
                self.expiry.watch(key, lease.fencing_token, ends_at);
                continue;
            }
            let item = ExpireItem {
                tenant: lease.tenant,
                lease: LeaseRef {
                    execution: lease.execution.clone(),
                    attempt: lease.attempt,
                    fencing_token: lease.fencing_token,
                },
                draw: term.jitter(),
            };
            // The timer of an overdue job fires while its lease is valid. If that command were applied late, it could
            // end the lease ahead of a report that came in time.
            let (deadline, _) = lease.earliest_deadline(memory.cluster.took_office_at);
            let pacing = (deadline <= term.now).then_some(PacingKey::Expiries(lease.tenant));
            over.entry(pacing).or_default().push((key, item));
        }
        drop(memory);
        for (pacing, leases) in over {
            for chunk in leases.chunks(ITEMS_MAX) {
                let parts = split_endings(&term.shared, chunk.to_vec(), |it| Some(&it.1.lease));
                for (part, weight) in parts {
                    let (keys, items) = part.into_iter().unzip();
                    let command = Command::Lease(LeaseCommand::Expire(ExpireLeases { items }));
                    let pacing = pacing.filter(|_| weight >= term.shared.settings.paced_weight);
                    term.push_weighed(command, CommandOrigin::Expire(keys), weight, pacing);
                }
            }
        }
    }

    /// Sets new timers for the leases that did not expire because they were renewed meanwhile.
    pub(super) fn on_expire_outcome(&mut self, term: &TermContext, keys: Vec<LeaseKey>) {
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        for key in keys {
            if let Some(lease) = memory.leases.get(&key) {
                let soon = term.now.plus(Millis(50));
                let ends_at = memory.lease_wakes_at(lease).max(soon);
                self.expiry.watch(key, lease.fencing_token, ends_at);
            }
        }
    }

    pub(super) fn note_stall(&mut self) {
        self.renew_wanted = true;
    }

    /// After a stall or a slow commit, queues the command that extends all leases. No lease is expired until that
    /// command has been applied or has failed.
    pub(super) fn renew_leadership(&mut self, term: &mut TermContext) {
        if !self.renew_wanted || self.renewing {
            return;
        }
        self.renew_wanted = false;
        match leadership_command(term.shared.settings.node) {
            Ok(encoded) => {
                self.renewing = true;
                term.shared.metrics.add(LeaderMetric::Renewals, 1);
                term.commands.push_urgent(QueuedCommand {
                    command: encoded,
                    origin: CommandOrigin::Renewal,
                    glued: false,
                });
            }
            Err(why) => term.ended = Some(StepDownReason::Unfit(why)),
        }
    }

    /// Records that the command that extends all leases after a stall has been applied or has failed.
    pub(super) fn renewed(&mut self) {
        self.renewing = false;
    }

    pub(super) fn reload_leases(&mut self, term: &TermContext, memory: &MemoryState) {
        let tick = tick_for(term.shared.runtime.clock().as_ref());
        self.expiry = LeaseTimers::rebuild(term.now, memory, tick);
    }

    pub(super) fn has_expired_all(&self, term: &TermContext) -> bool {
        self.expiry.next_at().is_none_or(|at| at > term.now) && self.expired.is_empty()
    }

    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        self.expiry.next_at()
    }

    pub(super) fn set_lease_gauge(&self, term: &TermContext) {
        term.shared
            .metrics
            .set(LeaderMetric::LeasesWatched, self.expiry.len());
    }
}

/// Releases leases that never reached their worker, without using up an attempt.
pub(super) fn release_undelivered(
    term: &mut TermContext,
    worker: &WorkerId,
    leases: &[LeaseIdentity],
) {
    if leases.is_empty() {
        return;
    }
    tracing::debug!(%worker, count = leases.len(), "the worker disconnected before it received its leases; returning the executions to the queue");
    for command in revocations(term, RevokeCause::Undelivered, leases) {
        term.push_urgent(command, CommandOrigin::Nobody);
    }
}

/// Revokes the leases that an only worker's predecessor left. Call it before anything fires, or the dead runs would make
/// their schedules skip a run.
pub(super) fn revoke_abandoned(term: &mut TermContext) {
    let Some((queue, worker)) = term.shared.settings.only_worker else {
        return;
    };
    for reports in term.shared.settings.saved_outcomes {
        term.push_urgent(reports.clone().into(), CommandOrigin::Nobody);
    }
    let abandoned: Vec<LeaseIdentity> = {
        let memory = term.shared.replica.memory();
        let queue = memory.queue_numbers.get(queue);
        let leases = memory.leases.values();
        leases
            .filter(|it| Some(&it.queue) == queue && it.worker.as_str() != worker)
            .map(|it| lease_identity(it))
            .collect()
    };
    for command in revocations(term, RevokeCause::Operator, &abandoned) {
        term.push_urgent(command, CommandOrigin::Nobody);
    }
}

/// Builds commands that revoke the given leases, skipping those that have ended or whose final report is paced.
fn revocations(term: &TermContext, cause: RevokeCause, leases: &[LeaseIdentity]) -> Vec<Command> {
    let memory = term.shared.replica.memory();
    let (mut items, reported) = (Vec::new(), term.paced_endings());
    for (tenant, execution, token) in leases {
        let live = memory
            .lease(*tenant, execution)
            .filter(|_| !reported.contains(&(execution, *token)));
        let Some(lease) = live.filter(|lease| lease.fencing_token == *token) else {
            continue;
        };
        items.push(ExpireItem {
            tenant: *tenant,
            lease: LeaseRef {
                execution: execution.clone(),
                attempt: lease.attempt,
                fencing_token: *token,
            },
            draw: term.jitter(),
        });
    }
    let revoke = |items: &[ExpireItem]| {
        Command::Lease(LeaseCommand::Revoke(RevokeLeases {
            cause,
            items: items.to_vec(),
        }))
    };
    items.chunks(ITEMS_MAX).map(revoke).collect()
}

pub(super) fn sign_off(
    term: &mut TermContext,
    worker: &WorkerId,
    scope: &LeaseScope,
    reply: Reply<u32>,
) {
    let names: Vec<LeaseIdentity> = {
        let memory = term.shared.replica.memory();
        let held = memory.leases_by_worker.get(worker).into_iter().flatten();
        let name = |key| {
            let lease = memory.leases.get(key).filter(|lease| scope.covers(lease))?;
            Some(lease_identity(lease))
        };
        held.filter_map(name).collect()
    };
    let commands = revocations(term, RevokeCause::SignOff, &names);
    if commands.is_empty() {
        let _gone = reply.send(Ok(0));
        return;
    }
    let group = term.new_group(commands.len(), CommandGroupReply::Count(reply));
    for (position, command) in commands.into_iter().enumerate() {
        term.push_urgent(command, CommandOrigin::Part { group, position });
    }
}
