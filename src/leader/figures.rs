//! The leader's table of metrics, and what is counted for it.
//!
//! Purpose: count what happens without slowing it down: plain figures are atomics at a fixed place. Callers: office and
//! apply thread write, [`crate::Leader::figures`] reads. Invariant: the number of series is bounded
//! ([`PAIRS_MAX`], [`crate::ends::QUEUES_MAX`]); what does not fit is counted together.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;

use crate::ends::{Ends, OTHER};
use crate::hour::Hour;
use crate::metric::{Figure, Kind, Unit, Value};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_state::resident::Resident;

/// Pairs of queue and tenant with their own series.
pub const PAIRS_MAX: usize = 200;
/// Upper bounds of the lateness buckets, in seconds.
const BOUNDS: [f64; 12] = [
    0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 30.0, 300.0, 3600.0,
];

crate::metrics! {
    /// Metrics of the leader. Counters are kept by every node, of what it did while it led; gauges are those of the
    /// present leader.
    LeaderMetric {
        OldestDue: Gauge "oldest_due_age_seconds" Seconds []
            "How long the oldest occurrence that is due has been waiting to be fired or skipped."
            => "Page above 10 s for a minute: schedules fire late. See `punctual_leader_due_backlog` for how much waits and `punctual_leader_entries_in_flight` for whether the log moves; a full or slow disk is the usual cause.";
        Finished: Counter "executions_finished_total" Count ["queue" "state" "reason"]
            "Executions that ended, by final state and reason."
            => "Page on any with state `dead_lettered`: a job has failed for good. `GET /v1/tenants/{tenant}/executions?state=dead_lettered` lists them, and each says in `attempts` what went wrong.";
        TenantFinished: Counter "tenant_executions_finished_total" Count ["queue" "tenant" "state"]
            "Executions that ended, by whose they were. Beyond 200 pairs of queue and tenant they are counted together.";
        AttemptsEnded: Counter "attempts_ended_total" Count ["queue" "outcome"]
            "Attempts that ended: what the worker reported, or what took the lease away."
            => "Many `lease_expired`: workers die or do not renew in time. Many `undelivered`: they hang up before they get an answer.";
        Retried: Counter "executions_retried_total" Count ["queue"]
            "Attempts that were spent without success and are followed by another one.";
        Skipped: Counter "occurrences_skipped_total" Count ["queue" "reason"]
            "Occurrences that did not run, by reason."
            => "`misfire` and `quota` are work that somebody expected. `GET …/schedules/{schedule}/occurrences` tells which.";
        Removed: Counter "executions_removed_total" Count ["queue" "state"]
            "Final executions that left history because their retention was over."
            => "With state `dead_lettered`: nobody has looked at them in time.";
        PruningBacklog: Gauge "history_pruning_backlog_seconds" Seconds []
            "How long the history that the leader is pruning has been past its retention; 0 when pruning has caught up."
            => "Above 10 minutes and growing: executions finish faster than they are pruned, so the disk fills. Check disk and CPU load.";
        Lateness: Histogram "lateness_seconds" Seconds ["queue" "tenant"]
            "From the due time of an execution to its first lease."
            => "High while `punctual_leader_claims_waiting` is 0: there are too few workers.";
        ClaimsWaiting: Gauge "leader_claims_waiting" Count []
            "Workers that wait for work: their claims in hand."
            => "Page on 0 for minutes while `punctual_oldest_ready_age_seconds` grows: no worker asks for work.";
        Fired: Counter "occurrences_fired_total" Count []
            "Occurrences of schedules that became executions when they were due.";
        Granted: Counter "leases_granted_total" Count []
            "Leases granted.";
        GrantsRefused: Counter "leases_refused_total" Count []
            "Grants that were withdrawn when they were applied, because something had changed in between.";
        LeaseLost: Counter "lease_lost_total" Count []
            "Reports and renewals that named a lease which was over."
            => "Each is work that may run twice. If they keep coming, take longer leases or renew earlier.";
        Processed: Counter "executions_due_total" Count []
            "Executions whose time came: due, end of a backoff, or a deadline.";
        Superseded: Counter "plans_superseded_total" Count []
            "Plans for a schedule that were made again because it had changed meanwhile.";
        Entries: Counter "leader_entries_total" Count []
            "Log entries that this node proposed and that were committed.";
        Commands: Counter "leader_commands_total" Count []
            "Commands in the log entries that this node proposed.";
        Offices: Counter "leader_offices_total" Count []
            "Terms of office that this node has begun."
            => "More than a few an hour: nodes lose sight of each other, or their disks stall.";
        Renewals: Counter "leader_office_renewals_total" Count []
            "Renewals of office after a stall. No lease expires meanwhile.";
        ClockJumps: Counter "clock_jumps_total" Count []
            "Leaps of the leader's wall clock beyond `max_clock_leap` that somebody confirmed.";
        Rescans: Counter "leader_rescans_total" Count []
            "Times that the leader read everything again, because it had fallen behind the log.";
        Queued: Gauge "leader_queued_commands" Count []
            "Commands that wait to be written to the log.";
        InFlight: Gauge "leader_entries_in_flight" Count []
            "Log entries that are not committed yet.";
        DueBacklog: Gauge "leader_due_backlog" Count []
            "Occurrences and executions whose time has come and that wait to be written to the log.";
        DueHeld: Gauge "leader_due_entries" Count []
            "Things that become due in the next minutes, in memory.";
        DueSpilled: Gauge "leader_due_spills" Count []
            "Tenants with more due in the next minutes than is held in memory, by range of time.";
        LeasesWatched: Gauge "leader_leases_watched" Count []
            "Leases whose end the leader watches.";
        LineItems: Gauge "leader_ready_items" Count []
            "Ready executions in memory; the rest of long lines is read when it is needed.";
        Lines: Gauge "leader_ready_lines" Count []
            "Lines of ready executions, one for each queue and tenant.";
        LineRows: Counter "leader_ready_rows_read_total" Count []
            "Rows of ready lines that the leader looked at in the store: each long line once after an election, and what is granted of it.";
        ClockBehind: Gauge "leader_clock_behind_seconds" Seconds []
            "How far the leader's wall clock is behind the time of the log."
            => "Above 1 s: its clock was set back by a few seconds. Time goes at half speed until it has caught up.";
        ClockOffset: Gauge "leader_clock_offset_seconds" Seconds []
            "By how much the clock was set in all, forward or back: the distance between the time of the log and the time of day.";
        ClockReplanning: Gauge "leader_clock_replanning" Count []
            "1 while schedules and due times are planned anew after the clock was set, else 0.";
        ClockUnconfirmed: Gauge "leader_clock_unconfirmed" Count []
            "1 while nobody confirms the leader's wall clock and time goes on without it, else 0."
            => "Page on 1: set the clock right, or run `punctual cluster accept-clock` if it is. Until then times of day may be wrong by what `punctual cluster status` shows.";
    }
}

#[derive(Debug)]
pub struct Board {
    /// By place in the table; seconds are held as milliseconds. Rows with labels stay 0.
    plain: [AtomicU64; LeaderMetric::ALL.len()],
    lateness: Mutex<Lateness>,
    /// How work ends.
    pub ends: Mutex<Ends>,
    pub hour: Mutex<Hour>,
    /// Due time of the oldest occurrence that waits.
    pub oldest_due: Mutex<Option<Timestamp>>,
}

#[derive(Debug)]
struct Lateness {
    pairs: BTreeMap<(QueueNo, TenantNo), Histogram>,
    others: Histogram,
}

impl Board {
    /// Of `node`; nothing has happened yet.
    #[must_use]
    pub fn new(node: u64) -> Self {
        Self {
            plain: std::array::from_fn(|_| AtomicU64::new(0)),
            lateness: Mutex::new(Lateness {
                pairs: BTreeMap::new(),
                others: Histogram::new(BOUNDS),
            }),
            ends: Mutex::new(Ends::new(node)),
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

    /// Sets a gauge.
    pub fn set(&self, gauge: LeaderMetric, value: usize) {
        if let Some(place) = self.place(gauge) {
            place.store(value as u64, Ordering::Relaxed);
        }
    }

    /// Counts the lateness of a first lease.
    pub fn late(&self, queue: QueueNo, tenant: TenantNo, by: Millis) {
        let mut lateness = self.lateness.lock();
        let pair = (queue, tenant);
        let has_room = lateness.pairs.len() < PAIRS_MAX;
        let histogram = match has_room || lateness.pairs.contains_key(&pair) {
            true => lateness
                .pairs
                .entry(pair)
                .or_insert_with(|| Histogram::new(BOUNDS)),
            false => &lateness.others,
        };
        histogram.observe(by.to_duration().as_secs_f64());
    }

    /// Everything; gauges only when `leads`, since those of a former leader are stale.
    #[must_use]
    pub fn list(&self, resident: &Resident, now: Timestamp, leads: bool) -> Vec<Figure> {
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
            all.push(row.figure(&[], value));
        }
        all.extend(self.lateness.lock().list(resident));
        all.extend(self.ends.lock().list(resident));
        all.extend(self.ends.lock().list_pairs(resident));
        all
    }
}

impl Lateness {
    /// Every series; those of deleted queues and tenants are forgotten.
    fn list(&mut self, resident: &Resident) -> Vec<Figure> {
        self.pairs.retain(|(queue, tenant), _| {
            resident.queues.contains_key(queue) && resident.tenants.contains_key(tenant)
        });
        let spread = |queue, tenant, histogram: &Histogram| {
            let value = Value::Spread(histogram.clone());
            LeaderMetric::Lateness.figure(&[queue, tenant], value)
        };
        let named = |((queue, tenant), histogram): (&(QueueNo, TenantNo), &Histogram)| {
            let queue = resident.queues.get(queue)?.id.as_str();
            let tenant = resident.tenants.get(tenant)?.id.as_str();
            Some(spread(queue, tenant, histogram))
        };
        let others = spread(OTHER, OTHER, &self.others);
        let own = self.pairs.iter().filter_map(named);
        own.chain([others]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_without_room_is_counted_with_the_others() {
        let board = Board::new(1);
        for n in 0..400 {
            board.late(QueueNo(1), TenantNo(n), Millis(60));
        }
        assert_eq!(board.lateness.lock().pairs.len(), PAIRS_MAX);
    }
}
