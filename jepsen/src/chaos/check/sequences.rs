//! Checks that each sequence's ledger has its jobs in the order of their submission.

use std::collections::BTreeMap;

use super::{CheckResult, HistoryView, RunningMax, grouped, id, token};
use crate::chaos::history::HistoryOp;
use crate::chaos::{JsonFields, signed};

/// Returns each execution's place in a ledger, from 1. As a fenced resource does, it ignores writes with an old token.
fn places<'a>(ledger: &[&'a HistoryOp], row: &mut CheckResult) -> BTreeMap<&'a str, i64> {
    let (mut places, mut newest) = (BTreeMap::new(), 0);
    for &append in ledger {
        if token(&append.value) < newest {
            continue;
        }
        newest = token(&append.value);
        let next = signed(places.len()) + 1;
        let place = *places.entry(id(&append.value)).or_insert(next);
        let is_last = place == signed(places.len());
        row.check_op(is_last, append, "ran again after a later job");
    }
    places
}

/// A submission must follow those that were acknowledged before it began, and the earlier ones of its own burst.
pub(super) fn in_order(facts: &HistoryView, row: &mut CheckResult) {
    let ledgers = grouped(facts.ok("append"), |call| call.value.text("sequence"));
    let members = facts
        .ok("submit")
        .filter(|call| call.value["sequence"].is_string());
    for (key, submits) in grouped(members, |call| call.value.text("sequence")) {
        let places = places(ledgers.get(key).map_or(&[][..], Vec::as_slice), row);
        let place = |call: &HistoryOp| places.get(id(&call.response)).copied().unwrap_or(0);
        let acknowledged = RunningMax::of(submits.iter().map(|&call| (call.end, place(call))));
        let mut bursts = BTreeMap::new();
        for submit in submits {
            let own = place(submit);
            let in_burst = bursts.insert(submit.value.int("burst"), own).unwrap_or(0);
            let wrong = match own {
                0 => "is not in its ledger",
                _ => "ran before an earlier job",
            };
            let earlier = in_burst.max(acknowledged.before(submit.start));
            row.check_op(own > earlier, submit, wrong);
        }
    }
}
