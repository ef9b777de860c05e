//! Checks the lease and occurrence invariants for each log entry, once, on the first node that applies it.
//!
//! The checks compare the outcomes with the in-memory state before and after the entry, so they do not rely on the
//! state machine's own checks.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::command::codec;
use punctual_model::command::leases::{LeaseCommand, ReportAction};
use punctual_model::command::outcome::{GrantResult, Outcome, ReportResult};
use punctual_model::command::schedules::{ScheduleCommand, Step};
use punctual_model::command::{Command, CommandBatch};
use punctual_model::execution::ExecutionState;
use punctual_model::lease::Lease;
use punctual_state::replica::{CommandBatchResult, Replica};
use punctual_store::log::{LogBody, LogRecord};

use super::sequence_order::SequenceOrder;
use crate::sim::counters::Counters;

type Occurrence = (TenantNo, ScheduleId, u64, Timestamp);

#[derive(Default)]
struct CheckerState {
    last_index: u64,
    created: BTreeSet<Occurrence>,
    tokens: BTreeMap<ExecutionId, u64>,
    completed: BTreeMap<ExecutionId, u64>,
    order: SequenceOrder,
    wrong: Vec<String>,
}

/// Checks applied log entries, and collects the violations.
#[derive(Default)]
pub(super) struct EntryChecker(Mutex<CheckerState>);

/// An entry's commands, and the relevant state just before the entry is applied.
pub(super) struct StateBeforeEntry {
    index: u64,
    pub(super) batch: CommandBatch,
    /// Live leases on the executions that the entry names.
    leases: BTreeMap<ExecutionId, Lease>,
    became_leader_at: Timestamp,
}

impl EntryChecker {
    /// Captures the state before `entry` is applied. Returns `None` if any node has already applied it, or it has no
    /// commands.
    pub(super) fn before(&self, replica: &Replica, entry: &LogRecord) -> Option<StateBeforeEntry> {
        let index = entry.position.index;
        {
            let mut seen = self.0.lock();
            if index <= seen.last_index {
                return None;
            }
            seen.last_index = index;
        }
        let LogBody::Batch(bytes) = &entry.body else {
            return None;
        };
        let batch = codec::decode(bytes).ok()?;
        let memory = replica.memory();
        let mut leases = BTreeMap::new();
        for envelope in &batch.commands {
            for id in affected_executions(&envelope.command) {
                for lease in memory.leases_on(id) {
                    leases.insert(id.clone(), lease.clone());
                }
            }
        }
        Some(StateBeforeEntry {
            index,
            leases,
            became_leader_at: memory.cluster.took_office_at,
            batch,
        })
    }

    /// Checks an entry's outcomes after it was applied.
    pub(super) fn after(
        &self,
        replica: &Replica,
        before: &StateBeforeEntry,
        answer: Option<&Arc<dyn Any + Send + Sync>>,
        counters: &Counters,
    ) {
        let mut seen = self.0.lock();
        let index = before.index;
        let Some(answer) = answer.and_then(|a| a.downcast_ref::<CommandBatchResult>()) else {
            seen.wrong.push(format!("entry {index} has no outcomes"));
            return;
        };
        // The live leases, updated after each command of the entry.
        let mut live = before.leases.clone();
        for (envelope, outcome) in before.batch.commands.iter().zip(&answer.outcomes) {
            seen.command(&mut live, &envelope.command, outcome, counters);
            let wrong = seen
                .order
                .follow(replica, &envelope.command, outcome, counters);
            seen.wrong.extend(wrong);
        }
        seen.expiries(replica, before, answer.now);
    }

    /// The fencing token of the latest lease on execution `id`.
    pub(super) fn token(&self, id: &ExecutionId) -> Option<u64> {
        self.0.lock().tokens.get(id).copied()
    }

    /// Returns all violations found.
    pub(super) fn finish(&self) -> Vec<String> {
        self.0.lock().wrong.clone()
    }
}

impl CheckerState {
    /// Checks one command's outcome, and updates `live`, the set of live leases.
    fn command(
        &mut self,
        live: &mut BTreeMap<ExecutionId, Lease>,
        command: &Command,
        outcome: &Outcome,
        counters: &Counters,
    ) {
        match (command, outcome) {
            (Command::Schedule(ScheduleCommand::Fire(fire)), Outcome::Fired { .. }) => {
                let schedule = (fire.tenant, fire.id.clone(), fire.seen.incarnation);
                self.steps(&schedule, &fire.steps);
                counters.add("fired", 1);
            }
            (Command::Lease(LeaseCommand::Grant(_)), Outcome::Granted(results)) => {
                for result in results {
                    let GrantResult::Granted(granted) = result else {
                        counters.add("grants_refused", 1);
                        continue;
                    };
                    let lease = &*granted.lease;
                    counters.add("granted", 1);
                    self.grant(lease, live.insert(lease.execution.clone(), lease.clone()));
                }
            }
            (Command::Lease(LeaseCommand::Report(report)), Outcome::Reported(results)) => {
                for (item, result) in report.items.iter().zip(results) {
                    self.report(
                        item.lease.fencing_token,
                        &item.lease.execution,
                        &item.action,
                        result,
                    );
                    match result {
                        ReportResult::LeaseLost { .. } => counters.add("stale_tokens", 1),
                        ReportResult::Ok { state, .. } if *state != ExecutionState::Leased => {
                            live.remove(&item.lease.execution);
                        }
                        ReportResult::Ok { .. } => {}
                    }
                }
            }
            (Command::Lease(LeaseCommand::Expire(expire)), Outcome::Processed { done }) => {
                counters.add("lease_expiries", u64::from(*done));
                for item in &expire.items {
                    live.remove(&item.lease.execution);
                }
            }
            (Command::Lease(LeaseCommand::Revoke(revoke)), Outcome::Processed { done }) => {
                counters.add("leases_given_back", u64::from(*done));
                for item in &revoke.items {
                    live.remove(&item.lease.execution);
                }
            }
            (Command::Execution(_), _) => {
                // Cancelling is the only execution command that ends a lease.
                for id in affected_executions(command) {
                    live.remove(id);
                }
            }
            _ => {}
        }
    }

    fn steps(&mut self, schedule: &(TenantNo, ScheduleId, u64), steps: &[Step]) {
        for step in steps {
            if let Step::Create { planned, .. } = step {
                let (tenant, id, incarnation) = schedule.clone();
                let occurrence = (tenant, id, incarnation, planned.nominal_at);
                if !self.created.insert(occurrence.clone()) {
                    self.wrong
                        .push(format!("occurrence decided twice: {occurrence:?}"));
                }
            }
        }
    }

    fn grant(&mut self, lease: &Lease, live: Option<Lease>) {
        let (id, token) = (&lease.execution, lease.fencing_token);
        if let Some(other) = live {
            self.wrong.push(format!(
                "{id} was leased under {token} while {} lived",
                other.fencing_token
            ));
        }
        let last = self.tokens.insert(id.clone(), token);
        if last.is_some_and(|last| last >= token) {
            self.wrong
                .push(format!("the token of {id} did not grow: {last:?}, {token}"));
        }
    }

    fn report(
        &mut self,
        token: u64,
        id: &ExecutionId,
        action: &ReportAction,
        result: &ReportResult,
    ) {
        let is_complete = matches!(action, ReportAction::Complete { .. });
        if !is_complete || matches!(result, ReportResult::LeaseLost { .. }) {
            return;
        }
        let first = *self.completed.entry(id.clone()).or_insert(token);
        if first != token {
            self.wrong
                .push(format!("{id} was completed under {first} and {token}"));
        }
        let newest = self.tokens.get(id).copied();
        if newest != Some(token) {
            self.wrong.push(format!(
                "{id} was completed under {token}, newest is {newest:?}"
            ));
        }
    }

    /// Checks that no lease was expired before its deadline.
    fn expiries(&mut self, replica: &Replica, before: &StateBeforeEntry, now: Timestamp) {
        let memory = replica.memory();
        for envelope in &before.batch.commands {
            let Command::Lease(LeaseCommand::Expire(expire)) = &envelope.command else {
                continue;
            };
            for item in &expire.items {
                let id = &item.lease.execution;
                let Some(lease) = before.leases.get(id) else {
                    continue;
                };
                let ended = memory.lease(item.tenant, id).is_none();
                let meant = lease.fencing_token == item.lease.fencing_token;
                // Another command in the same entry may have ended the lease first.
                let alone = before.batch.commands.iter().all(|other| {
                    matches!(&other.command, Command::Lease(LeaseCommand::Expire(_)))
                        || !affected_executions(&other.command).contains(&id)
                });
                if ended && meant && alone && now < lease.ends_at(before.became_leader_at) {
                    self.wrong.push(format!("the lease on {id} expired early"));
                }
            }
        }
    }
}

/// Executions whose lease a command may touch.
fn affected_executions(command: &Command) -> Vec<&ExecutionId> {
    match command {
        Command::Lease(LeaseCommand::Grant(c)) => c.items.iter().map(|i| &i.execution).collect(),
        Command::Lease(LeaseCommand::Report(c)) => {
            c.items.iter().map(|i| &i.lease.execution).collect()
        }
        Command::Lease(LeaseCommand::Expire(c)) => {
            c.items.iter().map(|i| &i.lease.execution).collect()
        }
        Command::Lease(LeaseCommand::Revoke(c)) => {
            c.items.iter().map(|i| &i.lease.execution).collect()
        }
        Command::Execution(punctual_model::command::executions::ExecutionCommand::Cancel(c)) => {
            vec![&c.id]
        }
        Command::Admin(_)
        | Command::Schedule(_)
        | Command::Execution(_)
        | Command::Control(_)
        | Command::Operation(_) => Vec::new(),
    }
}
