//! Checks concurrency limits, quotas and fairness by recounting the attempts that the cluster recorded.

use serde_json::Value;

use super::{CheckResult, HistoryView, RunningMax};
use crate::chaos::JsonFields;

/// How much earlier a lease may be granted than the rate limit allows, because the leader may catch up after a delay
/// this long.
const RATE_SLACK_MS: i64 = 100;
/// Maximum number of a flooding tenant's jobs that may start ahead of the waiting job of a tenant with nothing running.
/// Some are already being granted when that job arrives. A flood has 20 or more jobs.
const PASSED_MAX: usize = 8;

/// Checks that no more than `limit` of the time spans overlap.
fn check_overlap<'a>(
    row: &mut CheckResult,
    what: &str,
    limit: i64,
    from: &str,
    to: &str,
    spans: impl Iterator<Item = &'a Value>,
) {
    let edges = |span: &Value| {
        [
            (span.int(from), 1),
            (span[to].as_i64().unwrap_or(i64::MAX), -1),
        ]
    };
    let mut edges: Vec<_> = spans.flat_map(edges).collect();
    edges.sort_unstable();
    let (mut count, mut most) = (0, 0);
    for (at, change) in edges {
        count += change;
        most = most.max(count);
        row.check(count <= limit, || {
            format!("{count} {what} at {at}; the limit is {limit}")
        });
    }
    row.metrics.push(format!("up to {most} of {limit} {what}"));
}

pub(super) fn concurrency(facts: &HistoryView, row: &mut CheckResult) {
    for limits in facts.ok("limits") {
        for scope in ["queue", "key"] {
            let counted = facts
                .attempts()
                .filter(|(e, _)| scope == "queue" || e["concurrency_key"].is_string());
            check_overlap(
                row,
                &format!("leases of the {scope}"),
                limits.value.int(scope),
                "leased_at",
                "ended_at",
                counted.map(|(_, a)| a),
            );
        }
    }
}

pub(super) fn quotas(facts: &HistoryView, row: &mut CheckResult) {
    for limits in facts.ok("limits") {
        check_overlap(
            row,
            "open executions",
            limits.value.int("open"),
            "created_at",
            "finished_at",
            facts.executions.values().copied(),
        );
        let mut grants: Vec<_> = facts.attempts().map(|(_, a)| a.int("leased_at")).collect();
        grants.sort_unstable();
        let mut allowed = 0;
        for at in grants {
            row.check(at + RATE_SLACK_MS >= allowed, || {
                format!("a grant at {at}; the rate allows it at {allowed}")
            });
            allowed = allowed.max(at) + limits.value.int("grant_every_ms");
        }
    }
}

/// Checks that one tenant's flood does not starve another. It counts grants, not time, so the machine's speed does not
/// matter.
pub(super) fn fairness(facts: &HistoryView, row: &mut CheckResult) {
    let is_loud = |execution: &Value| execution["payload"] == "noise";
    let (loud, quiet): (Vec<_>, Vec<_>) = facts.attempts().partition(|(e, _)| is_loud(e));
    if loud.is_empty() {
        return;
    }
    let served_until = RunningMax::of(
        quiet
            .iter()
            .map(|(_, a)| (a.int("leased_at"), a.int("ended_at"))),
    );
    let mut passing: Vec<_> = loud.iter().map(|(_, a)| a.int("leased_at")).collect();
    passing.sort_unstable();
    let mut most = 0;
    for execution in facts.executions.values().filter(|e| !is_loud(e)) {
        let granted = execution["attempts"][0].int("leased_at");
        let since = execution
            .int("created_at")
            .max(served_until.before(granted));
        let passed = passing
            .partition_point(|at| *at < granted)
            .saturating_sub(passing.partition_point(|at| *at <= since));
        most = most.max(passed);
        row.check_record(passed <= PASSED_MAX, execution, "waited behind the flood");
    }
    row.metrics
        .push(format!("passed by at most {most} grants in a row"));
}
