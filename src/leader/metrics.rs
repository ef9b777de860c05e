//! Defines the leader's metrics and stores their values. Metrics without labels are atomics in an array, so updates are
//! cheap.
//!
//! Invariant: the number of series is limited by [`PAIRS_MAX`], [`crate::outcome_metrics::QUEUES_MAX`] and
//! [`crate::busy_series`]. Further queues and tenants are counted together.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;

use crate::busy_series::BusySeries;
use crate::metric::{Kind, MetricSample, Unit, Value};
use crate::outcome_metrics::{OTHER, OutcomeMetrics};
use crate::recent_activity::RecentActivity;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::outcome::GroupEvent;
use punctual_state::memory::MemoryState;

/// Maximum number of (queue, tenant) pairs that have their own permanent time series in `/metrics`.
pub const PAIRS_MAX: usize = 200;
/// Upper bounds of the lateness buckets, in seconds.
const BOUNDS: [f64; 12] = [
    0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 30.0, 300.0, 3600.0,
];

crate::metrics! {
    /// The leader's metrics. Every node exports counters for the periods when it led. Only the current leader exports
    /// gauges.
    LeaderMetric {
        OldestDue: Gauge "oldest_due_age_seconds" Seconds []
            "How long the oldest due occurrence has been waiting to be fired or skipped."
            => "Alert if it is above 10 s for a minute: schedules are firing late. The usual cause is a full or slow disk. \
                `punctual_leader_due_backlog` shows how much is waiting.";
        Finished: Counter "executions_finished_total" Count ["queue" "state" "reason"]
            "Finished executions, by final state and reason."
            => "Alert on the state `dead_lettered`: a job failed permanently. `punctual execution dead-letters` shows the errors.";
        TenantFinished: Counter "tenant_executions_finished_total" Count ["queue" "tenant" "state"]
            "Finished executions, by queue and tenant.";
        AttemptsEnded: Counter "attempts_ended_total" Count ["queue" "outcome"]
            "Finished attempts, by outcome."
            => "Many `lease_expired` mean that workers die or renew too late. Many `undelivered` mean that workers disconnect before their claim returns.";
        Retried: Counter "executions_retried_total" Count ["queue"]
            "Failed attempts that will be retried.";
        Skipped: Counter "occurrences_skipped_total" Count ["queue" "reason"]
            "Scheduled times that did not run, by reason."
            => "The reasons `misfire` and `quota` mean that expected runs were missed. `punctual schedule occurrences ID` lists them.";
        ParentSkips: Counter "occurrences_skipped_by_parents_total" Count []
            "Scheduled times that did not run because a parent schedule did not end as required.";
        BatchesFinished: Counter "batches_finished_total" Count []
            "Batches that ended, including those of schedules with `each: host`.";
        HostsMissed: Counter "hosts_missed_total" Count []
            "Number of times that a host did not start its job in time, for schedules with `each: host`."
            => "The host's worker is down. Start it, or retire the host.";
        HostsRejected: Counter "hosts_rejected_total" Count []
            "Times that a host was not recorded because the limit `hosts` was reached."
            => "Alert on any increase: schedules with `each: host` do not run on the hosts over the limit. Retire hosts that no longer exist.";
        NotificationsDropped: Counter "notifications_dropped_total" Count []
            "Notifications that were dropped because their queue rejected them, or their channel tracked too many jobs."
            => "Alert on any increase. Check `punctual status`, the quotas, and `allowed_tenants` of the notifications' queue.";
        Removed: Counter "executions_removed_total" Count ["queue" "state"]
            "Finished executions deleted at the end of their retention."
            => "If the series with `state=dead_lettered` grows, dead letters are being deleted. Replay them sooner, or extend the retention.";
        PruningBacklog: Gauge "history_pruning_backlog_seconds" Seconds []
            "How far the deletion of expired history is behind; 0 when pruning has caught up."
            => "If this delay is above 10 minutes and growing, executions finish faster than they are pruned, so the disk fills. Check disk and CPU load.";
        Lateness: Histogram "lateness_seconds" Seconds ["queue" "tenant"]
            "Time from an execution's due time to its first lease."
            => "If this value is high while `punctual_leader_claims_waiting` is 0, add workers.";
        ClaimsWaiting: Gauge "leader_claims_waiting" Count []
            "Claims that are waiting for work."
            => "Alert if this value is 0 for minutes while `punctual_oldest_ready_age_seconds` grows: no worker is asking for work.";
        Fired: Counter "occurrences_fired_total" Count []
            "Scheduled runs that were fired, each of which created an execution.";
        Granted: Counter "leases_granted_total" Count []
            "Leases granted.";
        GrantsRefused: Counter "leases_refused_total" Count []
            "Leases that the leader proposed but did not grant, because the execution or its limits changed in the meantime.";
        LeaseLost: Counter "lease_lost_total" Count []
            "Reports and renewals for a lease that had already ended."
            => "Each late report or renewal means that a job may run twice. If the count keeps rising, use longer leases or renew earlier.";
        Processed: Counter "executions_due_total" Count []
            "Executions that reached their due time, the end of a backoff, or a deadline.";
        Superseded: Counter "plans_superseded_total" Count []
            "Times that the leader recomputed a schedule's due runs because the schedule changed while it was being fired.";
        Entries: Counter "leader_entries_total" Count []
            "Log entries that this node proposed and that were committed.";
        Commands: Counter "leader_commands_total" Count []
            "State changes that this node proposed to the Raft log.";
        Offices: Counter "leader_offices_total" Count []
            "Times that this node became leader."
            => "More than a few leader changes per hour point to network problems or disk stalls.";
        Renewals: Counter "leader_office_renewals_total" Count []
            "Times that the leader extended all leases after a stall.";
        ClockJumps: Counter "clock_jumps_total" Count []
            "Confirmed jumps of the leader's wall clock beyond `max_clock_leap`.";
        Rescans: Counter "leader_rescans_total" Count []
            "Times that the leader reloaded its state because it fell behind the log.";
        Queued: Gauge "leader_queued_commands" Count []
            "Commands that are waiting to be written to the log.";
        InFlight: Gauge "leader_entries_in_flight" Count []
            "Log entries that are not committed yet.";
        DueBacklog: Gauge "leader_due_backlog" Count []
            "Due occurrences and executions that are waiting to be written to the log.";
        DueHeld: Gauge "leader_due_entries" Count []
            "Number of timers in the leader's memory, which holds those that are due in the next minutes.";
        DueSpilled: Gauge "leader_due_spills" Count []
            "Tenants whose upcoming timers do not all fit in the leader's memory. A tenant can be counted more than once.";
        LeasesWatched: Gauge "leader_leases_watched" Count []
            "Leases that the leader is watching for expiry.";
        LineItems: Gauge "leader_ready_items" Count []
            "Ready executions cached in the leader's memory.";
        Lines: Gauge "leader_ready_lines" Count []
            "Number of lists of ready jobs in the leader's memory. Each tenant has one list in each queue that it uses.";
        LineRows: Counter "leader_ready_rows_read_total" Count []
            "Ready executions that the leader read from the store.";
        ClockBehind: Gauge "leader_clock_behind_seconds" Seconds []
            "How far the leader's wall clock is behind the latest timestamp in the Raft log."
            => "A value above 1 s means that the clock was set back. The cluster's time then runs at half speed until the wall clock catches up.";
        ClockOffset: Gauge "leader_clock_offset_seconds" Seconds []
            "Difference between the timestamps in the Raft log and the time of day. It is 0 unless a wrong clock was corrected.";
        ClockReplanning: Gauge "leader_clock_replanning" Count []
            "1 while schedules are being recomputed after a clock correction, else 0.";
        ClockUnconfirmed: Gauge "leader_clock_unconfirmed" Count []
            "1 while the leader does not trust its wall clock, else 0."
            => "Alert on 1: jobs may run at the wrong time of day. Correct the clock, or run `punctual cluster accept-clock` if \
                it is right.";
    }
}

#[derive(Debug)]
pub struct MetricsRecorder {
    /// Values indexed by [`LeaderMetric`], with durations in milliseconds. Metrics with labels stay 0 here.
    plain: [AtomicU64; LeaderMetric::ALL.len()],
    lateness: Mutex<LatenessHistograms>,
    pub outcomes: Mutex<OutcomeMetrics>,
    pub hour: Mutex<RecentActivity>,
    /// Due time of the oldest schedule occurrence that has not been fired or skipped yet.
    pub oldest_due: Mutex<Option<Timestamp>>,
}

#[derive(Debug)]
struct LatenessHistograms {
    pairs: BTreeMap<(QueueNo, TenantNo), Histogram>,
    busy: BusySeries<(QueueNo, TenantNo), Histogram>,
    others: Histogram,
}

impl MetricsRecorder {
    #[must_use]
    pub fn new(node: u64, busy_max: usize) -> Self {
        Self {
            plain: std::array::from_fn(|_| AtomicU64::new(0)),
            lateness: Mutex::new(LatenessHistograms {
                pairs: BTreeMap::new(),
                busy: BusySeries::new(busy_max, || Histogram::new(BOUNDS)),
                others: Histogram::new(BOUNDS),
            }),
            outcomes: Mutex::new(OutcomeMetrics::new(node, busy_max)),
            hour: Mutex::default(),
            oldest_due: Mutex::new(None),
        }
    }

    fn place(&self, metric: LeaderMetric) -> Option<&AtomicU64> {
        self.plain.get(metric as usize)
    }

    /// Adds to a counter.
    pub fn add(&self, counter: LeaderMetric, by: usize) {
        if let Some(place) = self.place(counter) {
            place.fetch_add(by as u64, Ordering::Relaxed);
        }
    }

    /// Counts an event of a batch, chain, host or notification.
    pub fn count_group(&self, event: GroupEvent) {
        match event {
            GroupEvent::BatchEnded => self.add(LeaderMetric::BatchesFinished, 1),
            GroupEvent::HostMissed => self.add(LeaderMetric::HostsMissed, 1),
            GroupEvent::HostRejected => self.add(LeaderMetric::HostsRejected, 1),
            GroupEvent::NotificationDropped => self.add(LeaderMetric::NotificationsDropped, 1),
            GroupEvent::ParentSkips(count) => {
                self.add(LeaderMetric::ParentSkips, width::to_usize(count))
            }
        }
    }

    /// Sets a gauge.
    pub fn set(&self, gauge: LeaderMetric, value: usize) {
        if let Some(place) = self.place(gauge) {
            place.store(value as u64, Ordering::Relaxed);
        }
    }

    /// Records how long after its due time an execution was first leased.
    pub fn record_lateness(&self, pair: (QueueNo, TenantNo), by: Millis, wall: Timestamp) {
        let LatenessHistograms {
            pairs,
            busy,
            others,
        } = &mut *self.lateness.lock();
        let histogram = match pairs.len() < PAIRS_MAX || pairs.contains_key(&pair) {
            true => pairs
                .entry(pair)
                .or_insert_with(|| busy.remove(pair).unwrap_or_else(|| Histogram::new(BOUNDS))),
            false => busy.touch(pair, wall).unwrap_or(others),
        };
        histogram.observe(by.to_duration().as_secs_f64());
    }

    /// Returns all metrics. Gauges are included only if `leads`, because a former leader's gauges are stale.
    #[must_use]
    pub fn list(
        &self,
        memory: &MemoryState,
        now: Timestamp,
        wall: Timestamp,
        leads: bool,
    ) -> Vec<MetricSample> {
        let oldest = self.oldest_due.lock().map_or(0, |at| now.since(at).0);
        self.set(LeaderMetric::OldestDue, width::to_usize(oldest));
        let mut all = Vec::new();
        for row in LeaderMetric::ALL {
            let metric = row.metric();
            let is_shown = metric.labels.is_empty() && (leads || metric.kind == Kind::Counter);
            let Some(place) = self.place(*row).filter(|_| is_shown) else {
                continue;
            };
            let value = place.load(Ordering::Relaxed);
            let value = match metric.unit {
                Unit::Seconds => Value::seconds(value),
                Unit::Count | Unit::Bytes => Value::Whole(value),
            };
            all.push(row.sample(&[], value));
        }
        all.extend(self.lateness.lock().list(memory, wall));
        let mut outcomes = self.outcomes.lock();
        outcomes.review(memory, wall);
        all.extend(outcomes.list(memory));
        all.extend(outcomes.list_pairs(memory));
        all
    }
}

impl LatenessHistograms {
    /// Returns all series, after dropping those of deleted queues and tenants.
    fn list(&mut self, memory: &MemoryState, wall: Timestamp) -> Vec<MetricSample> {
        let exists = |(queue, tenant): (QueueNo, TenantNo)| {
            memory.queues.contains_key(&queue) && memory.tenants.contains_key(&tenant)
        };
        self.pairs.retain(|pair, _| exists(*pair));
        self.busy.review(&[], exists, wall);
        let spread = |queue, tenant, histogram: &Histogram| {
            let value = Value::Histogram(histogram.clone());
            LeaderMetric::Lateness.sample(&[queue, tenant], value)
        };
        let named = |((queue, tenant), histogram): (&(QueueNo, TenantNo), &Histogram)| {
            let queue = memory.queues.get(queue)?.id.as_str();
            let tenant = memory.tenants.get(tenant)?.id.as_str();
            Some(spread(queue, tenant, histogram))
        };
        let others = spread(OTHER, OTHER, &self.others);
        let own = self.pairs.iter().chain(self.busy.iter()).filter_map(named);
        own.chain([others]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_over_the_series_limit_are_counted_together() {
        let board = MetricsRecorder::new(1, 50);
        for n in 0..400 {
            board.record_lateness((QueueNo(1), TenantNo(n)), Millis(60), Timestamp::EPOCH);
        }
        assert_eq!(board.lateness.lock().pairs.len(), PAIRS_MAX);
        assert_eq!(board.lateness.lock().busy.iter().count(), 50);
    }
}
