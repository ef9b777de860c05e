//! Checks that a cron job runs exactly once per due time while it moves between providers. It uses only the workers'
//! and the provider's own records.

use std::collections::BTreeMap;

use super::{CheckResult, HistoryView, grouped};
use crate::chaos::JsonFields;
use crate::chaos::history::HistoryOp;

/// Groups runs by cron job and due time. Every due time between the job's creation and its final read has an entry,
/// even if nothing ran.
pub(in crate::chaos) fn runs_of_moved<'a>(
    facts: &HistoryView<'a>,
) -> BTreeMap<(&'a str, i64), Vec<&'a HistoryOp>> {
    let crons = grouped(facts.ok("cron"), |cron| cron.value.text("id"));
    let native = facts
        .ok("run")
        .filter(|run| facts.is_completion(&run.value));
    let mut runs = grouped(native.chain(facts.ok("ran-outside")), |run| {
        (run.value.text("schedule_id"), run.value.int("nominal_at"))
    });
    runs.retain(|(id, _), _| crons.contains_key(id));
    for last in facts.ok("placed") {
        let id = last.value.text("id");
        for cron in crons.get(id).into_iter().flatten() {
            let (period, since) = (
                cron.value.int("period"),
                cron.value.int("at") + facts.setting.int("skew_ms"),
            );
            for n in since / period + 1..=last.value.int("until") / period {
                runs.entry((id, n * period)).or_default();
            }
        }
    }
    runs
}

pub(super) fn once(facts: &HistoryView, row: &mut CheckResult) {
    let runs = runs_of_moved(facts);
    for ((id, due), runs) in &runs {
        row.check(runs.len() == 1, || {
            let indexes: Vec<_> = runs.iter().map(|run| run.index).collect();
            format!("{id}: {due} ran {} times: indexes {indexes:?}", runs.len())
        });
    }
    for last in facts.ok("placed") {
        row.check_op(
            last.value["found"] == last.value["wanted"],
            last,
            "is not just where its manifest says",
        );
    }
    for misuse in facts.ok("misused") {
        row.check_op(false, misuse, "the provider's contract was broken");
    }
    if !runs.is_empty() {
        let [moves, outside] = ["moved", "ran-outside"].map(|f| facts.ok(f).count());
        row.metrics.push(format!(
            "{moves} moves; {} due times, {outside} of them at the provider",
            runs.len()
        ));
    }
}
