//! Checks the run as a whole: node crashes, recovery, availability, lateness, and whether the run tested anything.

use clap::ValueEnum;

use super::{CheckResult, HistoryView, RunningMax, Verdict, grouped};
use crate::chaos::history::{HistoryOp, MS, Outcome};
use crate::chaos::nemesis::name;
use crate::chaos::workloads::Workload;
use crate::chaos::{JsonFields, WAIT_TIMEOUT, quantile, signed};

/// The promised failover time. Measurements ignore this period after each fault.
const GRACE: i64 = 3000 * MS;
/// The limits that `--timing` enforces.
const RECOVERY_MS: i64 = 10_000;
const LATE_P99_MS: i64 = 250;
const LATE_MAX_MS: i64 = 1000;

pub(super) fn upgrade(facts: &HistoryView, row: &mut CheckResult) {
    let upgraded: Vec<_> = facts.ok("upgraded").map(|note| note.end).collect();
    let first_use = facts
        .ok("use-new")
        .map(|call| call.end)
        .min()
        .unwrap_or(i64::MAX);
    for call in facts.calls.iter().filter(|call| call.f == "use-new") {
        if call.is_ok() {
            let count = upgraded.iter().filter(|at| **at < call.end).count();
            row.check_op(
                signed(count) == facts.setting.int("nodes"),
                call,
                "accepted beside an old node",
            );
        } else if call.error.ends_with("upgrade_unfinished") {
            row.check_op(
                call.start < first_use,
                call,
                "refused after it had been accepted",
            );
        }
    }
}

/// Returns a function that tests whether a time span overlaps none of `faults`, including their grace periods.
fn clear_of<'a>(faults: impl Iterator<Item = &'a HistoryOp>) -> impl Fn(i64, i64) -> bool {
    let tried = faults.filter(|fault| fault.outcome != Outcome::Fail);
    let until = RunningMax::of(tried.map(|fault| (fault.start, fault.end + GRACE)));
    move |from, to| until.before(to) <= from
}

pub(super) fn nodes_healthy(facts: &HistoryView, row: &mut CheckResult) {
    for exit in facts.ok("exit") {
        // A node with a broken disk must exit cleanly, not by a signal or a panic (exit code 101).
        let is_orderly = exit.value["code"].as_i64().is_some_and(|code| code != 101);
        row.check_op(
            is_orderly && exit.value["excused"] == true,
            exit,
            "a node stopped",
        );
    }
    for verify in facts.ok("verify") {
        row.check_op(
            verify.value["problem"].is_null(),
            verify,
            "store verify objects",
        );
    }
    let breaks_disks = |fault: &&HistoryOp| {
        matches!(
            fault.f.as_str(),
            "disk-full" | "disk-fail" | "disk-corrupt" | "damage" | "descriptors" | "command"
        )
    };
    let is_clear = clear_of(facts.faults().filter(breaks_disks));
    for call in facts
        .of_clients()
        .filter(|call| is_clear(call.start, call.end))
    {
        row.check_op(!call.error.starts_with("500"), call, "answered with 500");
    }
}

pub(super) fn recovery(facts: &HistoryView, row: &mut CheckResult) {
    for note in facts.ok("recovery") {
        // If the machine was short of CPU, a failed recovery is not the cluster's fault.
        let starved = facts
            .ok("starved")
            .filter(|late| note.end - late.end < signed(WAIT_TIMEOUT.as_nanos()));
        let (verdict, excuse) = match starved.count() {
            0..3 => (Verdict::Invalid, ""),
            _ => (Verdict::Unknown, "; the machine was overloaded"),
        };
        row.record_case(note.value["problem"].is_null(), verdict, || {
            format!("{}{excuse}", note.value.text("problem"))
        });
    }
    for read in facts.ok("final") {
        let probe = read
            .value
            .list("executions")
            .iter()
            .find(|e| e["payload"] == "probe");
        if let Some(probe) = probe {
            row.check_record(
                probe["state"] == "succeeded",
                probe,
                "fresh work did not run",
            );
        }
    }
    if let (Some(healed), Some(serving)) = (facts.ok("healed").next(), facts.ok("serving").next()) {
        let last = facts
            .faults()
            .filter(|fault| fault.f != "kill-worker")
            .map(|fault| fault.end)
            .max()
            .unwrap_or(healed.end);
        let took = (serving.end - last) / MS;
        row.metrics.push(format!(
            "all nodes served when asked, {took} ms after the last fault"
        ));
        if facts.setting["timing"] == true {
            row.check(took <= RECOVERY_MS, || {
                format!("that is more than {RECOVERY_MS} ms")
            });
        }
    }
}

pub(super) fn availability(facts: &HistoryView, row: &mut CheckResult) {
    let is_clear = clear_of(facts.faults());
    let calls: Vec<_> = facts
        .of_clients()
        .filter(|call| is_clear(call.start, call.end))
        .collect();
    let served = calls
        .iter()
        .filter(|call| call.error.is_empty() || call.error.starts_with('4'))
        .count();
    if !calls.is_empty() {
        row.metrics
            .push(format!("{served} of {} calls served", calls.len()));
        if facts.setting["timing"] == true {
            row.check(served * 100 >= calls.len() * 99, || {
                "that is less than 99 %".to_owned()
            });
        }
    }
}

pub(super) fn lateness(facts: &HistoryView, row: &mut CheckResult) {
    let (is_clear, mut late) = (clear_of(facts.faults()), Vec::new());
    // Exclude the `races` workload, whose workers are deliberately kept busy.
    for (claim, lease) in facts
        .grants()
        .filter(|(c, l)| l["cause"] == "due" && l["attempt"] == 1 && c.workload != "races")
    {
        let ms = facts.wall_ms(claim.end) - lease.int("due_at");
        late.extend(is_clear(claim.end - ms * MS, claim.end).then_some(ms));
    }
    late.sort_unstable();
    if let Some(max) = late.last() {
        let (p50, p99) = (quantile(&late, 50), quantile(&late, 99));
        row.metrics.push(format!(
            "{} runs: median {p50} ms, p99 {p99} ms, max {max} ms",
            late.len()
        ));
        if facts.setting["timing"] == true {
            row.check(p99 <= LATE_P99_MS && *max <= LATE_MAX_MS, || {
                format!("the bounds are {LATE_P99_MS} and {LATE_MAX_MS} ms")
            });
        }
    }
}

pub(super) fn meaningful(facts: &HistoryView, row: &mut CheckResult) {
    let mut needs = |holds: bool, otherwise: &str| {
        row.record_case(holds, Verdict::Unknown, || otherwise.to_owned())
    };
    needs(
        facts.ok("end").next().is_some(),
        "the run did not reach its end",
    );
    for trouble in facts.ok("trouble") {
        needs(false, trouble.value.text("problem"));
    }
    // If the harness injected no faults, elections indicate that someone injected them by hand.
    let is_by_hand = facts.faults().next().is_none() && facts.elections() > 0;
    needs(
        is_by_hand || facts.faults().any(HistoryOp::is_ok),
        "no fault was installed",
    );
    let healed = facts.ok("healed").next().map_or(0, |note| note.end);
    for &workload in Workload::value_variants() {
        let name = name(&workload);
        if facts
            .setting
            .text("workloads")
            .split(',')
            .any(|wanted| wanted == name)
        {
            let missing = workload.missing(facts.calls.iter().copied());
            needs(
                missing.is_empty(),
                &format!("{name} never saw {}", missing.join(", nor ")),
            );
            let was_served = facts
                .of_clients()
                .any(|call| call.workload == name && call.is_ok() && call.end < healed);
            needs(
                was_served,
                &format!("{name} had no answer before the faults were over"),
            );
            let reads = facts
                .ok("final")
                .filter(|read| read.workload == name)
                .count();
            needs(
                signed(reads) == facts.setting.int("nodes"),
                &format!("{name} has no final read of every node"),
            );
        }
    }
    for (nemesis, tries) in grouped(facts.faults(), |fault| fault.f.as_str()) {
        if !tries.iter().any(|fault| fault.is_ok()) {
            let answer = &tries[0].response;
            row.metrics.push(format!(
                "{nemesis} was {}: {}",
                answer.text("effect"),
                answer.text("note")
            ));
        }
    }
}
