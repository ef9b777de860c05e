//! Checks the `groups` workload after all work has ended. The checks derive the expected results from the execution
//! history, not from the rows that batches and chains keep.
//!
//! Invariants:
//! 1. A batch's counters equal a recount of its executions, and every acknowledged member is among them.
//! 2. A follow-up is submitted exactly once if the batch's result requires it, and never while a member is open.
//! 3. A chained schedule has one recorded outcome for each scheduled time of its first parent.
//! 4. A chained schedule runs only after its parents have ended as required, and does run once they have all succeeded.
//! 5. A run on every host has one execution for each known host, which only that host gets. An absent host counts as
//!    missed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::batch::{BatchId, Counts, JobBatch};
use punctual_model::dependency::RunIf;
use punctual_model::execution::{Cause, ExecutionState, FinalExecution};
use punctual_model::history::LedgerRow;
use punctual_model::host::Host;
use punctual_state::replica::Replica;
use punctual_store::{Direction, Family, KeyRange, value};

use crate::sim::counters::Counters;

/// The timed schedule at the top of the chain.
pub(super) const TOP: &str = "top";
/// The chained schedules, each with its parents and condition.
pub(super) const CHAIN: [(&str, &[&str], RunIf); 5] = [
    ("report", &["bottom"], RunIf::Ended),
    ("alert", &["right", "left"], RunIf::Failed),
    ("bottom", &["left", "right"], RunIf::Succeeded),
    ("left", &[TOP], RunIf::Succeeded),
    ("right", &[TOP], RunIf::Succeeded),
];
/// A host that registers once, and never claims again.
pub(super) const DEAD_HOST: &str = "host-dead";
/// The limit on hosts that run at a time.
pub(super) const HOSTS_AT_ONCE: u32 = 2;

/// The acknowledged batches, each with its acknowledged members.
pub(super) type AcknowledgedBatches = BTreeMap<BatchId, BTreeSet<ExecutionId>>;

/// A range of scheduled times with the same outcome: the first time, the last time, and their count.
type OccurrenceRange = (Timestamp, Timestamp, u64);

/// The finished executions and occurrence history read from the store.
#[derive(Default)]
struct History {
    ended: Vec<FinalExecution>,
    /// The occurrence history of each schedule, without replays.
    occurrences: BTreeMap<String, Vec<OccurrenceRange>>,
}

/// Returns every invariant that `replica` violates.
pub(super) fn check(
    replica: &Replica,
    acknowledged: &AcknowledgedBatches,
    counters: &Counters,
) -> Result<Vec<String>, Fault> {
    let history = History::read(replica)?;
    let mut wrong = Vec::new();
    let mut batches = acknowledged.clone();
    for job in history.ended.iter().map(|done| &done.execution) {
        let own = job.is_host_run().then_some(&job.id);
        let after = job.links.as_ref().and_then(|l| l.after_batch.as_ref());
        if let Some(id) = own.or(after).or(job.membership().map(|m| &m.batch)) {
            batches.entry(id.clone()).or_default();
        }
    }
    let hosts = replica.read().hosts(None)?;
    for (id, members) in &batches {
        let found = match replica.read().batch(TenantNo::DEFAULT, id)? {
            None => vec!["it is gone".to_owned()],
            Some(batch) => {
                counters.add(&format!("batches_{}", batch.state().as_str()), 1);
                let mut found = history.recount(&batch, members);
                found.extend(history.follow_ups(&batch, counters));
                found.extend(history.hosts(&batch, &hosts, counters));
                found
            }
        };
        wrong.extend(found.iter().map(|what| format!("batch {id}: {what}")));
    }
    // After a clock was set back, even an unchained schedule can record the same time as skipped twice.
    let is_corrected = replica.memory().cluster.corrections.latest().is_some();
    for (id, parents, run_if) in CHAIN {
        let mut found = history.chained_runs(id, parents, run_if, counters);
        if !is_corrected {
            found.extend(history.outcomes(id, parents[0]));
        }
        wrong.extend(found.iter().map(|what| format!("schedule {id}: {what}")));
    }
    Ok(wrong)
}

fn was_open(done: &FinalExecution, at: Timestamp) -> bool {
    done.execution.created_at < at && at < done.finished_at
}

impl History {
    fn read(replica: &Replica) -> Result<Self, Fault> {
        let (view, ..) = replica.view();
        let everything = KeyRange {
            from: Vec::new(),
            to: None,
        };
        let mut rows = Vec::new();
        let mut collect = |key: &[u8], bytes: &[u8]| {
            rows.push((key.to_vec(), bytes.to_vec()));
            ControlFlow::Continue(())
        };
        view.scan(
            Family::History,
            &everything,
            Direction::Forward,
            &mut collect,
        )?;
        let mut history = Self::default();
        // A history key starts with the retention period, time bucket, tenant and row type (see STORAGE.md). Occurrence
        // keys continue with the schedule id and a zero byte.
        for (key, bytes) in rows {
            match key.get(9..) {
                Some([b'E', ..]) => history.ended.push(value::decode(&bytes)?),
                Some([b'O', rest @ ..]) => {
                    let id = rest.split(|byte| *byte == 0).next().unwrap_or_default();
                    let id = String::from_utf8_lossy(id).into_owned();
                    let occurrences = history.occurrences.entry(id).or_default();
                    occurrences.extend(span(value::decode(&bytes)?));
                }
                _ => {}
            }
        }
        Ok(history)
    }

    /// The executions of a batch, including those that were replayed.
    fn members<'a>(&'a self, batch: &'a JobBatch) -> impl Iterator<Item = &'a FinalExecution> {
        let is_in = |done: &&FinalExecution| {
            let member = done.execution.membership();
            member.is_some_and(|member| member.batch == batch.id)
        };
        self.ended.iter().filter(is_in)
    }

    fn recount(&self, batch: &JobBatch, acknowledged: &BTreeSet<ExecutionId>) -> Vec<String> {
        let mut counts = Counts::default();
        let mut lost = acknowledged.clone();
        for done in self.members(batch) {
            lost.remove(&done.execution.id);
            match done.execution.state {
                _ if done.replayed_as.is_some() => {}
                ExecutionState::Succeeded => counts.succeeded += 1,
                ExecutionState::DeadLettered => counts.dead_lettered += 1,
                ExecutionState::Expired => counts.expired += 1,
                _ => counts.cancelled += 1,
            }
        }
        let mut wrong: Vec<_> = lost.iter().map(|id| format!("{id} is lost")).collect();
        if counts != batch.counts {
            wrong.push(format!("it has {:?}, not {counts:?}", batch.counts));
        }
        if batch.ended_at.is_none() {
            wrong.push("it has not ended".to_owned());
        }
        wrong
    }

    fn follow_ups(&self, batch: &JobBatch, counters: &Counters) -> Vec<String> {
        let mut wrong = Vec::new();
        // A retry reopens a batch that has failed, and it can then succeed or be cancelled.
        let may_have_failed = self.members(batch).any(|done| {
            done.execution.state == ExecutionState::DeadLettered
                && (done.replayed_as.is_some() || batch.cancel.is_some())
        });
        for (run_if, _) in &batch.follow_ups {
            let jobs = self.ended.iter().map(|done| &done.execution);
            let submitted: Vec<_> = jobs
                .filter(|job| job.template.kind.as_str() == run_if.as_str())
                .filter(|job| {
                    let links = job.links.as_ref();
                    links.is_some_and(|links| links.after_batch.as_ref() == Some(&batch.id))
                })
                .collect();
            counters.add("follow_ups", submitted.len() as u64);
            // A batch that fails again after a retry can resubmit its follow-up jobs. This includes failures of jobs
            // that a replayed job added to the batch.
            let first = submitted.iter().map(|job| job.created_at).min();
            let later_failures = self.members(batch).filter(|done| {
                let job = &done.execution;
                job.state != ExecutionState::Succeeded && first <= Some(job.created_at)
            });
            let most = 1 + later_failures.count();
            let allowed = match batch.state().meets(*run_if) {
                true if *run_if == RunIf::Succeeded => 1..=1,
                true => 1..=most,
                false if may_have_failed && *run_if != RunIf::Succeeded => 0..=most,
                false => 0..=0,
            };
            if !allowed.contains(&submitted.len()) {
                let (count, state) = (submitted.len(), batch.state());
                wrong.push(format!("{count} follow-ups for {run_if:?} after {state:?}"));
            }
            for job in submitted {
                if self.members(batch).any(|m| was_open(m, job.created_at)) {
                    wrong.push(format!("{} was submitted before the end", job.id));
                }
            }
        }
        wrong
    }

    fn hosts(&self, batch: &JobBatch, known: &[Host], counters: &Counters) -> Vec<String> {
        let Some(run) = self.ended.iter().find(|run| run.execution.id == batch.id) else {
            return Vec::new();
        };
        let mut wrong = Vec::new();
        for host in known {
            let jobs = self.members(batch).map(|done| &done.execution);
            let own: Vec<_> = jobs.filter(|job| job.host() == Some(&host.name)).collect();
            let least = usize::from(host.first_seen_at < batch.created_at);
            if !(least..=1).contains(&own.len()) {
                wrong.push(format!("{} has {} executions", host.name, own.len()));
            }
            for job in own {
                let is_missed = job.state == ExecutionState::Expired;
                counters.add(
                    if is_missed {
                        "hosts_missed"
                    } else {
                        "hosts_run"
                    },
                    1,
                );
                let is_elsewhere = job.attempts.iter().any(|a| a.worker.as_str() != host.name);
                if is_elsewhere || (host.name == DEAD_HOST && !is_missed) {
                    wrong.push(format!("{} did not run {job:?}", host.name));
                }
            }
        }
        for done in self.members(batch) {
            let at = done.execution.created_at;
            let is_open = |m: &&FinalExecution| m.execution.created_at <= at && at < m.finished_at;
            if self.members(batch).filter(is_open).count() > HOSTS_AT_ONCE as usize {
                wrong.push(format!("too many hosts ran at {at}"));
            }
            if run.finished_at < done.finished_at {
                wrong.push(format!("the run ended before {}", done.execution.id));
            }
        }
        if run.execution.state == ExecutionState::Succeeded {
            wrong.push("the run succeeded although a host was missed".to_owned());
        }
        wrong
    }

    /// A schedule's executions by scheduled time, including replays.
    fn runs(&self, schedule: &str) -> BTreeMap<Timestamp, Vec<&FinalExecution>> {
        let mut runs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for done in &self.ended {
            if let Some(occurrence) = &done.execution.occurrence
                && occurrence.schedule.as_str() == schedule
                && let Some(at) = occurrence.nominal_at
            {
                runs.entry(at).or_default().push(done);
            }
        }
        runs
    }

    fn chained_runs(
        &self,
        id: &str,
        parents: &[&str],
        run_if: RunIf,
        counters: &Counters,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        let (own, parents) = (self.runs(id), parents.iter().map(|id| self.runs(id)));
        let parents: Vec<_> = parents.collect();
        // For each parent, whether it had ended in one of `states` by the time `by`.
        let ended = |at: Timestamp, by: Timestamp, states: &[ExecutionState]| -> Vec<bool> {
            let counts = |run: &&FinalExecution| {
                run.finished_at <= by && states.contains(&run.execution.state)
            };
            let runs = parents.iter().map(|runs| runs.get(&at));
            runs.map(|runs| runs.is_some_and(|runs| runs.iter().any(counts)))
                .collect()
        };
        let (succeeded, failed) = (ExecutionState::Succeeded, ExecutionState::DeadLettered);
        for (at, runs) in &own {
            let jobs = runs.iter().map(|run| &run.execution);
            let first: Vec<_> = jobs.filter(|job| job.replay_of.is_none()).collect();
            let [job] = first[..] else {
                wrong.push(format!("{at} ran {} times", first.len()));
                continue;
            };
            counters.add("chained_runs", 1);
            let by = job.created_at;
            let is_met = match run_if {
                RunIf::Succeeded => !ended(*at, by, &[succeeded]).contains(&false),
                RunIf::Failed => ended(*at, by, &[failed]).contains(&true),
                RunIf::Ended => true,
            };
            if !is_met || ended(*at, by, &[succeeded, failed]).contains(&false) {
                wrong.push(format!("{at} ran before its parents had ended as required"));
            }
        }
        for at in parents.first().into_iter().flat_map(BTreeMap::keys) {
            let is_owed = !ended(*at, Timestamp::MAX, &[succeeded]).contains(&false);
            if is_owed && run_if != RunIf::Failed && !own.contains_key(at) {
                wrong.push(format!("{at} did not run, although its parents succeeded"));
            }
        }
        wrong
    }

    /// Compares a schedule's occurrence history with that of its first parent.
    fn outcomes(&self, id: &str, parent: &str) -> Vec<String> {
        let occurrences = |id: &str| self.occurrences.get(id).cloned().unwrap_or_default();
        let (mut own, parent) = (occurrences(id), occurrences(parent));
        own.sort();
        let twice = own.windows(2).filter(|pair| pair[1].0 <= pair[0].1);
        let mut wrong: Vec<_> = twice.map(|p| format!("two outcomes: {p:?}")).collect();
        for at in parent.iter().flat_map(|(from, to, _)| [from, to]) {
            if !own.iter().any(|(from, to, _)| (from..=to).contains(&at)) {
                wrong.push(format!("{at} has no outcome"));
            }
        }
        let [own, parent] = [own, parent].map(|all| all.iter().map(|span| span.2).sum::<u64>());
        if own != parent {
            wrong.push(format!("{own} outcomes for {parent} nominal times"));
        }
        wrong
    }
}

/// The scheduled times that an occurrence history row covers. Returns `None` for a replay.
fn span(row: LedgerRow) -> Option<OccurrenceRange> {
    match row {
        LedgerRow::Ran {
            nominal_at, cause, ..
        } => (cause != Cause::Replay).then_some((nominal_at, nominal_at, 1)),
        LedgerRow::Skipped { record, .. } => Some((record.from, record.to, record.count)),
    }
}
