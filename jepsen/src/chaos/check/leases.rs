//! Checks that leases are exclusive and never expire early, and that stale fencing tokens are rejected.

use std::collections::BTreeMap;

use super::{CheckResult, HistoryView, RunningMax, grouped, id, token};
use crate::chaos::history::MS;
use crate::chaos::{JsonFields, quantile};

pub(super) fn one_completion(facts: &HistoryView, row: &mut CheckResult) {
    let completions = facts.accepted().filter(|call| call.f == "complete");
    for calls in grouped(completions, |call| id(&call.value)).values() {
        let is_one = calls
            .iter()
            .all(|call| token(&call.value) == token(&calls[0].value));
        row.check_op(is_one, calls[0], "also completed under another token");
    }
    let accepted = facts.ok("run").filter(|run| run.value["accepted"] == true);
    for runs in grouped(accepted, |run| id(&run.value)).values() {
        row.check_op(runs.len() == 1, runs[0], "one of several accepted runs");
    }
    for execution in facts.executions.values() {
        let successes = execution
            .list("attempts")
            .iter()
            .filter(|a| a["outcome"] == "succeeded");
        row.check_record(successes.count() <= 1, execution, "succeeded twice");
    }
}

pub(super) fn exclusive(facts: &HistoryView, row: &mut CheckResult) {
    for execution in facts.executions.values() {
        for [earlier, later] in execution.list("attempts").array_windows() {
            let has_ended = earlier["ended_at"]
                .as_i64()
                .is_some_and(|end| end <= later.int("leased_at"));
            row.check_record(has_ended, execution, "two leases at once");
        }
    }
    for grants in grouped(facts.grants(), |(_, lease)| (id(lease), token(lease))).values() {
        let first = grants[0].0;
        let is_one = grants
            .iter()
            .all(|(claim, _)| claim.value["worker"] == first.value["worker"]);
        row.check_op(is_one, first, "another worker got the same lease");
    }
}

pub(super) fn tokens_grow(facts: &HistoryView, row: &mut CheckResult) {
    for execution in facts.executions.values() {
        let grows = execution
            .list("attempts")
            .is_sorted_by(|a, b| token(a) < token(b));
        row.check_record(grows, execution, "tokens do not grow");
    }
    // A fencing token is the log index of its grant. A retried claim may return an earlier grant, so retries are
    // skipped.
    let written = facts
        .calls
        .iter()
        .map(|call| (call.end, call.response.int("log_index")));
    let known = RunningMax::of(
        written.chain(
            facts
                .grants()
                .map(|(claim, lease)| (claim.end, token(lease))),
        ),
    );
    for (claim, lease) in facts
        .grants()
        .filter(|(claim, _)| claim.value["again"] != true)
    {
        row.check_op(
            token(lease) > known.before(claim.start),
            claim,
            "its token is not above all earlier log indexes",
        );
    }
}

pub(super) fn stale(facts: &HistoryView, row: &mut CheckResult) {
    let grants = grouped(facts.grants(), |(_, lease)| id(lease));
    let reports = facts
        .calls
        .iter()
        .filter(|call| !call.result().is_null() && call.result()["replayed"] != true);
    for (execution, reports) in grouped(reports, |call| id(&call.value)) {
        let grants = grants.get(execution).into_iter().flatten();
        let granted = RunningMax::of(grants.map(|(claim, lease)| (claim.end, token(lease))));
        for report in reports {
            let mut attempts = facts.execution(&report.value).list("attempts").iter();
            let between = token(&report.value) + 1..report.response.int("log_index");
            if granted.before(report.start) >= between.start
                || attempts.any(|a| between.contains(&token(a)))
            {
                row.check_op(
                    report.result()["status"] != "ok",
                    report,
                    "accepted after a newer grant",
                );
            }
        }
    }
}

pub(super) fn no_early_expiry(facts: &HistoryView, row: &mut CheckResult) {
    let renewals = facts.accepted().filter(|call| call.f == "renew");
    let renewals = grouped(renewals, |call| (id(&call.value), token(&call.value)));
    for (claim, lease) in facts.grants() {
        let attempt = facts.attempt(lease);
        if attempt["outcome"] != "lease_expired" {
            continue;
        }
        let (ended, length) = (attempt.int("ended_at"), lease.int("lease_ms"));
        let promised = lease
            .int("lease_expires_at")
            .max(attempt.int("leased_at") + length);
        row.check_op(ended >= promised, claim, "its lease expired early");
        for renewal in renewals
            .get(&(id(lease), token(lease)))
            .into_iter()
            .flatten()
        {
            row.check_op(
                ended >= facts.log_time.before(renewal.start) + length,
                renewal,
                "did not extend the lease",
            );
        }
    }
}

pub(super) fn fenced(facts: &HistoryView, row: &mut CheckResult) {
    let completions = facts.accepted().filter(|call| call.f == "complete");
    let completed = grouped(completions, |call| (id(&call.value), token(&call.value)));
    let (mut newest, mut refused) = (BTreeMap::new(), 0);
    for write in facts.ok("fence") {
        let (lease, attempt) = (
            (id(&write.value), token(&write.value)),
            write.value.int("attempt"),
        );
        if write.value["accepted"] == true {
            let before = newest
                .insert(lease.0, (lease.1, attempt))
                .unwrap_or_default();
            row.check_op(
                before.0 <= lease.1 && before.1 <= attempt,
                write,
                "an older attempt overwrote a newer one",
            );
        } else {
            refused += 1;
            row.check_op(
                !completed.contains_key(&lease),
                write,
                "refused by the resource, accepted by the cluster",
            );
        }
    }
    // Overlapping attempts are reported, but are not a violation. A stalled worker cannot be stopped, which is why
    // fencing tokens exist.
    let mut overlaps = Vec::new();
    for mut runs in grouped(facts.ok("run").map(|run| &run.value), |run| id(run)).into_values() {
        runs.sort_by_key(|run| run.int("start"));
        overlaps.extend(
            runs.array_windows()
                .map(|[a, b]| (a.int("end") - b.int("start")) / MS)
                .filter(|ms| *ms > 0),
        );
    }
    overlaps.sort_unstable();
    if let (Some(max), Some(write)) = (overlaps.last(), facts.ok("fence").next()) {
        let (name, count, median) = (&write.workload, overlaps.len(), quantile(&overlaps, 50));
        row.metrics.push(format!("{name}: {refused} late writes refused; {count} attempts overlapped (median {median} ms, max {max} ms)"));
    }
}

pub(super) fn monotonic(facts: &HistoryView, row: &mut CheckResult) {
    let grants = facts
        .attempts()
        .map(|(_, attempt)| (token(attempt), attempt.int("leased_at")));
    let records = facts
        .final_state
        .list("audit")
        .iter()
        .map(|r| (r.int("log_index"), r.int("at")));
    let mut timestamps: Vec<_> = grants.chain(records).collect();
    timestamps.sort_unstable();
    for [a, b] in timestamps.array_windows() {
        let holds = if a.0 == b.0 { a.1 == b.1 } else { a.1 <= b.1 };
        row.check(holds, || {
            format!(
                "log index {} has the time {}, and {} has {}",
                a.0, a.1, b.0, b.1
            )
        });
    }
}
