//! Submits members of sequences to the ordinary workers, cancels and replays some, and continues held sequences.
//!
//! [`crate::workload::scheduler::sequence_order`] checks the order.

use parking_lot::Mutex;
use punctual_base::ids::{ExecutionId, TenantId, TenantNo};
use punctual_leader::Leader;
use punctual_model::command::executions::{
    CancelExecution, CancelMode, DeleteExecution, ExecutionCommand, ReplayExecution,
};
use punctual_model::command::outcome::Outcome;
use punctual_model::command::{Command, Envelope, Expect};
use punctual_model::sequence::{OnFailure, SequenceSpec};
use rand::RngExt;

use super::{Client, answered, envelope};

const KEYS: [&str; 3] = ["a", "b", "c"];
/// A sequence with this many waiting members gets no more, so that it drains in time.
const LONG: u64 = 3;
/// Number of the latest members from which the client picks one to cancel or replay.
const RECENT: usize = 12;

fn replay(id: ExecutionId) -> Envelope {
    envelope(Command::Execution(ExecutionCommand::Replay(
        ReplayExecution {
            tenant: TenantId::default_tenant(),
            id,
            force: false,
            traceparent: None,
        },
    )))
}

fn discard(id: ExecutionId) -> Envelope {
    envelope(Command::Execution(ExecutionCommand::Delete(
        DeleteExecution {
            tenant: TenantId::default_tenant(),
            id,
            dead_only: true,
        },
    )))
}

fn cancel(id: ExecutionId, mode: CancelMode) -> Envelope {
    envelope(Command::Execution(ExecutionCommand::Cancel(
        CancelExecution {
            tenant: TenantId::default_tenant(),
            id,
            mode,
            expect: Expect::Any,
        },
    )))
}

impl Client {
    /// Runs until `stop`, because a held sequence would keep the queue from draining.
    pub(super) async fn use_sequences(mut self, stop: &Mutex<bool>) {
        let mut known: Vec<ExecutionId> = Vec::new();
        while !*stop.lock() {
            self.pause(30..200).await;
            let Some((leader, replica)) = self.leader() else {
                continue;
            };
            let key = KEYS[self.rng.random_range(0..KEYS.len())];
            let found = replica.read().sequence(TenantNo::DEFAULT, key);
            let (is_over, choice) = (self.world.is_chaos_over(), self.rng.random_range(0..8));
            let commands = match found.ok().flatten() {
                Some(held) if held.hold.is_some() && (is_over || choice < 2) => {
                    vec![discard(held.first)]
                }
                Some(held) if held.hold.is_some() && choice < 4 => vec![replay(held.first)],
                _ if is_over => continue,
                Some(sequence) if sequence.waiting >= LONG => {
                    let back = self.rng.random_range(0..RECENT);
                    match (known.iter().rev().nth(back).cloned(), choice) {
                        (Some(id), 0) => vec![cancel(id, CancelMode::Now)],
                        (Some(id), 1) => vec![cancel(id, CancelMode::Request)],
                        (Some(id), _) => vec![replay(id)],
                        (None, _) => continue,
                    }
                }
                _ => (0..3).map(|_| self.member(&leader, key)).collect(),
            };
            for answer in answered(leader.submit(commands)).await.unwrap_or_default() {
                if let Outcome::Submitted { execution, .. } = answer.outcome {
                    known.push(execution);
                }
            }
        }
    }

    /// A submission with a random delay and priority. Half of them become dead letters if their first attempt fails.
    fn member(&mut self, leader: &Leader, key: &str) -> Envelope {
        let mut job = self.submission(leader);
        if let Command::Execution(ExecutionCommand::Submit(it)) = &mut job.command {
            if self.rng.random_bool(0.5) {
                it.template.retry.max_attempts = 1;
            }
            it.sequence = Some(SequenceSpec {
                key: key.to_owned(),
                on_failure: match self.rng.random_range(0..3) {
                    0 => OnFailure::Continue,
                    _ => OnFailure::Hold,
                },
                previous: None,
            });
        }
        job
    }
}
