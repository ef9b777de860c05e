//! Checks that no member of a sequence starts before all earlier ones have ended.
//!
//! The order comes from the commands in the log. The check reads none of the rows in which the state machine keeps it.

use std::collections::BTreeMap;

use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::Command;
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::outcome::{GrantResult, Outcome, Written};
use punctual_model::execution::ExecutionState;
use punctual_model::sequence::OnFailure;
use punctual_state::reader::StoredExecution;
use punctual_state::replica::Replica;

use crate::sim::counters::Counters;

#[derive(Default)]
pub(super) struct SequenceOrder {
    /// The key and policy of every member so far.
    members: BTreeMap<ExecutionId, (String, OnFailure)>,
    /// Each sequence in order, from the member that started last.
    sequences: BTreeMap<String, Vec<ExecutionId>>,
}

impl SequenceOrder {
    /// Follows one command, and returns its violations. `replica` has applied the command's whole entry.
    pub(super) fn follow(
        &mut self,
        replica: &Replica,
        command: &Command,
        outcome: &Outcome,
        counters: &Counters,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        match (command, outcome) {
            (
                Command::Execution(command),
                Outcome::Submitted {
                    written: Written::Created,
                    execution,
                    ..
                },
            ) => self.add(command, execution, counters),
            (_, Outcome::Granted(results)) => {
                for result in results {
                    if let GrantResult::Granted(granted) = result {
                        wrong.extend(self.start(replica, &granted.lease.execution, counters));
                    }
                }
            }
            _ => {}
        }
        wrong
    }

    fn add(&mut self, command: &ExecutionCommand, id: &ExecutionId, counters: &Counters) {
        let (member, replayed) = match command {
            ExecutionCommand::Submit(submit) => {
                let spec = submit.sequence.as_ref();
                (spec.map(|it| (it.key.clone(), it.on_failure)), None)
            }
            ExecutionCommand::Replay(replay) => {
                (self.members.get(&replay.id).cloned(), Some(&replay.id))
            }
            _ => return,
        };
        let Some((key, on_failure)) = member else {
            return;
        };
        let sequence = self.sequences.entry(key.clone()).or_default();
        let holder = replayed.filter(|_| on_failure == OnFailure::Hold);
        match sequence.iter().position(|it| Some(it) == holder) {
            Some(place) => {
                sequence[place] = id.clone();
                counters.add("holds_replayed", 1);
            }
            None => sequence.push(id.clone()),
        }
        self.members.insert(id.clone(), (key, on_failure));
    }

    fn start(
        &mut self,
        replica: &Replica,
        id: &ExecutionId,
        counters: &Counters,
    ) -> Option<String> {
        let (key, _) = self.members.get(id)?;
        let sequence = self.sequences.get_mut(key)?;
        let Some(place) = sequence.iter().position(|it| it == id) else {
            return Some(format!("sequence {key}: {id} started after a later member"));
        };
        counters.add("members_started", 1);
        let earlier: Vec<_> = sequence.drain(..place).collect();
        for other in earlier {
            let holds = self.members[&other].1 == OnFailure::Hold;
            let found = replica.read().execution(TenantNo::DEFAULT, &other);
            let event = match found {
                Ok(Some(StoredExecution::Open(..))) => "ended",
                Ok(Some(StoredExecution::Final(done)))
                    if holds && done.execution.state == ExecutionState::DeadLettered =>
                {
                    "was replayed or discarded"
                }
                Ok(Some(StoredExecution::Final(_))) => continue,
                Ok(None) => {
                    counters.add("holds_discarded", 1);
                    continue;
                }
                Err(fault) => return Some(format!("execution {other}: {fault}")),
            };
            return Some(format!(
                "sequence {key}: {id} started before {other} {event}"
            ));
        }
        None
    }
}
