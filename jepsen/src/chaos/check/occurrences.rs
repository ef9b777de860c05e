//! Checks that each scheduled time either ran once or was skipped for a valid reason.
//!
//! The expected times are computed without the product's code: the workloads' schedules are due at multiples of their
//! periods.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{CheckResult, HistoryView, MISFIRE_THRESHOLD_MS, grouped, id};
use crate::chaos::JsonFields;

fn nominal(of: &Value) -> i64 {
    of.int("nominal_at")
}

/// The last scheduled time that an occurrence record covers.
fn last(record: &Value) -> i64 {
    nominal(record).max(record.int("to"))
}

/// Each schedule with its occurrence records, oldest first.
fn histories<'a>(facts: &HistoryView<'a>) -> impl Iterator<Item = (&'a Value, Vec<&'a Value>)> {
    facts.ok("schedule").map(|call| {
        let mut records: Vec<_> = facts.final_state["occurrences"]
            .list(call.value.text("id"))
            .iter()
            .collect();
        records.sort_by_key(|record| nominal(record));
        (&call.value, records)
    })
}

/// The schedule's first due time: the first after its creation, or an earlier one that passed while it was being
/// created.
fn first_time(schedule: &Value, records: &[&Value]) -> i64 {
    let period = schedule.int("period");
    let owed = schedule.int("since") + period;
    records
        .first()
        .map_or(owed, |first| nominal(first).min(owed))
        / period
        * period
}

pub(super) fn one_record(facts: &HistoryView, row: &mut CheckResult) {
    for (schedule, records) in histories(facts) {
        let (name, period, mut next) = (
            schedule.text("id"),
            schedule.int("period"),
            first_time(schedule, &records),
        );
        for record in records {
            row.check(nominal(record) == next, || {
                format!("{name}: {next} is next, and the record is {record}")
            });
            let count = (last(record) - nominal(record)) / period + 1;
            let is_counted = record.int("count") == count
                || (record["at_least"] == true && record.int("count") <= count);
            row.check_record(is_counted, record, "miscounted");
            next = last(record) + period;
        }
        row.check(next > facts.final_state.int("horizon"), || {
            format!("{name}: no record from {next} on")
        });
    }
}

/// The schedule's pauses, oldest first. Each has its start time, and the audit record of the resume if there was one.
fn pauses<'a>(facts: &HistoryView<'a>, schedule: &Value) -> Vec<(i64, Option<&'a Value>)> {
    let mut spans: Vec<(i64, Option<&Value>)> = Vec::new();
    for record in facts
        .final_state
        .list("audit")
        .iter()
        .rev()
        .filter(|r| r["id"] == schedule["id"])
    {
        match (record.text("action"), spans.last_mut()) {
            ("schedule.resume", Some((_, end @ None))) => *end = Some(record),
            ("schedule.pause", None | Some((_, Some(_)))) => spans.push((record.int("at"), None)),
            _ => {}
        }
    }
    spans
}

fn resumed_at(resume: Option<&Value>) -> i64 {
    resume.map_or(i64::MAX, |record| record.int("at"))
}

pub(super) fn ran(facts: &HistoryView, row: &mut CheckResult) {
    for (schedule, records) in histories(facts) {
        let resumes = pauses(facts, schedule)
            .into_iter()
            .filter_map(|(_, resume)| resume);
        let last_resume = resumes.map(|resume| resume.int("at")).max();
        for record in records
            .iter()
            .filter(|record| nominal(record) <= facts.final_state.int("horizon"))
        {
            let execution = facts.execution(record);
            let is_explained = match record.text("reason") {
                "misfire" => !schedule["keeps"].is_null(),
                "paused" => Some(last(record)) <= last_resume,
                _ => execution["state"] == "succeeded" && nominal(execution) == nominal(record),
            };
            row.check_record(is_explained, record, "did not run");
        }
    }
}

pub(super) fn one_execution(facts: &HistoryView, row: &mut CheckResult) {
    let seen = facts
        .ok("run")
        .map(|run| &run.value)
        .chain(facts.grants().map(|(_, lease)| lease));
    let all = seen
        .chain(facts.executions.values().copied())
        .filter(|one| one["schedule_id"].is_string());
    for same in grouped(all, |one| (one.text("schedule_id"), nominal(one))).values() {
        row.check_record(
            same.iter().all(|one| id(one) == id(same[0])),
            same[0],
            "its time has another execution",
        );
    }
}

/// Each schedule with its *targets*: the due times that were not recorded as skipped, and so must run.
pub(in crate::chaos) fn targets<'a>(facts: &HistoryView<'a>) -> Vec<(&'a str, Vec<i64>)> {
    let of_one = |(schedule, records): (&'a Value, Vec<&Value>)| {
        let skipped = records.iter().filter(|record| id(record).is_empty());
        let skipped: BTreeMap<_, _> = skipped
            .map(|record| (nominal(record), last(record)))
            .collect();
        let end = records
            .last()
            .map_or(0, |record| last(record))
            .max(facts.final_state.int("horizon"));
        let (mut times, mut at) = (Vec::new(), first_time(schedule, &records));
        while at <= end {
            match skipped.get(&at) {
                Some(to) => at = *to,
                None => times.push(at),
            }
            at += schedule.int("period");
        }
        (schedule.text("id"), times)
    };
    histories(facts).map(of_one).collect()
}

/// Matches runs to due times by time alone, without ids. Faults can delay a run indefinitely, so each due time is
/// matched with the earliest unmatched run after it.
pub(super) fn match_by_time(facts: &HistoryView, row: &mut CheckResult) {
    let (mut count, mut repeats) = (0, 0);
    for (schedule, targets) in targets(facts) {
        let runs = facts
            .ok("run")
            .filter(|run| run.value["schedule_id"] == schedule);
        let (mut runs, others): (Vec<_>, Vec<_>) =
            runs.partition(|run| facts.is_completion(&run.value));
        runs.sort_by_key(|run| run.value.int("start"));
        (count, repeats) = (count + targets.len(), repeats + others.len());
        let mut open = targets.into_iter().peekable();
        for run in runs {
            let began = facts.wall_ms(run.value.int("start")) + facts.setting.int("skew_ms");
            row.check_op(
                open.next_if(|target| *target <= began).is_some(),
                run,
                "a surplus run",
            );
        }
        for target in open {
            row.check(false, || format!("{schedule}: no run is left for {target}"));
        }
    }
    if let Some(call) = facts.ok("schedule").next() {
        row.metrics.push(format!(
            "{}: {count} targets, {repeats} surplus attempts that did not count",
            call.workload
        ));
    }
}

pub(super) fn misfire(facts: &HistoryView, row: &mut CheckResult) {
    for (schedule, records) in histories(facts).filter(|(schedule, _)| !schedule["keeps"].is_null())
    {
        let (name, period, keeps) = (
            schedule.text("id"),
            schedule.int("period"),
            schedule.int("keeps"),
        );
        let (mut owed, mut skipped) = (BTreeSet::new(), 0);
        for gap in records
            .iter()
            .filter(|record| record["reason"] == "misfire")
        {
            let length = last(gap) - nominal(gap) + (keeps + 1) * period;
            // The `skip` policy judges each missed time separately. The next execution was created no earlier than the
            // skip, so its creation time limits how late the skipped run can have been.
            let next = records.iter().find(|it| nominal(it) == last(gap) + period);
            let created_at = next.and_then(|next| facts.execution(next)["created_at"].as_i64());
            let is_late = match keeps {
                0 => created_at.is_none_or(|at| at - last(gap) > MISFIRE_THRESHOLD_MS),
                _ => length > MISFIRE_THRESHOLD_MS,
            };
            row.check_record(is_late, gap, "skipped within the threshold");
            owed.extend((1..=keeps).map(|n| last(gap) + n * period));
            skipped += (last(gap) - nominal(gap)) / period + 1;
        }
        let times = |cause: &str| -> BTreeSet<i64> {
            records
                .iter()
                .filter(|r| r["cause"] == cause)
                .map(|r| nominal(r))
                .collect()
        };
        let (made_up, on_time) = (times("catch_up"), times("due"));
        row.check(made_up == owed, || {
            format!("{name}: made up {made_up:?} instead of {owed:?}")
        });
        for downtime in facts.ok("downtime") {
            let skew = facts.setting.int("skew_ms");
            let (down, up) = (
                facts.wall_ms(downtime.value.int("since")) + skew,
                facts.wall_ms(downtime.end) - skew,
            );
            if up - down - period > MISFIRE_THRESHOLD_MS {
                let missed_until = if keeps == 0 {
                    up - MISFIRE_THRESHOLD_MS
                } else {
                    up
                };
                let ran = on_time
                    .range(down..missed_until)
                    .chain(made_up.range(down..up - keeps * period))
                    .next();
                row.check(ran.is_none(), || {
                    format!("{name}: {ran:?} ran, though all nodes were down until {up}")
                });
            }
        }
        row.metrics.push(format!(
            "{name}: {skipped} skipped, {} made up",
            made_up.len()
        ));
    }
}

pub(super) fn paused(facts: &HistoryView, row: &mut CheckResult) {
    let resumes = grouped(
        facts.calls.iter().filter(|call| call.f == "resume"),
        |call| call.value.text("reason"),
    );
    for schedule in facts.ok("schedule").map(|call| &call.value) {
        let pauses = pauses(facts, schedule);
        let before = |at: i64| pauses[..pauses.partition_point(|(since, _)| *since < at)].last();
        for execution in facts
            .executions
            .values()
            .filter(|e| e["schedule_id"] == schedule["id"])
        {
            if let Some((_, resume)) = before(execution.int("created_at")) {
                row.check_record(
                    execution.int("created_at") >= resumed_at(*resume),
                    execution,
                    "created in a pause",
                );
            }
            // An occurrence may run if it becomes due while the resume request is in flight.
            let asked = before(nominal(execution))
                .and_then(|(_, resume)| resumes.get((*resume)?.text("reason")));
            if let Some(asked) = asked {
                row.check_record(
                    nominal(execution) >= facts.log_time.before(asked[0].start),
                    execution,
                    "its time was in a pause",
                );
            }
        }
    }
}

pub(super) fn never_early(facts: &HistoryView, row: &mut CheckResult) {
    for (execution, attempt) in facts.attempts() {
        let due = execution.int("due_at").max(nominal(execution));
        row.check_record(
            attempt.int("leased_at") >= due,
            execution,
            "early by the cluster's time",
        );
    }
    for (claim, lease) in facts.grants() {
        let latest = facts.wall_ms(claim.end) + facts.setting.int("skew_ms");
        row.check_op(
            lease.int("due_at") <= latest,
            claim,
            "early by the harness's clock",
        );
    }
}
