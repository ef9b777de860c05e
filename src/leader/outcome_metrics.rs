//! Counts the outcomes of attempts, executions and occurrences for each queue. These metrics let operators alert on
//! dead letters, lost leases and skipped occurrences.
//!
//! Invariants:
//! 1. A log entry is counted only by the process that proposed it, when it applies the entry. So a leader change counts
//!    nothing twice. If a process dies, counts that it had not yet applied or exported are lost.
//! 2. At most [`QUEUES_MAX`] queues have their own series. The others are counted together.

use std::collections::BTreeMap;

use crate::metric::{MetricSample, Value};
use crate::metrics::{LeaderMetric, PAIRS_MAX};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::outcome::Effect;
use punctual_model::execution::{AttemptOutcome, ExecutionState, FinalReason};
use punctual_model::schedule::SkipReason;
use punctual_state::memory::MemoryState;
use punctual_store::log::Position;

/// Maximum number of queues with their own series in `/metrics`.
pub const QUEUES_MAX: usize = 100;
/// The label value for all queues and tenants without their own series. It is not a valid queue or tenant name.
pub const OTHER: &str = "_other";

const FINAL: [ExecutionState; 4] = [
    ExecutionState::Succeeded,
    ExecutionState::DeadLettered,
    ExecutionState::Expired,
    ExecutionState::Cancelled,
];

/// An outcome that the metrics count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CountedOutcome {
    /// An attempt ended.
    Attempt(AttemptOutcome),
    /// An attempt failed and will be retried.
    Retry,
    /// An execution reached a final state.
    Final(ExecutionState, FinalReason),
    /// An occurrence was skipped.
    Skip(SkipReason),
    /// A finished execution was deleted from the history.
    Removal(ExecutionState),
}

/// Outcomes whose series are exported as 0 before they first occur.
const EXPECTED: [CountedOutcome; 33] = {
    use AttemptOutcome as Attempt;
    use ExecutionState as State;
    use FinalReason as Why;
    use SkipReason as Skip;
    [
        CountedOutcome::Attempt(Attempt::Succeeded),
        CountedOutcome::Attempt(Attempt::Failed),
        CountedOutcome::Attempt(Attempt::Released),
        CountedOutcome::Attempt(Attempt::Undelivered),
        CountedOutcome::Attempt(Attempt::LeaseExpired),
        CountedOutcome::Attempt(Attempt::StartUnconfirmed),
        CountedOutcome::Attempt(Attempt::AttemptTimeout),
        CountedOutcome::Attempt(Attempt::TotalTimeout),
        CountedOutcome::Attempt(Attempt::Cancelled),
        CountedOutcome::Attempt(Attempt::Revoked),
        CountedOutcome::Retry,
        CountedOutcome::Final(State::Succeeded, Why::Completed),
        CountedOutcome::Final(State::Cancelled, Why::CancelRequested),
        CountedOutcome::Final(State::Expired, Why::StartTimeout),
        CountedOutcome::Final(State::DeadLettered, Why::AttemptsExhausted),
        CountedOutcome::Final(State::DeadLettered, Why::MaxElapsed),
        CountedOutcome::Final(State::DeadLettered, Why::NonRetryable),
        CountedOutcome::Final(State::DeadLettered, Why::Poison),
        CountedOutcome::Final(State::DeadLettered, Why::TotalTimeout),
        CountedOutcome::Final(State::DeadLettered, Why::DependencyUnmet),
        CountedOutcome::Final(State::Cancelled, Why::DependencyUnmet),
        CountedOutcome::Final(State::Cancelled, Why::Removed),
        CountedOutcome::Skip(Skip::Paused),
        CountedOutcome::Skip(Skip::Overlap),
        CountedOutcome::Skip(Skip::Misfire),
        CountedOutcome::Skip(Skip::Calendar),
        CountedOutcome::Skip(Skip::DstGap),
        CountedOutcome::Skip(Skip::Quota),
        CountedOutcome::Skip(Skip::Superseded),
        CountedOutcome::Removal(State::Succeeded),
        CountedOutcome::Removal(State::Cancelled),
        CountedOutcome::Removal(State::Expired),
        CountedOutcome::Removal(State::DeadLettered),
    ]
};

impl CountedOutcome {
    fn sample(self, queue: &str, count: u64) -> MetricSample {
        let count = Value::Whole(count);
        match self {
            Self::Attempt(outcome) => {
                LeaderMetric::AttemptsEnded.sample(&[queue, outcome.as_str()], count)
            }
            Self::Retry => LeaderMetric::Retried.sample(&[queue], count),
            Self::Final(state, reason) => {
                LeaderMetric::Finished.sample(&[queue, state.as_str(), reason.as_str()], count)
            }
            Self::Skip(reason) => LeaderMetric::Skipped.sample(&[queue, reason.as_str()], count),
            Self::Removal(state) => LeaderMetric::Removed.sample(&[queue, state.as_str()], count),
        }
    }
}

/// The outcome counts of one queue.
type OutcomeCounts = BTreeMap<CountedOutcome, u64>;

fn zero_counts() -> OutcomeCounts {
    EXPECTED.iter().map(|end| (*end, 0)).collect()
}

#[derive(Debug)]
pub struct OutcomeMetrics {
    node: u64,
    /// The first term in which this process was leader.
    since: Option<u64>,
    queues: BTreeMap<QueueNo, OutcomeCounts>,
    others: OutcomeCounts,
    /// Finished executions per queue and tenant, indexed like [`FINAL`]. The key `None` collects deleted pairs and
    /// those over the series limit.
    pairs: BTreeMap<Option<(QueueNo, TenantNo)>, [u64; 4]>,
}

impl OutcomeMetrics {
    #[must_use]
    pub fn new(node: u64) -> Self {
        Self {
            node,
            since: None,
            queues: BTreeMap::new(),
            others: zero_counts(),
            pairs: BTreeMap::from([(None, [0; 4])]),
        }
    }

    /// Call before proposing in `term`. Entries before this process's first term are not counted, because another
    /// process proposed and counted them.
    pub fn begin(&mut self, term: u64) {
        self.since.get_or_insert(term);
    }

    /// Counts the attempts, executions and skipped occurrences that an applied log entry reports as ended.
    pub fn record(&mut self, entry: Position, effects: &[Effect]) {
        let is_own = entry.leader == self.node && self.since.is_some_and(|t| t <= entry.term);
        if !is_own {
            return;
        }
        for effect in effects {
            match effect {
                Effect::ForgetLease {
                    queue,
                    outcome,
                    is_retried,
                    ..
                } => {
                    self.add(*queue, CountedOutcome::Attempt(*outcome), 1);
                    if *is_retried {
                        self.add(*queue, CountedOutcome::Retry, 1);
                    }
                }
                Effect::AnnounceFinal {
                    queue,
                    state,
                    reason,
                    tenant,
                    ..
                } => {
                    self.add(*queue, CountedOutcome::Final(*state, *reason), 1);
                    self.add_to_pair(
                        Some((*queue, *tenant)),
                        FINAL.map(|s| u64::from(s == *state)),
                    );
                }
                Effect::NoteSkipped {
                    queue,
                    reason,
                    count,
                } => self.add(*queue, CountedOutcome::Skip(*reason), *count),
                _ => {}
            }
        }
    }

    pub fn add(&mut self, queue: QueueNo, end: CountedOutcome, count: u64) {
        let value = self.of(queue).entry(end).or_default();
        *value = value.saturating_add(count);
    }

    fn add_to_pair(&mut self, pair: Option<(QueueNo, TenantNo)>, more: [u64; 4]) {
        let has_space = self.pairs.len() <= PAIRS_MAX || self.pairs.contains_key(&pair);
        let counts = self.pairs.entry(pair.filter(|_| has_space)).or_default();
        for (count, more) in counts.iter_mut().zip(more) {
            *count += more;
        }
    }

    /// Returns the metrics for finished executions by queue, tenant and state.
    pub fn list_pairs(&mut self, memory: &MemoryState) -> Vec<MetricSample> {
        let names = |pair: Option<(QueueNo, TenantNo)>| {
            let (queue, tenant) = pair?;
            Some((
                memory.queues.get(&queue)?.id.as_str(),
                memory.tenants.get(&tenant)?.id.as_str(),
            ))
        };
        for (pair, counts) in std::mem::take(&mut self.pairs) {
            self.add_to_pair(names(pair).and(pair), counts);
        }
        let mut all = Vec::new();
        for (pair, counts) in &self.pairs {
            let (queue, tenant) = names(*pair).unwrap_or((OTHER, OTHER));
            for (state, count) in FINAL.iter().zip(counts) {
                all.push(
                    LeaderMetric::TenantFinished
                        .sample(&[queue, tenant, state.as_str()], Value::Whole(*count)),
                );
            }
        }
        all
    }

    /// Returns the queue's own counts, or the shared counts if the series limit is reached.
    fn of(&mut self, queue: QueueNo) -> &mut OutcomeCounts {
        let has_space = self.queues.len() < QUEUES_MAX;
        if has_space || self.queues.contains_key(&queue) {
            self.queues.entry(queue).or_insert_with(zero_counts)
        } else {
            &mut self.others
        }
    }

    /// Returns all counts as metrics. Counts of deleted queues move to [`OTHER`], so that totals never decrease.
    pub fn list(&mut self, memory: &MemoryState) -> Vec<MetricSample> {
        let is_deleted = |no: &QueueNo, _: &mut OutcomeCounts| !memory.queues.contains_key(no);
        for (_, counts) in self.queues.extract_if(.., is_deleted) {
            for (end, count) in counts {
                let value = self.others.entry(end).or_default();
                *value = value.saturating_add(count);
            }
        }
        for no in memory.queues.keys().take(QUEUES_MAX) {
            self.of(*no);
        }
        let named = |(no, counts)| Some((memory.queues.get(no)?.id.as_str(), counts));
        let own = self.queues.iter().filter_map(named);
        own.chain([(OTHER, &self.others)])
            .flat_map(|(queue, counts)| counts.iter().map(move |(end, n)| end.sample(queue, *n)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SKIP: CountedOutcome = CountedOutcome::Skip(SkipReason::Misfire);

    fn skipped(queue: u32) -> Effect {
        Effect::NoteSkipped {
            queue: QueueNo(queue),
            reason: SkipReason::Misfire,
            count: 2,
        }
    }

    fn at(term: u64, leader: u64) -> Position {
        Position {
            term,
            leader,
            index: 9,
        }
    }

    /// Every series must start at 0, because an alert on `increase()` misses the first event of a series that starts
    /// at 1.
    #[test]
    fn every_outcome_and_reason_has_a_series_before_it_happens() {
        for reason in FinalReason::ALL {
            let has_reason = |end: &CountedOutcome| matches!(end, CountedOutcome::Final(_, why) if why == reason);
            assert!(EXPECTED.iter().any(has_reason), "{reason:?}");
        }
        let attempts = AttemptOutcome::ALL
            .iter()
            .copied()
            .map(CountedOutcome::Attempt);
        let skips = SkipReason::ALL.iter().copied().map(CountedOutcome::Skip);
        let unmet =
            CountedOutcome::Final(ExecutionState::DeadLettered, FinalReason::DependencyUnmet);
        for end in attempts.chain(skips).chain([unmet]) {
            assert!(EXPECTED.contains(&end), "{end:?}");
        }
    }

    #[test]
    fn only_entries_that_this_process_proposed_count() {
        let mut ends = OutcomeMetrics::new(3);
        ends.record(at(4, 3), &[skipped(1)]);
        assert!(
            ends.queues.is_empty(),
            "a former process of the node proposed it"
        );
        ends.begin(5);
        ends.begin(8);
        ends.record(at(4, 3), &[skipped(1)]);
        ends.record(at(6, 2), &[skipped(1)]);
        assert!(ends.queues.is_empty());
        ends.record(at(5, 3), &[skipped(1)]);
        ends.record(at(8, 3), &[skipped(1)]);
        assert_eq!(ends.queues[&QueueNo(1)][&SKIP], 4);
    }

    #[test]
    fn counts_survive_queue_deletion_and_the_series_limit() {
        let mut ends = OutcomeMetrics::new(3);
        ends.begin(1);
        for queue in 0..300 {
            ends.record(at(1, 3), &[skipped(queue)]);
        }
        assert_eq!(ends.queues.len(), QUEUES_MAX);
        assert_eq!(ends.others[&SKIP], 400);
        // None of these queues exists in the state, so their counts move to `_other`.
        let all = ends.list(&MemoryState::default());
        assert_eq!(ends.others[&SKIP], 600);
        assert_eq!(all.len(), EXPECTED.len());
    }
}
