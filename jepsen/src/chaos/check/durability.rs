//! Checks that every acknowledged write exists exactly once on every node, and that no unrequested data appears.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Facts, Highest, Row, grouped, id};
use crate::chaos::Fields;
use crate::chaos::history::{Call, Outcome};

/// Maximum number of attempts that an execution's record keeps.
const ATTEMPTS_KEPT: usize = 20;

fn names(schedules: &[Value]) -> BTreeSet<&str> {
    schedules.iter().map(|s| s.text("schedule_id")).collect()
}

pub(super) fn kept(facts: &Facts, row: &mut Row) {
    for submit in facts.ok("submit").filter(|call| !call.answer.is_null()) {
        row.of_call(
            facts.execution(&submit.answer)["payload"] == submit.value["payload"],
            submit,
            "lost",
        );
    }
    let is_forgetful = |lease| facts.execution(lease).list("attempts").len() >= ATTEMPTS_KEPT;
    for (claim, lease) in facts.grants() {
        row.of_call(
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
        row.of_call(
            facts.attempt(&report.value)["outcome"] == outcome,
            report,
            "lost",
        );
    }
    let schedules = grouped(facts.held.list("schedules"), |s| s.text("schedule_id"));
    for put in ["add", "write", "cas", "edit"]
        .iter()
        .flat_map(|f| facts.ok(f))
    {
        let found = schedules.get(put.answer.text("schedule_id"));
        row.of_call(
            found.is_some_and(|s| s[0].int("generation") >= put.answer.int("generation")),
            put,
            "lost",
        );
    }
    // Each key has only about 20 schedules, so the nested loop is cheap.
    let added = grouped(facts.ok("add"), |add| add.value.int("key"));
    for list in facts.ok("list") {
        let listed = names(list.answer.list("items"));
        let mut adds = added.get(&list.value.int("key")).into_iter().flatten();
        let is_whole =
            adds.all(|add| add.end >= list.start || listed.contains(add.value.text("id")));
        row.of_call(
            is_whole,
            list,
            "lacks a schedule that was acknowledged before",
        );
        row.of_call(
            listed.iter().all(|id| schedules.contains_key(id)),
            list,
            "shows a schedule that is lost later",
        );
    }
}

pub(super) fn no_phantoms(facts: &Facts, row: &mut Row) {
    let possible = || {
        facts
            .calls
            .iter()
            .filter(|call| call.outcome != Outcome::Fail)
    };
    let submits = possible().filter(|call| matches!(call.f.as_str(), "submit" | "flood"));
    let submits = grouped(submits, |call| call.value.text("payload"));
    let submitted = facts
        .executions
        .values()
        .filter(|e| e["cause"] == "submitted");
    for (payload, made) in grouped(submitted, |e| e.text("payload")) {
        let is_asked = submits
            .get(payload)
            .is_some_and(|calls| calls.len() >= made.len() || calls[0].f == "flood");
        row.of_record(is_asked, made[0], "exists more often than it was submitted");
    }
    for run in facts.ok("run") {
        let execution = facts.execution(&run.value);
        row.of_call(
            !execution.is_null() && execution["payload"] == run.value["payload"],
            run,
            "ran, and is unknown",
        );
    }
    let completions =
        possible().filter(|call| call.f == "complete" && call.result()["status"] != "lease_lost");
    let completed: BTreeSet<_> = completions.map(|call| id(&call.value)).collect();
    for execution in facts
        .executions
        .values()
        .filter(|e| e["state"] == "succeeded")
    {
        row.of_record(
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
        .held
        .list("schedules")
        .iter()
        .filter(|_| !added.is_empty())
    {
        row.of_record(
            added.contains(schedule.text("schedule_id")),
            schedule,
            "nobody added it",
        );
    }
}

pub(super) fn agreement(facts: &Facts, row: &mut Row) {
    for (place, read) in facts.ok("final").enumerate().skip(1) {
        for (list, first) in facts.held.as_object().into_iter().flatten() {
            row.that(read.value[list] == *first, || {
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
fn audited<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a Call> {
    ["edit", "pause", "resume"].iter().flat_map(|f| facts.ok(f))
}

pub(super) fn audit(facts: &Facts, row: &mut Row) {
    let records = facts.held.list("audit");
    for [newer, older] in records.array_windows() {
        let is_ordered =
            newer.int("log_index") >= older.int("log_index") && newer.int("at") >= older.int("at");
        row.of_record(is_ordered, newer, "out of order");
    }
    let recorded: BTreeSet<_> = records
        .iter()
        .map(|r| (r.text("reason"), r.int("log_index")))
        .collect();
    for call in audited(facts) {
        let is_there =
            recorded.contains(&(call.value.text("reason"), call.answer.int("log_index")));
        row.of_call(is_there, call, "has no record at its log index");
    }
}

pub(super) fn cursors(facts: &Facts, row: &mut Row) {
    for list in facts.ok("list") {
        let is_ordered = list
            .answer
            .list("items")
            .is_sorted_by(|a, b| a.text("schedule_id") < b.text("schedule_id"));
        row.of_call(is_ordered, list, "repeats or is out of order");
    }
    let records = grouped(facts.held.list("audit"), |record| record.text("id"));
    let edits = grouped(facts.ok("edit"), |edit| edit.value.text("id"));
    for (object, reads) in grouped(facts.ok("audit"), |read| read.value.text("id")) {
        let edits = edits.get(object).into_iter().flatten();
        let acknowledged = Highest::of(edits.map(|edit| (edit.end, edit.answer.int("log_index"))));
        for read in reads {
            let items: Vec<_> = read.answer.list("items").iter().collect();
            let is_prefix = records
                .get(object)
                .map_or(items.is_empty(), |all| all.ends_with(&items));
            row.of_call(is_prefix, read, "is not the beginning of the final log");
            let newest = read.answer["items"][0].int("log_index");
            row.of_call(
                newest >= acknowledged.before(read.start),
                read,
                "lacks what was acknowledged before",
            );
        }
    }
}

pub(super) fn feed(facts: &Facts, row: &mut Row) {
    if facts.ok("poll").next().is_none() {
        return;
    }
    let mut unread = facts.held.list("events");
    for poll in facts.ok("poll") {
        let rest = unread.strip_prefix(poll.answer.list("events"));
        row.of_call(
            rest.is_some(),
            poll,
            "does not go on where the poll before it ended",
        );
        let Some(rest) = rest else { break };
        unread = rest;
    }
    let events = grouped(facts.held.list("events"), |event| event.text("id"));
    for execution in facts
        .executions
        .values()
        .filter(|e| e.list("attempts").len() < ATTEMPTS_KEPT)
    {
        let leases = vec!["leased"; execution.list("attempts").len()].join(" requeued ");
        let wanted = format!("created {leases} {}", execution.text("state"));
        let told = events.get(id(execution)).into_iter().flatten();
        let told = told.map(|event| event.text("action").trim_start_matches("execution."));
        row.of_record(
            told.eq(wanted.split_whitespace()),
            execution,
            "its events tell another story",
        );
    }
}

pub(super) fn plans(facts: &Facts, row: &mut Row) {
    for read in facts.ok("inspect") {
        row.of_call(
            read.answer["payload"] == read.value["round"],
            read,
            "is not as the applied plan says",
        );
    }
    let Some(last) = facts
        .ok("apply")
        .filter(|call| call.answer["status"] == "succeeded")
        .last()
    else {
        return;
    };
    let (schedules, round) = (facts.held.list("schedules"), last.value.int("round"));
    row.of_call(
        last.value["count"] == schedules.len(),
        last,
        "schedules are missing",
    );
    for schedule in schedules {
        // The run may have ended in the middle of the next plan.
        let is_current = (round..=round + 1).contains(&schedule.int("payload"));
        row.of_record(
            is_current && schedule["generation"] == schedule["payload"],
            schedule,
            "missed a plan, or got one twice",
        );
    }
}

pub(super) fn one_per_key(facts: &Facts, row: &mut Row) {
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
        row.of_call(count <= 1, calls[0], "its key made several executions");
        let Some(first) = calls.iter().find(|call| call.is_ok()) else {
            continue;
        };
        for call in calls {
            let is_same = call.value["payload"] == first.value["payload"];
            if call.is_ok() {
                let is_repeated = ["execution_id", "log_index"]
                    .iter()
                    .all(|f| call.answer[f] == first.answer[f]);
                row.of_call(
                    is_same && is_repeated,
                    call,
                    "differs from the first call with its key",
                );
            } else if call.error.ends_with("idempotency_conflict") && call.start > first.end {
                row.of_call(!is_same, call, "a conflict with the same body");
            }
        }
    }
}

pub(super) fn one_effect(facts: &Facts, row: &mut Row) {
    let reasoned = facts
        .held
        .list("audit")
        .iter()
        // Skip plan steps: the server generates their reasons, and may retry a step.
        .filter(|record| {
            record["reason"].is_string() && !record.text("action").starts_with("step.")
        });
    for records in grouped(reasoned, |record| record.text("reason")).values() {
        row.of_record(records.len() == 1, records[0], "recorded more than once");
    }
    for calls in grouped(audited(facts), |call| call.value.text("reason")).values() {
        let is_one = calls
            .iter()
            .all(|call| call.answer["log_index"] == calls[0].answer["log_index"]);
        row.of_call(is_one, calls[0], "its repeat has another log index");
    }
    let fresh = facts
        .accepted()
        .filter(|call| call.f != "renew" && call.result()["replayed"] != true);
    for reports in grouped(fresh, |call| (id(&call.value), super::token(&call.value))).values() {
        row.of_call(
            reports.len() == 1,
            reports[0],
            "taken as new more than once",
        );
    }
}
