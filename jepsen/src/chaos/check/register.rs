//! Checks that schedules behave as linearizable registers. One check uses the generations that the cluster reports, and
//! the other uses only the values.
//!
//! The second is the search by Wing and Gong ("Testing and Verifying Concurrent Objects", 1993), with Lowe's cache of
//! visited states.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, HistoryView, RunningMax, Verdict, grouped};
use crate::chaos::JsonFields;
use crate::chaos::history::{HistoryOp, Outcome};

/// Maximum number of states that the search visits for one register.
const BUDGET: usize = 200_000;
/// Stands for any value but 0, in an operation that shows only that its object existed.
pub(in crate::chaos) const PRESENT: i64 = -1;

/// A read, write or compare-and-set on a register. Written values are unique and positive; 0 means no value.
struct RegisterOp {
    start: i64,
    end: i64,
    reads: Option<i64>,
    writes: Option<i64>,
}

fn registers<'a>(facts: &HistoryView<'a>) -> BTreeMap<i64, Vec<&'a HistoryOp>> {
    let counts = |call: &&HistoryOp| match call.f.as_str() {
        "read" => call.is_ok(),
        "write" | "cas" => call.outcome != Outcome::Fail,
        _ => false,
    };
    grouped(facts.calls.iter().copied().filter(counts), |call| {
        call.value.int("key")
    })
}

fn steps(calls: &[&HistoryOp]) -> Vec<RegisterOp> {
    let step = |call: &&HistoryOp| RegisterOp {
        start: call.start,
        end: if call.is_ok() { call.end } else { i64::MAX },
        reads: if call.f == "read" {
            Some(call.response.int("payload"))
        } else {
            call.value["old"].as_i64()
        },
        writes: call.value["new"].as_i64(),
    };
    let mut steps: Vec<_> = calls.iter().map(step).collect();
    // Drop writes with an unknown outcome whose value was never read. They explain nothing, and each doubles the
    // search.
    let seen: BTreeSet<_> = steps.iter().map(|step| step.reads).collect();
    steps.retain(|step| step.end < i64::MAX || seen.contains(&step.writes));
    steps
}

/// Searches for a linearization. Returns the verdict, and the end time of the first operation that no order explains.
fn search(steps: &[RegisterOp], budget: usize) -> (Verdict, i64) {
    let mut stack = vec![(vec![false; steps.len()], 0)];
    let (mut visited, mut furthest) = (BTreeSet::new(), 0);
    while let Some((done, value)) = stack.pop() {
        let open = || steps.iter().enumerate().filter(|(i, _)| !done[*i]);
        let first_end = open().map(|(_, step)| step.end).min().unwrap_or(i64::MAX);
        furthest = furthest.max(first_end);
        if first_end == i64::MAX {
            return (Verdict::Valid, furthest);
        } else if visited.len() > budget {
            return (Verdict::Unknown, furthest);
        }
        let fits = |read| read == value || (read == PRESENT && value != 0);
        for (i, step) in open().filter(|(_, s)| s.start <= first_end && s.reads.is_none_or(fits)) {
            let mut next = (done.clone(), step.writes.unwrap_or(value));
            next.0[i] = true;
            if visited.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    (Verdict::Invalid, furthest)
}

/// An operation of a run with `--reorder`. A rejected edit counts as a read of the state that explains the rejection.
fn reordered_step(call: &HistoryOp) -> RegisterOp {
    let found = call.response["found"].as_i64();
    RegisterOp {
        start: call.start,
        end: if call.outcome == Outcome::Info {
            i64::MAX
        } else {
            call.end
        },
        reads: found.or(call.value["old"].as_i64()),
        writes: call.value["new"].as_i64().filter(|_| found.is_none()),
    }
}

pub(super) fn linearizable(facts: &HistoryView, row: &mut CheckResult) {
    let plain = registers(facts).into_iter();
    let plain = plain.map(|(key, calls)| (key.to_string(), steps(&calls), calls));
    let edits = facts.calls.iter().copied();
    let edits = edits.filter(|call| call.value["object"].is_string());
    let reordered = grouped(edits, |call| call.value.text("object").to_owned());
    let reordered = reordered.into_iter().map(|(key, calls)| {
        (
            key,
            calls.iter().copied().map(reordered_step).collect(),
            calls,
        )
    });
    for (key, steps, calls) in plain.chain(reordered) {
        let (verdict, stuck) = search(&steps, BUDGET);
        row.cases += calls.len() - 1;
        row.record_case(verdict == Verdict::Valid, verdict, || {
            let index = calls
                .iter()
                .find(|call| call.end == stuck)
                .map_or(0, |call| call.index);
            format!("register {key}: no order was found that explains the call with index {index}")
        });
    }
}

pub(super) fn generations(facts: &HistoryView, row: &mut CheckResult) {
    let generation = |call: &HistoryOp| call.response.int("generation");
    for mut calls in registers(facts).into_values() {
        calls.retain(|call| call.is_ok());
        let known = RunningMax::of(calls.iter().map(|call| (call.end, generation(call))));
        let mut values = BTreeMap::new();
        for call in calls {
            let least = known.before(call.start) + i64::from(call.f != "read");
            row.check_op(
                generation(call) >= least,
                call,
                "is behind a call that had ended",
            );
            let value = call.value["new"]
                .as_i64()
                .unwrap_or(call.response.int("payload"));
            row.check_op(
                *values.entry(generation(call)).or_insert(value) == value,
                call,
                "its generation has two values",
            );
            if call.f == "cas" {
                row.check_op(
                    generation(call) == call.value.int("generation") + 1,
                    call,
                    "overwrote what it had not read",
                );
            }
        }
    }
    for read in facts.ok("stale-read") {
        row.check_op(
            generation(read) >= read.value.int("generation"),
            read,
            "is older than its min_index",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_that_runs_out_of_budget_says_unknown() {
        let write = |value| RegisterOp {
            start: 0,
            end: 1,
            reads: None,
            writes: Some(value),
        };
        let mut steps: Vec<_> = (1..=8).map(write).collect();
        steps.push(RegisterOp {
            start: 2,
            end: 3,
            reads: Some(99),
            writes: None,
        });
        assert_eq!(search(&steps, 100).0, Verdict::Unknown);
        assert_eq!(search(&steps, BUDGET), (Verdict::Invalid, 3));
    }
}
