//! Checks executions' state transitions: final states, cancellation, retries, dead letters and dependencies.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{BACKOFF_MAX_MS, BACKOFF_MS, CheckResult, HistoryView, grouped, id, is_final, token};
use crate::chaos::JsonFields;

fn last_attempt(execution: &Value) -> &Value {
    execution.list("attempts").last().unwrap_or(&Value::Null)
}

fn is_spent(attempt: &Value) -> bool {
    matches!(attempt.text("outcome"), "failed" | "lease_expired")
}

pub(super) fn finality(facts: &HistoryView, row: &mut CheckResult) {
    for execution in facts.executions.values() {
        let last = last_attempt(execution);
        let fits = (execution["state"] == "succeeded") == (last["outcome"] == "succeeded");
        row.check_record(
            fits && last.int("ended_at") <= execution.int("finished_at"),
            execution,
            "its end does not fit its last attempt",
        );
    }
    for call in &facts.calls {
        for told in [&call.response, call.result()]
            .into_iter()
            .filter(|told| is_final(told))
        {
            row.check_op(
                facts.execution(told)["state"] == told["state"],
                call,
                "the final state that it was told changed",
            );
        }
    }
}

pub(super) fn cancelled(facts: &HistoryView, row: &mut CheckResult) {
    let grants = grouped(facts.grants().map(|(_, lease)| lease), |lease| id(lease));
    for cancel in facts
        .ok("cancel")
        .filter(|call| call.response["outcome"] != "already_final")
    {
        let execution = facts.execution(&cancel.response);
        let seen = grants
            .get(id(&cancel.response))
            .into_iter()
            .flatten()
            .copied();
        let mut leases = seen.chain(execution.list("attempts"));
        row.check_op(
            leases.all(|lease| token(lease) <= cancel.response.int("log_index")),
            cancel,
            "granted afterwards",
        );
        let was_faster =
            cancel.response["outcome"] == "requested" && execution["state"] == "succeeded";
        row.check_op(
            was_faster || execution["state"] == "cancelled",
            cancel,
            "had no effect",
        );
    }
}

pub(super) fn retries(facts: &HistoryView, row: &mut CheckResult) {
    for execution in facts.executions.values() {
        for [earlier, later] in execution.list("attempts").array_windows() {
            let allowed = earlier.int("attempt") + i64::from(is_spent(earlier))
                ..=execution["retry"].int("max_attempts");
            row.check_record(
                allowed.contains(&later.int("attempt")),
                execution,
                "an attempt too many",
            );
            if is_spent(earlier) {
                let backoff =
                    (BACKOFF_MS << (earlier.int("attempt") - 1).clamp(0, 10)).min(BACKOFF_MAX_MS);
                // Jitter shortens the backoff by up to 20%.
                let has_waited =
                    later.int("leased_at") >= earlier.int("ended_at") + backoff * 4 / 5;
                row.check_record(has_waited, execution, "retried before its backoff was over");
            }
        }
    }
}

pub(super) fn dead_letters(facts: &HistoryView, row: &mut CheckResult) {
    let listed: BTreeSet<_> = facts
        .final_state
        .list("dead_letters")
        .iter()
        .map(id)
        .collect();
    for execution in facts.executions.values() {
        let last = last_attempt(execution);
        let is_exhausted = is_spent(last) && last["attempt"] == execution["retry"]["max_attempts"];
        let signs = [
            is_exhausted,
            execution["state"] == "dead_lettered",
            listed.contains(id(execution)),
        ];
        if signs.contains(&true) {
            row.check_record(
                signs == [true; 3],
                execution,
                "attempts, state and the list of dead letters disagree",
            );
        }
    }
    let replays = grouped(facts.executions.values(), |execution| {
        execution.text("replay_of")
    });
    for call in facts.ok("replay") {
        let made = replays.get(call.value.text("id"));
        row.check_op(
            made.is_some_and(|made| made.len() == 1 && id(made[0]) == id(&call.response)),
            call,
            "not replayed exactly once",
        );
    }
}

pub(super) fn dependencies(facts: &HistoryView, row: &mut CheckResult) {
    for submit in facts.ok("submit") {
        for parent in submit
            .value
            .list("after")
            .iter()
            .filter_map(|id| facts.executions.get(id.as_str()?))
        {
            for attempt in facts.execution(&submit.response).list("attempts") {
                let is_later = token(attempt) > token(last_attempt(parent))
                    && attempt.int("leased_at") >= parent.int("finished_at");
                row.check_op(
                    is_later && parent["state"] == "succeeded",
                    submit,
                    "ran before the other had succeeded",
                );
            }
        }
    }
}
