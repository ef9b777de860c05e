//! Checks a chaos run's history for violations, without any I/O. The inputs are the responses to clients, each node's
//! final state, and the records of the workers and the fenced resource.
//!
//! Invariants:
//! 1. A request with an unknown outcome may have taken effect at any time after it began, or never.
//! 2. Checks take O(n log n) time. Only the linearizability search (K1) can take longer, and it has a budget.
//! 3. For each check, `cases.txt` has three deliberately invalid histories that it must reject.

mod admission;
mod durability;
mod failover;
mod leases;
mod lifecycle;
mod occurrences;
mod provider_moves;
mod register;
mod sequences;
#[cfg(test)]
mod tests;
mod whole_run;

pub(super) use register::PRESENT;

use std::collections::BTreeMap;

use serde_json::Value;

pub(super) use self::failover::{in_seconds, misreports};
pub(super) use self::occurrences::targets;
pub(super) use self::provider_moves::runs_of_moved;
use super::JsonFields;
use super::history::{HistoryOp, MS};

pub(super) const BACKOFF_MS: i64 = 200;
pub(super) const BACKOFF_MAX_MS: i64 = 800;
pub(super) const MISFIRE_THRESHOLD_MS: i64 = 3000;

/// The verdict of a check or a run. Variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    #[default]
    Valid,
    Unknown,
    Invalid,
}

impl Verdict {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Unknown => "unknown",
            Self::Invalid => "invalid",
        }
    }
}

type Check = (
    &'static str,
    &'static str,
    fn(&HistoryView, &mut CheckResult),
);

const OF_EACH_WORKLOAD: &[Check] = &[
    (
        "D1",
        "Nothing acknowledged is lost",
        durability::nothing_lost,
    ),
    (
        "D2",
        "Nothing appears that nobody asked for",
        durability::no_phantoms,
    ),
    ("D3", "All nodes list the same", durability::agreement),
    (
        "D4",
        "The audit log is complete and in order",
        durability::audit,
    ),
    ("D5", "Deleted schedules stay deleted", durability::deleted),
    (
        "P1",
        "One idempotency key makes one execution",
        durability::one_per_key,
    ),
    (
        "P2",
        "A repeated command has one effect",
        durability::one_effect,
    ),
    (
        "K1",
        "Schedules and queues are linearizable",
        register::linearizable,
    ),
    (
        "K2",
        "Generations follow real time and min_index",
        register::generations,
    ),
    (
        "K3",
        "Cursors resume without gap or repeat",
        durability::cursors,
    ),
    (
        "K4",
        "The change feed tells each event once",
        durability::feed,
    ),
    (
        "M1",
        "A plan changes each schedule exactly once",
        durability::plans,
    ),
    (
        "M2",
        "A moved cron runs each due time once",
        provider_moves::once,
    ),
    (
        "O1",
        "Each due time has exactly one record",
        occurrences::one_record,
    ),
    (
        "O2",
        "Each due time ran, or a policy says why not",
        occurrences::ran,
    ),
    (
        "O3",
        "No due time has two executions",
        occurrences::one_execution,
    ),
    (
        "O4",
        "No execution is completed twice",
        leases::one_completion,
    ),
    (
        "O5",
        "Runs match targets without their ids",
        occurrences::match_by_time,
    ),
    (
        "O6",
        "Missed times follow the misfire policy",
        occurrences::misfire,
    ),
    ("O7", "A paused schedule does not fire", occurrences::paused),
    (
        "L1",
        "An execution has one lease at a time",
        leases::exclusive,
    ),
    ("L2", "Fencing tokens only grow", leases::tokens_grow),
    ("L3", "A stale token is refused", leases::stale),
    ("L4", "No lease expires early", leases::no_early_expiry),
    (
        "L5",
        "The fenced resource agrees with the cluster",
        leases::fenced,
    ),
    ("C1", "Concurrency limits hold", admission::concurrency),
    ("C2", "Quotas and rates hold", admission::quotas),
    (
        "F2",
        "A flood does not starve another tenant",
        admission::fairness,
    ),
    ("S1", "Final states are final", lifecycle::finality),
    (
        "S2",
        "Nothing is granted after a cancel",
        lifecycle::cancelled,
    ),
    (
        "S3",
        "Retries keep their number and backoff",
        lifecycle::retries,
    ),
    (
        "S4",
        "Dead letters are exactly the exhausted",
        lifecycle::dead_letters,
    ),
    (
        "S5",
        "Nothing runs before what it depends on",
        lifecycle::dependencies,
    ),
    ("S6", "A sequence's jobs run in order", sequences::in_order),
    (
        "T1",
        "The cluster's time never goes back",
        leases::monotonic,
    ),
    ("T2", "Nothing starts early", occurrences::never_early),
    (
        "U1",
        "New fields wait for the last node's upgrade",
        whole_run::upgrade,
    ),
];

const OF_THE_RUN: &[Check] = &[
    (
        "A1",
        "Applications work during a lasting fault",
        failover::progress,
    ),
    (
        "A2",
        "No job is killed or runs again",
        failover::jobs_survive,
    ),
    (
        "A3",
        "A node that cannot serve is reported",
        failover::failures_reported,
    ),
    (
        "N1",
        "No crash, no 500, and equal rows on all disks",
        whole_run::nodes_healthy,
    ),
    ("F1", "The cluster recovers and drains", whole_run::recovery),
    ("F3", "Availability between faults", whole_run::availability),
    ("T3", "Lateness between faults", whole_run::lateness),
    (
        "V1",
        "The run tested something, and cleaned up",
        whole_run::meaningful,
    ),
];

/// The result of one check, shown as a row of the report.
#[derive(Debug, Default)]
pub(super) struct CheckResult {
    pub(super) id: &'static str,
    pub(super) claim: &'static str,
    pub(super) verdict: Verdict,
    /// Number of cases checked. If zero, the result only reports measurements.
    pub(super) cases: usize,
    pub(super) problems: Vec<String>,
    pub(super) metrics: Vec<String>,
    /// Measurements for the run's summary.
    pub(super) measured: BTreeMap<String, i64>,
}

impl CheckResult {
    fn record_case(&mut self, holds: bool, otherwise: Verdict, evidence: impl FnOnce() -> String) {
        self.cases += 1;
        if !holds {
            self.verdict = self.verdict.max(otherwise);
            self.problems.push(evidence());
        }
    }

    fn check(&mut self, holds: bool, evidence: impl FnOnce() -> String) {
        self.record_case(holds, Verdict::Invalid, evidence);
    }

    fn check_op(&mut self, holds: bool, call: &HistoryOp, wrong: &str) {
        self.check(holds, || {
            let HistoryOp {
                index,
                workload,
                f,
                value,
                ..
            } = call;
            format!(
                "{wrong}: index {index} at {} ms, {workload} {f} {value}",
                call.start / MS
            )
        });
    }

    fn check_record(&mut self, holds: bool, record: &Value, wrong: &str) {
        self.check(holds, || format!("{wrong}: {record}"));
    }
}

pub(super) fn is_final(execution: &Value) -> bool {
    matches!(
        execution.text("state"),
        "succeeded" | "cancelled" | "dead_lettered" | "expired"
    )
}

fn id(of: &Value) -> &str {
    of.text("execution_id")
}

fn token(of: &Value) -> i64 {
    of.int("fencing_token")
}

pub(super) fn grouped<K: Ord, T>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> BTreeMap<K, Vec<T>> {
    let mut groups: BTreeMap<K, Vec<T>> = BTreeMap::new();
    for item in items {
        groups.entry(key(&item)).or_default().push(item);
    }
    groups
}

/// A running maximum over timestamped values, which returns the highest value seen before a given time.
struct RunningMax(Vec<(i64, i64)>);

impl RunningMax {
    fn of(moments_and_values: impl Iterator<Item = (i64, i64)>) -> Self {
        let mut steps: Vec<_> = moments_and_values.collect();
        steps.sort_unstable();
        let mut highest = 0;
        for (_, value) in &mut steps {
            highest = highest.max(*value);
            *value = highest;
        }
        Self(steps)
    }

    fn before(&self, moment: i64) -> i64 {
        let count = self.0.partition_point(|step| step.0 < moment);
        self.0[..count].last().map_or(0, |step| step.1)
    }
}

/// The history of one workload, or of all, plus the harness's own records, indexed for the checks.
pub(super) struct HistoryView<'a> {
    pub(super) calls: Vec<&'a HistoryOp>,
    pub(super) setting: &'a Value,
    /// The first node's final state, or null if the run ended before reading it.
    final_state: &'a Value,
    executions: BTreeMap<&'a str, &'a Value>,
    /// A lower bound on the cluster's replicated clock at each point in the history.
    log_time: RunningMax,
    leaps: RunningMax,
}

impl<'a> HistoryView<'a> {
    pub(super) fn of(calls: &'a [HistoryOp], workload: Option<&str>) -> Self {
        let belongs = |call: &&HistoryOp| {
            call.workload.is_empty() || workload.is_none_or(|w| w == call.workload)
        };
        let calls: Vec<_> = calls.iter().filter(belongs).collect();
        let noted = |f: &'static str| calls.iter().copied().filter(move |call| call.did(f));
        let first = |f| noted(f).next().map_or(&Value::Null, |call| &call.value);
        let leaps = noted("downtime").scan(0, |sum, call| {
            *sum += call.value.int("leap_ms");
            Some((call.end, *sum))
        });
        Self {
            setting: first("setting"),
            final_state: first("final"),
            executions: first("final")
                .list("executions")
                .iter()
                .map(|e| (id(e), e))
                .collect(),
            log_time: RunningMax::of(
                noted("view").map(|call| (call.end, call.value.int("log_time"))),
            ),
            leaps: RunningMax::of(leaps),
            calls,
        }
    }

    pub(super) fn ok(&self, f: &str) -> impl Iterator<Item = &'a HistoryOp> {
        self.calls
            .iter()
            .copied()
            .filter(move |call| call.did(f) && call.process != "nemesis")
    }

    pub(super) fn of_clients(&self) -> impl Iterator<Item = &'a HistoryOp> {
        self.calls
            .iter()
            .copied()
            .filter(|call| call.process.is_number())
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = &'a HistoryOp> {
        self.calls
            .iter()
            .copied()
            .filter(|call| call.process == "nemesis")
    }

    /// Number of observed terms that had a leader, not counting the first.
    pub(super) fn elections(&self) -> usize {
        let leading = self
            .ok("view")
            .filter(|view| view.value["in_office"] == true);
        grouped(leading, |view| view.value.int("term"))
            .len()
            .saturating_sub(1)
    }

    /// Converts nanoseconds since the run began to the correct wall-clock time, in Unix milliseconds.
    pub(super) fn wall_ms(&self, time: i64) -> i64 {
        self.setting.int("epoch_ms") + time / MS + self.leaps.before(time)
    }

    /// The final record of the execution whose id is in `named`, or null.
    fn execution(&self, named: &Value) -> &'a Value {
        self.executions
            .get(id(named))
            .copied()
            .unwrap_or(&Value::Null)
    }

    fn attempt(&self, lease: &Value) -> &'a Value {
        let mut attempts = self.execution(lease).list("attempts").iter();
        attempts
            .find(|a| token(a) == token(lease))
            .unwrap_or(&Value::Null)
    }

    /// Whether a worker's run completed its execution. After the clocks jump by days, the cluster no longer recognises
    /// a retried report, so the attempt's stored outcome decides.
    pub(super) fn is_completion(&self, run: &Value) -> bool {
        let has_leapt = self.leaps.before(i64::MAX) > self.leaps.before(run.int("start"));
        run["accepted"] == true || (has_leapt && self.attempt(run)["outcome"] == "succeeded")
    }

    /// Every recorded attempt, as (execution, attempt).
    fn attempts(&self) -> impl Iterator<Item = (&'a Value, &'a Value)> {
        self.executions
            .values()
            .flat_map(|e| e.list("attempts").iter().map(|a| (*e, a)))
    }

    /// Each lease that a worker got, with its claim.
    fn grants(&self) -> impl Iterator<Item = (&'a HistoryOp, &'a Value)> {
        self.ok("claim").flat_map(|claim| {
            claim
                .response
                .list("leases")
                .iter()
                .map(move |l| (claim, l))
        })
    }

    /// Reports and renewals that the cluster accepted.
    fn accepted(&self) -> impl Iterator<Item = &'a HistoryOp> {
        self.calls
            .iter()
            .copied()
            .filter(|call| call.result()["status"] == "ok")
    }
}

/// Runs all checks, and returns the results of those that had data to examine.
pub(super) fn all(calls: &[HistoryOp]) -> Vec<CheckResult> {
    let whole = [HistoryView::of(calls, None)];
    let workloads = whole[0].setting.text("workloads").split(',');
    let each: Vec<_> = workloads
        .map(|name| HistoryView::of(calls, Some(name)))
        .collect();
    let mut rows = Vec::new();
    for (checks, parts) in [(OF_EACH_WORKLOAD, &each[..]), (OF_THE_RUN, &whole[..])] {
        for (id, claim, check) in checks {
            let mut row = CheckResult {
                id,
                claim,
                ..CheckResult::default()
            };
            // Without the final state, these checks would report everything as lost. The recovery check (F1) or the
            // run's self-check (V1) reports why it is missing.
            let compares = "D1 D2 D4 D5 K3 K4 M1 M2 O1 O5 S1 S2 S4 S5 S6".contains(id);
            for facts in parts
                .iter()
                .filter(|facts| !(compares && facts.final_state.is_null()))
            {
                check(facts, &mut row);
            }
            rows.push(row);
        }
    }
    rows.retain(|row| row.cases > 0 || !row.metrics.is_empty());
    rows
}

pub(super) fn verdict(rows: &[CheckResult]) -> Verdict {
    rows.iter()
        .map(|row| row.verdict)
        .max()
        .unwrap_or(Verdict::Unknown)
}
