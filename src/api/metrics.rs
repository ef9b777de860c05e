//! Defines the metrics that every node exports, counts responses, and formats metrics as Prometheus text. Counting
//! needs no lock and no lookup by name.
//!
//! Invariant: the number of series is limited. Labels are routes, error codes, members, and a limited number of queues
//! and schedules. An execution id is never a label.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::routes::Routes;
use punctual_base::time::Millis;
use punctual_leader::metric::{Kind, MetricSample, Value};
use punctual_validate::problem::Code;

/// Upper bounds of the latency buckets, in seconds.
const BOUNDS: [f64; 10] = [0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.5, 20.0];
/// HTTP status classes, starting at 2xx.
const CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];
/// The route label for requests that match no route.
const NO_ROUTE: &str = "none";

/// The cached summary of the resources that manifests manage. The crate `control` defines its type.
type CachedControlSummary = parking_lot::Mutex<Option<Arc<dyn std::any::Any + Send + Sync>>>;
/// The numbers of problems by tenant and cause, and the monotonic time until which they are reused.
type CachedProblemCounts = parking_lot::Mutex<(std::collections::BTreeMap<[String; 2], u64>, u64)>;

punctual_leader::metrics! {
    /// Metrics that every node exports.
    NodeMetric {
        LastSuccess: Gauge "schedule_last_success_timestamp_seconds" Seconds ["tenant" "schedule"]
            "Unix time of the schedule's last success, or 0 if it has none. Covers the first 500 schedules by tenant and name; for others, use the notification `not_succeeded_within`.";
        SchedulesOmitted: Gauge "metrics_schedules_omitted" Count []
            "Schedules that have no series in `punctual_schedule_last_success_timestamp_seconds`, because it covers only 500. Those without a schedule group come first.";
        ReadyAgesOmitted: Gauge "metrics_ready_ages_omitted" Count []
            "Queues with ready executions that `punctual_oldest_ready_age_seconds` leaves out, because it covers only 2,000 pairs of queue and tenant.";
        OldestReady: Gauge "oldest_ready_age_seconds" Seconds ["queue"]
            "How long the oldest ready execution has been waiting for a worker, by queue."
            => "Alert if this age is longer than your jobs can wait. `punctual queue explain QUEUE` shows whether the cause is a pause, a limit or too few workers.";
        OldestInSequence: Gauge "oldest_sequence_wait_seconds" Seconds ["queue"]
            "How long the next member of a sequence has been due and waiting for its turn, by queue. It covers each tenant's 100 longest sequences that are not held."
            => "Alert if this age is longer than your ordered jobs can wait. `punctual_oldest_ready_age_seconds` does not count these jobs.";
        HasLeader: Gauge "raft_has_leader" Count []
            "1 if this node has a leader that a majority follows."
            => "Alert if the value is 0 for 10 s: no schedule fires and no write is accepted. A majority of the nodes must be running and connected.";
        IsLeader: Gauge "raft_is_leader" Count []
            "1 if this node is the leader.";
        Running: Gauge "raft_running" Count []
            "1 while Raft is running in this process."
            => "Alert if the value is 0: the node has dropped out of the cluster. Its log says why.";
        DiskStalled: Gauge "disk_stalled" Count []
            "1 while this node's disk is not responding. The node then exports only its request and Raft metrics."
            => "Alert if the value is 1 for 30 s. The node rejects requests until its disk responds. Repair the disk, or replace the node.";
        FreeBytes: Gauge "data_dir_free_bytes" Bytes []
            "Free space on the disk of the data directory."
            => "Alert if less than 10% of the disk or 5 GiB is free. Below `disk_reserve` the leader rejects new work, and a node with a full disk waits for space.";
        MemoryUsed: Gauge "memory_used_bytes" Bytes ["part"]
            "Estimated use of each part of the memory budget. It is 0 without a memory limit."
            => "Raise `memory_limit` if `leases`, `waiting` or `definitions` stays above 80% of its budget.";
        MemoryBudget: Gauge "memory_budget_bytes" Bytes ["part"]
            "Size of each part of the memory budget. It is 0 without a memory limit."
            => "Compare it with the part's use.";
        CompactionBacklog: Gauge "compaction_backlog_files" Count []
            "Files by which compaction is behind. It is 0 without a memory limit."
            => "Above 0, writes of large jobs slow down. Send smaller payloads, or raise `memory_limit`.";
        MemberReachable: Gauge "raft_member_reachable" Count ["node"]
            "1 if a member has responded to this node in the last 10 s. The leader also reports 0 for a voter that cannot connect to it."
            => "If it stays 0, start or replace the member.";
        MemberLag: Gauge "raft_member_lag_entries" Count ["node"]
            "How many log entries a member is behind the leader. Only the leader reports it."
            => "Alert if this lag grows for minutes: the member is down, disconnected or too slow, and one more failure may stop the cluster.";
        ClockAhead: Gauge "peer_clock_ahead_seconds" Seconds ["node"]
            "How far a member's wall clock is ahead of this node's. Negative if it is behind."
            => "Alert if the clocks differ by more than 0.5 s (`max_clock_skew`). Check time synchronisation on the node that differs.";
        StateDiffers: Gauge "peer_state_differs" Count ["node"]
            "1 if a member's state hash differs from this node's. Absent until both have hashed the same log index."
            => "Alert if the value is 1. A node whose data differs from the majority's exits; replace that node. If no majority agrees, no node exits; then compare the nodes with `punctual store verify --peer`.";
        CertificateLeft: Gauge "certificate_left_seconds" Seconds []
            "Time until the first of this node's certificates expires. Negative after expiry, and absent without TLS."
            => "Alert if less than two weeks (1,209,600 seconds) remain, or a quarter of the life of a certificate that lasts under six weeks. Replace the certificate file; no restart is needed.";
        DeadlineLeft: Gauge "deadline_left_seconds" Seconds ["kind" "tenant" "name"]
            "Time until a `certificate` of this node, a `token` in use, the dates of a `calendar` or the `tzdata` run out. A series appears two weeks ahead, and is negative afterwards."
            => "Alert if any series exists. `punctual status` shows each deadline and its next step.";
        BackupAge: Gauge "backup_age_seconds" Seconds []
            "Age of the last good scheduled backup. Absent without `backup.schedule`, and before the first backup."
            => "Alert if the last backup is older than the backup interval plus the time that a backup takes. `punctual status` shows the cause.";
        NotificationAttempts: Counter "notification_attempts_total" Count ["outcome"]
            "Notifications that this node tried to send: `delivered` or `failed`.";
        ChannelsFailing: Gauge "channels_failing" Count []
            "Channels that cannot deliver. `punctual status` shows their errors.";
        DeadLettersDropped: Counter "dead_letters_dropped_total" Count ["queue"]
            "Dead letters that the queue's limit removed. Every node reports the cluster's total. Only the 100 oldest queues have their own series.";
        Problems: Gauge "problems" Count ["tenant" "cause"]
            "Problems that nobody has acknowledged, as the leader sees them. `tenant` is empty for those of the cluster."
            => "Alert above 0. `punctual status` shows each problem and its next step.";
        RestoreHeld: Gauge "restore_held" Count []
            "1 while the cluster is held after a restore."
            => "No job starts and no alert is sent until an admin runs `punctual restore continue`.";
        BackupFailing: Gauge "backup_failing" Count []
            "1 if the latest scheduled backup failed."
            => "If the value stays 1, backups keep failing. The leader retries every 5 minutes, and `punctual status` shows the error.";
        LogBytes: Gauge "raft_log_bytes" Bytes []
            "Size of this node's log."
            => "The log's size should level off near `snapshot.log_bytes` plus `snapshot.log_tail_bytes`. If it keeps growing, snapshots are failing; check the node's log.";
        SnapshotAge: Gauge "raft_snapshot_age_seconds" Seconds []
            "Time since this process took or received its last snapshot. Absent before the first."
            => "Check this metric when `punctual_raft_log_bytes` grows. An idle cluster takes no snapshots.";
        QuorumAckAge: Gauge "raft_quorum_ack_age_seconds" Seconds []
            "Time since a majority last confirmed this leader. 0 on other nodes.";
        Refusals: Counter "http_refusals_total" Count ["code"]
            "Requests that this node rejected, by error code."
            => "Alert on errors with the code `internal`. The codes `overloaded`, `too_many_requests` and `quota_exceeded` mean that clients are being slowed down.";
        Denied: Counter "access_denied_total" Count []
            "Requests that this node denied because the token was missing, invalid or not permitted."
            => "If it grows, `punctual audit list --object access` shows who was denied.";
        Requests: Counter "http_requests_total" Count ["route" "status"]
            "Responses of this node, by route and status class.";
        Duration: Histogram "http_request_duration_seconds" Seconds ["route"]
            "Response time by route, including long polling. A route appears after its first request.";
        Executions: Gauge "executions" Count ["queue" "state"]
            "Open executions, by queue and state. `parked` executions are waiting for their concurrency key.";
        Backlog: Gauge "queue_backlog" Count ["queue"]
            "Running plus ready executions, for scaling workers. Executions that are blocked by a pause, or by `max_leased` of the queue or tenant, are not counted.";
        BusyQueuesOmitted: Gauge "metrics_busy_queues_omitted" Count []
            "Queues that have work, but are counted as `_other`."
            => "Alert if it is above 0: autoscalers and alerts do not see these queues. Raise `metrics_busy_queues_max`. `punctual status` names the queues.";
        Brakes: Gauge "brakes" Count ["scope" "state"]
            "Circuit breakers, by scope and state (`released`, `engaged` or `opening`)."
            => "Alert if a circuit breaker is engaged for longer than your jobs can wait: a service that they need is down. `punctual brake list` shows which.";
        Schedules: Gauge "schedules" Count []
            "Schedules, including completed ones.";
        Tenants: Gauge "tenants" Count []
            "Tenants.";
        Leases: Gauge "leases" Count []
            "Active leases.";
        LogTimeAge: Gauge "log_time_age_seconds" Seconds []
            "This node's wall clock minus the time of its last applied entry. It grows in an idle cluster.";
        Term: Gauge "raft_term" Count []
            "Current term.";
        LastLog: Gauge "raft_last_log_index" Count []
            "Last index in this node's log.";
        Committed: Gauge "raft_committed_index" Count []
            "Last index that this node knows to be committed.";
        Applied: Gauge "raft_applied_index" Count []
            "Last index that this node has applied.";
        Snapshot: Gauge "raft_snapshot_index" Count []
            "Last log index in this node's snapshot.";
        Build: Gauge "build_info" Count ["version"]
            "Always 1. The label holds the version.";
    }
}

/// Response counts and latencies of one route.
#[derive(Debug)]
struct RouteMetrics {
    route: &'static str,
    by_class: [AtomicU64; CLASSES.len()],
    took: Histogram,
}

/// The API's request and error counters.
#[derive(Debug)]
pub struct Metrics {
    /// Indexed by route number. The last entry is for requests that match no route.
    by_route: Vec<RouteMetrics>,
    /// The number of rejected requests for each error code, in the order of [`Code::ALL`].
    rejections: [AtomicU64; Code::ALL.len()],
    /// The number of failed (index 0) and successful (index 1) attempts to send a notification.
    notifications: [AtomicU64; 2],
    pub control_summary: CachedControlSummary,
    pub problems: CachedProblemCounts,
}

impl Metrics {
    #[must_use]
    pub fn new(routes: &Routes) -> Self {
        let names = routes.iter().map(|route| route.id).chain([NO_ROUTE]);
        let answers = names.map(|route| RouteMetrics {
            route,
            by_class: std::array::from_fn(|_| AtomicU64::new(0)),
            took: Histogram::new(BOUNDS),
        });
        Self {
            by_route: answers.collect(),
            notifications: Default::default(),
            control_summary: CachedControlSummary::default(),
            problems: CachedProblemCounts::default(),
            rejections: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    /// Counts a response to a client. `route` is the number of the matched route, if any.
    pub fn count_response(&self, route: Option<usize>, status: u16, took: Millis) {
        let answers = match route {
            Some(number) => self.by_route.get(number),
            None => self.by_route.last(),
        };
        let Some(answers) = answers else {
            return;
        };
        let class = usize::from(status / 100).saturating_sub(2);
        if let Some(count) = answers.by_class.get(class) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        answers.took.observe(took.to_duration().as_secs_f64());
    }

    /// Counts an attempt to send a notification.
    pub fn count_notification(&self, is_delivered: bool) {
        if let Some(count) = self.notifications.get(usize::from(is_delivered)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a request that this node rejected.
    pub fn count_rejection(&self, code: Code) {
        if let Some(count) = self.rejections.get(code as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn list(&self) -> Vec<MetricSample> {
        let whole = |count: &AtomicU64| Value::Whole(count.load(Ordering::Relaxed));
        let mut all = Vec::new();
        for (outcome, count) in ["failed", "delivered"].into_iter().zip(&self.notifications) {
            all.push(NodeMetric::NotificationAttempts.sample(&[outcome], whole(count)));
        }
        for (code, count) in Code::ALL.iter().zip(&self.rejections) {
            all.push(NodeMetric::Refusals.sample(&[code.as_str()], whole(count)));
        }
        for RouteMetrics {
            route,
            by_class,
            took,
        } in &self.by_route
        {
            for (class, count) in CLASSES.iter().zip(by_class) {
                all.push(NodeMetric::Requests.sample(&[route, class], whole(count)));
            }
            if by_class.iter().any(|n| n.load(Ordering::Relaxed) > 0) {
                let took = Value::Histogram(took.clone());
                all.push(NodeMetric::Duration.sample(&[route], took));
            }
        }
        all
    }
}

/// All samples of one scrape, sorted by name so that each metric's samples are adjacent.
#[derive(Debug)]
struct ScrapeSamples(Vec<MetricSample>);

/// Formats metric samples as Prometheus text.
///
/// # Errors
/// None in practice, because writing to a string does not fail.
pub fn text_of(mut metrics: Vec<MetricSample>) -> Result<String, std::fmt::Error> {
    metrics.sort_by_key(|sample| sample.metric.name);
    let mut registry = Registry::with_prefix("punctual");
    registry.register_collector(Box::new(ScrapeSamples(metrics)));
    let mut text = String::new();
    prometheus_client::encoding::prometheus_text::encode(&mut text, &registry)?;
    Ok(text)
}

impl Collector for ScrapeSamples {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), std::fmt::Error> {
        for family in self.0.chunk_by(|a, b| a.metric.name == b.metric.name) {
            let Some(metric) = family.first().map(|sample| sample.metric) else {
                continue;
            };
            // The library appends `_total` to a counter's name.
            let (name, kind) = match metric.kind {
                Kind::Counter => (metric.name.trim_end_matches("_total"), MetricType::Counter),
                Kind::Gauge => (metric.name, MetricType::Gauge),
                Kind::Histogram => (metric.name, MetricType::Histogram),
            };
            let mut rows = encoder.encode_descriptor(name, metric.help, None, kind)?;
            for sample in family {
                let values = sample.labels.iter().map(String::as_str);
                let labels: Vec<(&str, &str)> = metric.labels.iter().copied().zip(values).collect();
                let mut row = rows.encode_family(&labels)?;
                match (&sample.value, metric.kind) {
                    (Value::Histogram(histogram), _) => histogram.encode(row)?,
                    (Value::Whole(count), Kind::Counter) => {
                        row.encode_counter::<NoLabelSet, _, u64>(count, None)?;
                    }
                    (Value::Whole(value), _) => row.encode_gauge(value)?,
                    (Value::Real(value), _) => row.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}
