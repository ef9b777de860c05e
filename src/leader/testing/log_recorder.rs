//! Records the commands that a fake cluster commits, and checks their invariants.

use std::collections::BTreeMap;

use bytes::Bytes;

use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{GrantResult, Outcome};
use punctual_model::command::schedules::{ScheduleCommand, Step};
use punctual_model::command::{Command, CommandBatch, codec};
use punctual_state::replica::CommandBatchResult;

/// Statistics about committed commands. Recording an entry panics if it violates an invariant.
#[derive(Debug, Default)]
pub struct LogRecorder {
    /// How often each occurrence was fired.
    pub created: BTreeMap<(TenantNo, ScheduleId, Timestamp), u32>,
    /// Executions created by occurrences, in order.
    pub executions: Vec<ExecutionId>,
    /// The latest fencing token of each execution.
    tokens: BTreeMap<ExecutionId, u64>,
    /// When each execution was first leased.
    pub granted: Vec<(ExecutionId, Timestamp)>,
    /// Number of committed commands.
    pub commands: u64,
    /// Number of committed entries.
    pub entries: u64,
    /// Number of expired leases.
    pub expired: u32,
    /// Largest entry, in bytes.
    pub entry_max: usize,
    /// Whether a clock correction may have moved a schedule back in time. Commands may then repeat occurrences, which
    /// the state machine skips.
    is_retimed: bool,
}

impl LogRecorder {
    pub(super) fn entry(&mut self, bytes: &Bytes, answer: &CommandBatchResult) {
        let CommandBatch { commands, .. } = codec::decode(bytes).expect("it was encoded by us");
        self.entries += 1;
        self.commands += commands.len() as u64;
        self.entry_max = self.entry_max.max(bytes.len());
        assert!(commands.len() <= 256, "an entry is bounded");
        for (envelope, outcome) in commands.iter().zip(&answer.outcomes) {
            match (&envelope.command, outcome) {
                (
                    Command::Schedule(ScheduleCommand::Fire(fire)),
                    Outcome::Fired { created, .. },
                ) => {
                    if self.is_retimed && created.is_empty() {
                        continue;
                    }
                    self.executions.extend(created.iter().cloned());
                    for step in &fire.steps {
                        if let Step::Create { planned, .. } = step {
                            let name = (fire.tenant, fire.id.clone(), planned.nominal_at);
                            let times = self.created.entry(name).or_default();
                            *times += 1;
                            assert_eq!(*times, 1, "an occurrence is decided once");
                        }
                    }
                }
                (Command::Schedule(ScheduleCommand::Retime(_)), _) => self.is_retimed = true,
                (_, Outcome::Granted(results)) => self.grants(results, answer),
                (
                    Command::Lease(punctual_model::command::leases::LeaseCommand::Expire(_)),
                    Outcome::Processed { done },
                ) => self.expired += done,
                _ => {}
            }
        }
    }

    fn grants(&mut self, results: &[GrantResult], answer: &CommandBatchResult) {
        for result in results {
            let GrantResult::Granted(granted) = result else {
                continue;
            };
            let id = granted.lease.execution.clone();
            let token = granted.lease.fencing_token;
            let last = self.tokens.insert(id.clone(), token);
            assert!(last.is_none_or(|last| last < token), "tokens grow");
            if last.is_none() {
                self.granted.push((id, answer.now));
            }
        }
    }
}
