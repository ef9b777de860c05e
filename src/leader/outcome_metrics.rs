//! Counts the outcomes of attempts, executions and occurrences for each queue. These metrics let operators alert on
//! dead letters, lost leases and skipped occurrences.
//!
//! Invariants:
//! 1. A log entry is counted only by the process that proposed it, when it applies the entry. So a leader change counts
//!    nothing twice. If a process dies, counts that it had not yet applied or exported are lost.
//! 2. [`QUEUES_MAX`] queues have permanent series, and a limited number of others have series while they have work. The rest
//!    are counted together.
//! 3. No series decreases, and neither does the sum of a metric's series.

use std::collections::{BTreeMap, BTreeSet};

use crate::busy_series::{BusySeries, queues_with_work};
use crate::metric::{MetricSample, Value};
use crate::metrics::{LeaderMetric, PAIRS_MAX};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Effect;
use punctual_model::execution::{AttemptOutcome, ExecutionState, FinalReason};
use punctual_model::schedule::SkipReason;
use punctual_state::memory::MemoryState;
use punctual_store::log::Position;

/// Maximum number of queues with permanent series in `/metrics`.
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

fn add_all(total: &mut OutcomeCounts, counts: OutcomeCounts) {
    for (end, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let value = total.entry(end).or_default();
        *value = value.saturating_add(count);
    }
}

fn add_finals(total: &mut [u64; 4], more: [u64; 4]) {
    for (count, more) in total.iter_mut().zip(more) {
        *count += more;
    }
}

/// The queues that have temporary time series in `/metrics` while they have work, and those that did not fit.
#[derive(Debug, Default)]
pub struct BusyQueues {
    /// The busy queues whose gauges are exported. The oldest queues' gauges are always exported as well.
    pub named: BTreeSet<QueueNo>,
    /// The busy queues that exceeded the limit on series. At least one metric counts them under the shared label
    /// [`OTHER`].
    pub omitted: BTreeSet<QueueNo>,
    pub limit: usize,
}

/// The summed counts of all temporary metric series that have ended, exported under the label value `_idle_N`. N goes
/// up whenever another ended series is added. If the label stayed the same, Prometheus would read the higher sums as
/// new events, and alert on them again.
#[derive(Debug, Default)]
struct EndedSeries {
    additions: u64,
    outcomes: OutcomeCounts,
    finals: [u64; 4],
}

impl EndedSeries {
    fn label(&self) -> String {
        format!("_idle_{}", self.additions)
    }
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
    busy_max: usize,
    /// Outcome counters for the queues that appear in `/metrics` only while they have work. A queue that has permanent
    /// counters in `queues` can be listed here too. That entry counts nothing, and only marks the queue as busy so that
    /// its gauges are exported.
    busy_queues: BusySeries<QueueNo, OutcomeCounts>,
    busy_pairs: BusySeries<(QueueNo, TenantNo), [u64; 4]>,
    ended: EndedSeries,
}

impl OutcomeMetrics {
    #[must_use]
    pub fn new(node: u64, busy_max: usize) -> Self {
        Self {
            node,
            since: None,
            queues: BTreeMap::new(),
            others: zero_counts(),
            pairs: BTreeMap::from([(None, [0; 4])]),
            busy_max,
            busy_queues: BusySeries::new(busy_max, zero_counts),
            busy_pairs: BusySeries::new(busy_max, || [0; 4]),
            ended: EndedSeries::default(),
        }
    }

    /// Call before proposing in `term`. Entries before this process's first term are not counted, because another
    /// process proposed and counted them.
    pub fn begin(&mut self, term: u64) {
        self.since.get_or_insert(term);
    }

    /// Counts the attempts, executions and skipped occurrences that an applied log entry reports as ended.
    pub fn record(&mut self, entry: Position, effects: &[Effect], now: Timestamp) {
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
                    self.add(*queue, CountedOutcome::Attempt(*outcome), 1, now);
                    if *is_retried {
                        self.add(*queue, CountedOutcome::Retry, 1, now);
                    }
                }
                Effect::AnnounceFinal {
                    queue,
                    state,
                    reason,
                    tenant,
                    ..
                } => {
                    self.add(*queue, CountedOutcome::Final(*state, *reason), 1, now);
                    let more = FINAL.map(|s| u64::from(s == *state));
                    add_finals(self.of_pair((*queue, *tenant), now), more);
                }
                Effect::NoteSkipped {
                    queue,
                    reason,
                    count,
                } => self.add(*queue, CountedOutcome::Skip(*reason), *count, now),
                _ => {}
            }
        }
    }

    fn add(&mut self, queue: QueueNo, end: CountedOutcome, count: u64, now: Timestamp) {
        let value = self.of(queue, Some(now)).entry(end).or_default();
        *value = value.saturating_add(count);
    }

    /// Counts executions that were removed from the history. A removal is not activity in the queue, so it neither
    /// creates a temporary metric series for the queue nor keeps one alive.
    pub fn add_removed(&mut self, queue: QueueNo, state: ExecutionState, count: u64) {
        let value = self
            .of(queue, None)
            .entry(CountedOutcome::Removal(state))
            .or_default();
        *value = value.saturating_add(count);
    }

    /// Returns the outcome counters of `queue`. If the limit on metric series leaves the queue without its own
    /// counters, returns the counters that all such queues share.
    fn of(&mut self, queue: QueueNo, worked_at: Option<Timestamp>) -> &mut OutcomeCounts {
        if self.queues.len() < QUEUES_MAX || self.queues.contains_key(&queue) {
            let earlier = || self.busy_queues.remove(queue).unwrap_or_else(zero_counts);
            return self.queues.entry(queue).or_insert_with(earlier);
        }
        let own = match worked_at {
            Some(now) => self.busy_queues.touch(queue, now),
            None => self.busy_queues.get_mut(queue),
        };
        own.unwrap_or(&mut self.others)
    }

    fn of_pair(&mut self, pair: (QueueNo, TenantNo), now: Timestamp) -> &mut [u64; 4] {
        if self.pairs.len() <= PAIRS_MAX || self.pairs.contains_key(&Some(pair)) {
            let earlier = || self.busy_pairs.remove(pair).unwrap_or_default();
            return self.pairs.entry(Some(pair)).or_insert_with(earlier);
        }
        match self.busy_pairs.touch(pair, now) {
            Some(own) => own,
            None => self.pairs.entry(None).or_default(),
        }
    }

    /// Stops exporting metrics for deleted and idle queues, and starts exporting them for queues with work. If a
    /// deleted queue had permanent counters, they are added to [`OTHER`].
    pub fn review(&mut self, memory: &MemoryState, now: Timestamp) -> BusyQueues {
        let has_queue = |no: QueueNo| memory.queues.contains_key(&no);
        let has_pair = |(queue, tenant): (QueueNo, TenantNo)| {
            has_queue(queue) && memory.tenants.contains_key(&tenant)
        };
        for (_, counts) in self.queues.extract_if(.., |no, _| !has_queue(*no)) {
            add_all(&mut self.others, counts);
        }
        let deleted = self
            .pairs
            .extract_if(.., |pair, _| pair.is_some_and(|it| !has_pair(it)));
        for (_, counts) in Vec::from_iter(deleted) {
            add_finals(self.pairs.entry(None).or_default(), counts);
        }
        for no in memory.queues.keys().take(QUEUES_MAX) {
            self.of(*no, None);
        }
        let with_work = queues_with_work(memory);
        let (wanted, rest) = with_work.split_at(with_work.len().min(self.busy_max));
        let queues = self.busy_queues.review(wanted, has_queue, now);
        let pairs = self.busy_pairs.review(&[], has_pair, now);
        self.ended.additions += u64::from(!queues.is_empty() || !pairs.is_empty());
        for counts in queues {
            add_all(&mut self.ended.outcomes, counts);
        }
        for counts in pairs {
            add_finals(&mut self.ended.finals, counts);
        }
        let mut named = BTreeSet::from_iter(wanted.iter().copied());
        // Keep exporting the gauges of a queue that has finished its work, so that an autoscaler sees 0 and stops its
        // workers.
        for (no, _) in self.busy_queues.iter() {
            if named.len() < self.busy_max {
                named.insert(*no);
            }
        }
        let uncounted = self
            .busy_queues
            .omitted()
            .filter(|no| !self.queues.contains_key(no));
        BusyQueues {
            named,
            omitted: rest.iter().copied().chain(uncounted).collect(),
            limit: self.busy_max,
        }
    }

    /// Returns the metrics for finished executions by queue, tenant and state. Call [`Self::review`] first.
    #[must_use]
    pub fn list_pairs(&self, memory: &MemoryState) -> Vec<MetricSample> {
        let names = |pair: Option<(QueueNo, TenantNo)>| {
            let (queue, tenant) = pair?;
            Some((
                memory.queues.get(&queue)?.id.as_str(),
                memory.tenants.get(&tenant)?.id.as_str(),
            ))
        };
        let permanent = self.pairs.iter().map(|(pair, counts)| (*pair, counts));
        let busy = self
            .busy_pairs
            .iter()
            .map(|(pair, counts)| (Some(*pair), counts));
        let own = permanent
            .chain(busy)
            .map(|(pair, counts)| (names(pair).unwrap_or((OTHER, OTHER)), counts));
        let (label, finals) = (self.ended.label(), &self.ended.finals);
        let ended = (*finals != [0; 4]).then_some(((label.as_str(), OTHER), finals));
        let mut all = Vec::new();
        for ((queue, tenant), counts) in own.chain(ended) {
            for (state, count) in FINAL.iter().zip(counts) {
                all.push(
                    LeaderMetric::TenantFinished
                        .sample(&[queue, tenant, state.as_str()], Value::Whole(*count)),
                );
            }
        }
        all
    }

    /// Returns each queue's outcome counters as metric samples. Call [`Self::review`] first.
    #[must_use]
    pub fn list(&self, memory: &MemoryState) -> Vec<MetricSample> {
        let named = |(no, counts)| Some((memory.queues.get(no)?.id.as_str(), counts));
        let busy = self
            .busy_queues
            .iter()
            .filter(|(no, _)| !self.queues.contains_key(no));
        let label = self.ended.label();
        let own = self.queues.iter().chain(busy).filter_map(named);
        own.chain([
            (OTHER, &self.others),
            (label.as_str(), &self.ended.outcomes),
        ])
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
        let mut ends = OutcomeMetrics::new(3, 0);
        ends.record(at(4, 3), &[skipped(1)], Timestamp::EPOCH);
        assert!(
            ends.queues.is_empty(),
            "a former process of the node proposed it"
        );
        ends.begin(5);
        ends.begin(8);
        ends.record(at(4, 3), &[skipped(1)], Timestamp::EPOCH);
        ends.record(at(6, 2), &[skipped(1)], Timestamp::EPOCH);
        assert!(ends.queues.is_empty());
        ends.record(at(5, 3), &[skipped(1)], Timestamp::EPOCH);
        ends.record(at(8, 3), &[skipped(1)], Timestamp::EPOCH);
        assert_eq!(ends.queues[&QueueNo(1)][&SKIP], 4);
    }

    #[test]
    fn counts_survive_queue_deletion_and_the_series_limit() {
        let mut ends = OutcomeMetrics::new(3, 0);
        ends.begin(1);
        for queue in 0..300 {
            ends.record(at(1, 3), &[skipped(queue)], Timestamp::EPOCH);
        }
        assert_eq!(ends.queues.len(), QUEUES_MAX);
        assert_eq!(ends.others[&SKIP], 400);
        // None of these queues exists in the state, so their counts move to `_other`.
        ends.review(&MemoryState::default(), Timestamp::EPOCH);
        let all = ends.list(&MemoryState::default());
        assert_eq!(ends.others[&SKIP], 600);
        assert_eq!(all.len(), EXPECTED.len());
    }
}
