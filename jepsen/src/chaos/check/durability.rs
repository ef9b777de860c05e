//! Checks that every acknowledged write exists exactly once on every node, and that no unrequested data appears.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{CheckResult, HistoryView, RunningMax, grouped, id};
use crate::chaos::JsonFields;
use crate::chaos::history::{HistoryOp, Outcome};

/// Maximum number of attempts that an execution's record keeps.
const ATTEMPTS_KEPT: usize = 20;

fn names(schedules: &[Value]) -> BTreeSet<&str> {
    schedules.iter().map(|s| s.text("schedule_id")).collect()
}

pub(super) fn nothing_lost(facts: &HistoryView, row: &mut CheckResult) {
    for submit in facts.ok("submit").filter(|call| !call.response.is_null()) {
        row.check_op(
            facts.execution(&submit.response)["payload"] == submit.value["payload"],
            submit,
            "lost",
        );
    }
    let is_forgetful = |lease| facts.execution(lease).list("attempts").len() >= ATTEMPTS_KEPT;
    for (claim, lease) in facts.grants() {
        row.check_op(
            !facts.attempt(lease).is_null() || is_forgetful(lease),
            claim,
            "a lease is lost",
        );
    }
    for report in facts.accepted() {
        let outcome = match report.f.as_str() {
            "complete" => "succeeded",
            "fail" if !is_forgetful(&report.value) => "failed",
            _ => continue,
        };
        row.check_op(
            facts.attempt(&report.value)["outcome"] == outcome,
            report,
            "lost",
        );
    }
    let schedules = grouped(facts.final_state.list("schedules"), |s| {
        s.text("schedule_id")
    });
    for put in ["add", "write", "cas", "edit"]
        .iter()
        .flat_map(|f| facts.ok(f))
    {
        let found = schedules.get(put.response.text("schedule_id"));
        row.check_op(
            found.is_some_and(|s| s[0].int("generation") >= put.response.int("generation")),
            put,
            "lost",
        );
    }
    // Each `key` groups only about 20 schedules, so the nested loop is cheap.
    let added = grouped(facts.ok("add"), |add| add.value.int("key"));
    for list in facts.ok("list") {
        let listed = names(list.response.list("items"));
        let mut adds = added.get(&list.value.int("key")).into_iter().flatten();
        let is_whole =
            adds.all(|add| add.end >= list.start || listed.contains(add.value.text("id")));
        row.check_op(
            is_whole,
            list,
            "lacks a schedule that was acknowledged before",
        );
        row.check_op(
            listed.iter().all(|id| schedules.contains_key(id)),
            list,
            "shows a schedule that is lost later",
        );
    }
}

pub(super) fn no_phantoms(facts: &HistoryView, row: &mut CheckResult) {
    let possible = || {
        facts
            .calls
            .iter()
            .filter(|call| call.outcome != Outcome::Fail)
    };
    let submits = possible().filter(|call| matches!(call.f.as_str(), "submit" | "flood"));
    let submits = grouped(submits, |call| call.value["payload"].to_string());
    let submitted = facts
        .executions
        .values()
        .filter(|e| e["cause"] == "submitted");
    for (payload, made) in grouped(submitted, |e| e["payload"].to_string()) {
        let is_asked = submits
            .get(&payload)
            .is_some_and(|calls| calls.len() >= made.len() || calls[0].f == "flood");
        row.check_record(is_asked, made[0], "exists more often than it was submitted");
    }
    for run in facts.ok("run") {
        let execution = facts.execution(&run.value);
        row.check_op(
            !execution.is_null() && execution["payload"] == run.value["payload"],
            run,
            "ran, and is unknown",
        );
    }
    let completions = possible().filter(|call| {
        matches!(call.f.as_str(), "complete" | "append") && call.result()["status"] != "lease_lost"
    });
    let completed: BTreeSet<_> = completions.map(|call| id(&call.value)).collect();
    for execution in facts
        .executions
        .values()
        .filter(|e| e["state"] == "succeeded")
    {
        row.check_record(
            completed.contains(id(execution)),
            execution,
            "no worker completed it",
        );
    }
    let added: BTreeSet<_> = possible()
        .filter(|call| call.f == "add")
        .map(|call| call.value.text("id"))
        .collect();
    for schedule in facts
        .final_state
        .list("schedules")
        .iter()
        .filter(|_| !added.is_empty())
    {
        row.check_record(
            added.contains(schedule.text("schedule_id")),
            schedule,
            "nobody added it",
        );
    }
}

pub(super) fn deleted(facts: &HistoryView, row: &mut CheckResult) {
    let remaining = names(facts.final_state.list("schedules"));
    for delete in facts.ok("delete") {
        let is_gone = !remaining.contains(delete.value.text("id"));
        row.check_op(is_gone, delete, "the schedule still exists");
    }
}

pub(super) fn agreement(facts: &HistoryView, row: &mut CheckResult) {
    for (place, read) in facts.ok("final").enumerate().skip(1) {
        for (list, first) in facts.final_state.as_object().into_iter().flatten() {
            row.check(read.value[list] == *first, || {
                format!(
                    "{list} differ on n1 and n{}: index {}",
                    place + 1,
                    read.index
                )
            });
        }
    }
}

/// The acknowledged requests that must each have an audit record with the request's `reason`.
fn audited<'a>(facts: &HistoryView<'a>) -> impl Iterator<Item = &'a HistoryOp> {
    ["edit", "pause", "resume"].iter().flat_map(|f| facts.ok(f))
}

pub(super) fn audit(facts: &HistoryView, row: &mut CheckResult) {
    let records = facts.final_state.list("audit");
    for [newer, older] in records.array_windows() {
        let is_ordered =
            newer.int("log_index") >= older.int("log_index") && newer.int("at") >= older.int("at");
        row.check_record(is_ordered, newer, "out of order");
    }
    let recorded: BTreeSet<_> = records
        .iter()
        .map(|r| (r.text("reason"), r.int("log_index")))
        .collect();
    for call in audited(facts) {
        let is_there =
            recorded.contains(&(call.value.text("reason"), call.response.int("log_index")));
        row.check_op(is_there, call, "has no record at its log index");
    }
}

pub(super) fn cursors(facts: &HistoryView, row: &mut CheckResult) {
    for list in facts.ok("list") {
        let is_ordered = list
            .response
            .list("items")
            .is_sorted_by(|a, b| a.text("schedule_id") < b.text("schedule_id"));
        row.check_op(is_ordered, list, "repeats or is out of order");
    }
    let records = grouped(facts.final_state.list("audit"), |record| record.text("id"));
    let edits = grouped(facts.ok("edit"), |edit| edit.value.text("id"));
    for (object, reads) in grouped(facts.ok("audit"), |read| read.value.text("id")) {
        let edits = edits.get(object).into_iter().flatten();
        let acknowledged =
            RunningMax::of(edits.map(|edit| (edit.end, edit.response.int("log_index"))));
        for read in reads {
            let items: Vec<_> = read.response.list("items").iter().collect();
            let is_prefix = records
                .get(object)
                .map_or(items.is_empty(), |all| all.ends_with(&items));
            row.check_op(is_prefix, read, "is not the beginning of the final log");
            let newest = read.response["items"][0].int("log_index");
            row.check_op(
                newest >= acknowledged.before(read.start),
                read,
                "lacks what was acknowledged before",
            );
        }
    }
}

pub(super) fn feed(facts: &HistoryView, row: &mut CheckResult) {
    if facts.ok("poll").next().is_none() {
        return;
    }
    let mut unread = facts.final_state.list("events");
    for poll in facts.ok("poll") {
        let rest = unread.strip_prefix(poll.response.list("events"));
        row.check_op(
            rest.is_some(),
            poll,
            "does not go on where the poll before it ended",
        );
        let Some(rest) = rest else { break };
        unread = rest;
    }
    let events = grouped(facts.final_state.list("events"), |event| event.text("id"));
    for execution in facts
        .executions
        .values()
        .filter(|e| e.list("attempts").len() < ATTEMPTS_KEPT)
    {
        let leases = vec!["leased"; execution.list("attempts").len()].join(" requeued ");
        let wanted = format!("created {leases} {}", execution.text("state"));
        let told = events.get(id(execution)).into_iter().flatten();
        let told = told.map(|event| event.text("action").trim_start_matches("execution."));
        row.check_record(
            told.eq(wanted.split_whitespace()),
            execution,
            "its events tell another story",
        );
    }
}

pub(super) fn plans(facts: &HistoryView, row: &mut CheckResult) {
    for read in facts.ok("inspect") {
        row.check_op(
            read.response["payload"] == read.value["round"],
            read,
            "is not as the applied plan says",
        );
    }
    let Some(last) = facts
        .ok("apply")
        .filter(|call| call.response["status"] == "succeeded")
        .last()
    else {
        return;
    };
    let (schedules, round) = (facts.final_state.list("schedules"), last.value.int("round"));
    row.check_op(
        last.value["count"] == schedules.len(),
        last,
        "schedules are missing",
    );
    for schedule in schedules {
        // The chaos run may have ended while the next plan was partly applied, so accept that plan's payload too.
        let is_current = (round..=round + 1).contains(&schedule.int("payload"));
        row.check_record(
            is_current && schedule["generation"] == schedule["payload"],
            schedule,
            "missed a plan, or got one twice",
        );
    }
}

pub(super) fn one_per_key(facts: &HistoryView, row: &mut CheckResult) {
    let made = grouped(facts.executions.values(), |e| e.text("payload"));
    let keyed = facts
        .calls
        .iter()
        .filter(|call| call.value["idempotency_key"].is_string());
    for calls in grouped(keyed, |call| call.value.text("idempotency_key")).values() {
        let payloads: BTreeSet<_> = calls
            .iter()
            .map(|call| call.value.text("payload"))
            .collect();
        let count: usize = payloads
            .iter()
            .filter_map(|payload| made.get(payload))
            .map(Vec::len)
            .sum();
        row.check_op(count <= 1, calls[0], "its key made several executions");
        let Some(first) = calls.iter().find(|call| call.is_ok()) else {
            continue;
        };
        for call in calls {
            let is_same = call.value["payload"] == first.value["payload"];
            if call.is_ok() {
                let is_repeated = ["execution_id", "log_index"]
                    .iter()
                    .all(|f| call.response[f] == first.response[f]);
                row.check_op(
                    is_same && is_repeated,
                    call,
                    "differs from the first call with its key",
                );
            } else if call.error.ends_with("idempotency_conflict") && call.start > first.end {
                row.check_op(!is_same, call, "a conflict with the same body");
            }
        }
    }
}

pub(super) fn one_effect(facts: &HistoryView, row: &mut CheckResult) {
    let reasoned = facts
        .final_state
        .list("audit")
        .iter()
        // Skip the audit records of changes to external jobs (`step.*`): the server generates their reasons, and may
        // retry them.
        .filter(|record| {
            record["reason"].is_string() && !record.text("action").starts_with("step.")
        });
    for records in grouped(reasoned, |record| record.text("reason")).values() {
        row.check_record(records.len() == 1, records[0], "recorded more than once");
    }
    for calls in grouped(audited(facts), |call| call.value.text("reason")).values() {
        let is_one = calls
            .iter()
            .all(|call| call.response["log_index"] == calls[0].response["log_index"]);
        row.check_op(is_one, calls[0], "its repeat has another log index");
    }
    let fresh = facts
        .accepted()
        .filter(|call| call.f != "renew" && call.result()["replayed"] != true);
    for reports in grouped(fresh, |call| (id(&call.value), super::token(&call.value))).values() {
        row.check_op(
            reports.len() == 1,
            reports[0],
            "taken as new more than once",
        );
    }
}
