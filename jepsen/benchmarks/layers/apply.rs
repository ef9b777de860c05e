//! Measures the state machine's CPU time per execution, without asserting anything. `scripts/bench --layers` prints the
//! results.

#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "it prints rounded figures"
)]

use nix::time::{ClockId, clock_gettime};

use super::{complete, fail, grant_command, reference, report_command, submission, submit_command};
use crate::apply::apply_batch;
use crate::memory::MemoryState;
use punctual_base::ids::ExecutionId;
use punctual_model::command::leases::{GrantItem, ReportItem};
use punctual_model::command::outcome::{GrantResult, Outcome};
use punctual_model::command::{Command, CommandBatch, Envelope, codec};
use punctual_model::lease::Lease;
use punctual_store::log::Position;
use punctual_store::{Family, MemStore, StateStore, WriteBatch, keys, value};

const EXECUTIONS: usize = 51_200;
const ENTRY: usize = 256;
const CLAIM: usize = 16;

/// Seconds of CPU time of this thread.
fn cpu() -> f64 {
    let at = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("the clock reads");
    at.tv_sec() as f64 + at.tv_nsec() as f64 / 1e9
}

struct Bench<S> {
    store: S,
    state: MemoryState,
    index: u64,
    decode: f64,
    apply: f64,
    write: f64,
    keys: usize,
}

impl<S: StateStore> Bench<S> {
    fn new(store: S) -> Self {
        let mut state = MemoryState::load(&store).expect("loads");
        state.cluster.office_term = 1;
        let mut leadership = WriteBatch::default();
        let row = value::encode(&state.cluster).expect("encodes");
        leadership.put(Family::Meta, keys::CLUSTER.to_vec(), row);
        store.write(leadership).expect("writes");
        Self {
            store,
            state,
            index: 0,
            decode: 0.0,
            apply: 0.0,
            write: 0.0,
            keys: 0,
        }
    }

    fn entry(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        self.index += 1;
        let batch = CommandBatch {
            proposed_at: super::START,
            term: 1,
            commands: commands.into_iter().map(Envelope::leader).collect(),
        };
        let bytes = codec::encode(&batch).expect("encodes");
        let position = Position {
            term: 1,
            leader: 1,
            index: self.index,
        };
        let start = cpu();
        let batch = codec::decode(&bytes).expect("decodes");
        let decoded = cpu();
        let applied = apply_batch(&mut self.state, &self.store, position, &batch).expect("applies");
        let done = cpu();
        self.keys += applied.writes.ops.len();
        self.store.write(applied.writes).expect("writes");
        self.decode += decoded - start;
        self.apply += done - decoded;
        self.write += cpu() - done;
        applied.outcomes
    }

    fn print_costs(&mut self, what: &str) {
        let each = |seconds: f64| seconds * 1e6 / EXECUTIONS as f64;
        println!(
            "{what:<28} decode {:>5.2} µs  apply {:>5.2} µs  write {:>5.2} µs  {:.2} keys, each",
            each(self.decode),
            each(self.apply),
            each(self.write),
            self.keys as f64 / EXECUTIONS as f64,
        );
        (self.decode, self.apply, self.write, self.keys) = (0.0, 0.0, 0.0, 0);
    }

    fn create(&mut self) -> Vec<ExecutionId> {
        let mut created = Vec::with_capacity(EXECUTIONS);
        for _ in 0..EXECUTIONS / ENTRY {
            let mut submission = submission(super::START);
            submission.template.payload = vec![b'7'; 100];
            let outcomes = self.entry(vec![submit_command(submission); ENTRY]);
            created.extend(outcomes.into_iter().map(|outcome| match outcome {
                Outcome::Submitted { execution, .. } => execution,
                other => panic!("{other:?}"),
            }));
        }
        created
    }

    fn grant(&mut self, ids: &[ExecutionId]) -> Vec<Lease> {
        let mut leases = Vec::with_capacity(EXECUTIONS);
        for entry in ids.chunks(ENTRY) {
            let claims = entry.chunks(CLAIM).enumerate().map(|(n, claim)| {
                let item = |id: &ExecutionId| GrantItem {
                    queue: punctual_base::ids::QueueNo::DEFAULT,
                    tenant: super::TENANT,
                    execution: id.clone(),
                };
                let request = "0123456789abcdef0123456789abcdef";
                grant_command(
                    &format!("w{n}"),
                    Some(request),
                    claim.iter().map(item).collect(),
                )
            });
            for outcome in self.entry(claims.collect()) {
                let Outcome::Granted(results) = outcome else {
                    panic!("a grant is answered by items");
                };
                leases.extend(results.into_iter().map(|result| match result {
                    GrantResult::Granted(granted) => (*granted.lease).clone(),
                    refused => panic!("{refused:?}"),
                }));
            }
        }
        leases
    }

    fn report(&mut self, leases: &[Lease], action: &punctual_model::command::leases::ReportAction) {
        for entry in leases.chunks(ENTRY) {
            let reports = entry.chunks(CLAIM).map(|held| {
                let item = |lease: &Lease| ReportItem {
                    lease: reference(lease),
                    action: action.clone(),
                };
                let worker = held[0].worker.as_str().to_owned();
                report_command(&worker, held.iter().map(item).collect())
            });
            self.entry(reports.collect());
        }
    }

    fn run(&mut self) {
        let ids = self.create();
        self.print_costs("create");
        let leases = self.grant(&ids);
        self.print_costs("grant");
        self.report(&leases, &complete());
        self.print_costs("complete");
        let ids = self.create();
        let leases = self.grant(&ids);
        self.print_costs("create and grant");
        self.report(&leases, &fail());
        self.print_costs("fail");
    }
}

#[test]
#[ignore = "prints figures"]
fn speed_of_apply_in_memory() {
    Bench::new(MemStore::new()).run();
}

#[cfg(feature = "disk")]
#[test]
#[ignore = "prints figures"]
fn speed_of_apply_on_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let memory = punctual_rocks::RocksResourceLimits::default();
    let store = punctual_rocks::RocksStore::open(dir.path(), &memory);
    Bench::new(store.expect("opens")).run();
}
