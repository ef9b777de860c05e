//! Checks a lasting fault as users feel it: how long applications wait, whether their jobs survive, and whether the
//! cluster reports the nodes that cannot serve.

use std::collections::BTreeMap;

use super::{CheckResult, HistoryView, grouped};
use crate::chaos::JsonFields;
use crate::chaos::history::{HistoryOp, MS};

pub(in crate::chaos) fn in_seconds(ms: i64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}

fn job(call: &HistoryOp) -> &str {
    call.value["payload"].text("id")
}

fn record_worst(row: &mut CheckResult, name: &str, value: i64) {
    let worst = row.measured.entry(name.to_owned()).or_default();
    *worst = value.max(*worst);
}

/// An application's longest waits during a fault, in milliseconds. A wait counts from the fault's start at the earliest,
/// and until its end at the latest.
#[derive(Default)]
struct Waits {
    /// From a submission to its success. If it failed, to the success of a later one.
    submit: i64,
    /// From a submission to the start of its job, or of a later one.
    start: i64,
    /// From a submission to the start of its own job. A job whose grant was lost waits for its lease to end.
    slowest_job: i64,
}

fn waits(
    submissions: &[&HistoryOp],
    starts: &BTreeMap<&str, Vec<&HistoryOp>>,
    fault: &HistoryOp,
) -> Waits {
    let mut longest = Waits::default();
    let mut next_success = fault.end;
    let mut next_start = fault.end;
    for call in submissions.iter().rev() {
        let since = |moment: i64| (moment - call.start.max(fault.start)) / MS;
        if call.is_ok() {
            next_success = next_success.min(call.end);
        }
        if let Some(runs) = starts.get(job(call)) {
            next_start = next_start.min(runs[0].end);
            longest.slowest_job = longest.slowest_job.max(since(runs[0].end));
        }
        longest.submit = longest
            .submit
            .max(since(next_success.max(call.end).min(fault.end)));
        longest.start = longest.start.max(since(next_start));
    }
    longest
}

pub(super) fn progress(facts: &HistoryView, row: &mut CheckResult) {
    let Some(fault) = facts.faults().find(|fault| fault.is_ok()) else {
        return;
    };
    let starts = grouped(facts.ok("start"), |start| job(start));
    let submissions = grouped(facts.of_clients(), |call| call.value.text("by"));
    for application in facts.ok("application").map(|note| &note.value) {
        let name = application.text("by");
        let own = submissions.get(name).map_or(&[][..], Vec::as_slice);
        row.check(own.iter().any(|call| call.end > fault.start), || {
            format!("{name} submitted nothing during the fault")
        });
        let waits = waits(own, &starts, fault);
        let [submit, start, slowest] =
            [waits.submit, waits.start, waits.slowest_job].map(in_seconds);
        let failed = own.iter().filter(|call| !call.is_ok()).count();
        row.metrics.push(format!("{name:<19} submit {submit:>6}, start {start:>6}, slowest job {slowest:>6}, {failed} failed"));
        let worst = waits.submit.max(waits.start);
        let limit = application.int("limit_ms");
        record_worst(row, application.text("route"), worst);
        row.check(worst <= limit, || {
            format!("{name} waited {worst} ms, and the limit is {limit} ms")
        });
    }
}

pub(super) fn jobs_survive(facts: &HistoryView, row: &mut CheckResult) {
    let finished = grouped(facts.ok("run"), |run| job(run));
    let applications = grouped(facts.ok("application"), |note| note.value.text("by"));
    let has_drained = facts.ok("recovery").next().is_some();
    // Unlike the limits, the default lease cannot be made longer for a slow machine.
    let is_excused = facts.setting["timing"] != true && facts.ok("starved").count() >= 3;
    for (name, starts) in grouped(facts.ok("start"), |start| job(start)) {
        let by = starts[0].value.text("by");
        let ends = finished.get(name).map_or(0, Vec::len);
        let ran_once = starts.len() == 1 && (ends == 1 || !has_drained);
        let evidence = || {
            format!(
                "{by} started {name} {} times, and finished it {ends} times",
                starts.len()
            )
        };
        *row.measured.entry("repeated".to_owned()).or_default() += i64::from(!ran_once);
        if is_excused && !ran_once {
            row.metrics
                .push(evidence() + "; the machine was overloaded");
        } else if applications
            .get(by)
            .is_none_or(|notes| notes[0].value["keeps_jobs"] == true)
        {
            row.check(ran_once, evidence);
        } else if !ran_once {
            row.metrics.push(evidence());
        }
    }
}

/// How long one source called a node healthy while it could not serve.
pub(in crate::chaos) struct Misreport {
    node: String,
    source: &'static str,
    pub(in crate::chaos) longest_ms: i64,
    /// Whether the source is still wrong.
    pub(in crate::chaos) is_open: bool,
}

/// Compares `/readyz` and `status` with what the nodes did between `from` and `to`. Leaves out nodes that always served.
pub(in crate::chaos) fn misreports(facts: &HistoryView, from: i64, to: i64) -> Vec<Misreport> {
    let mut all = Vec::new();
    for node in (1..=facts.setting.int("nodes")).map(|id| format!("n{id}")) {
        if !facts
            .ok("serves")
            .any(|probe| probe.response[&node] == false)
        {
            continue;
        }
        for source in ["readyz", "status"] {
            // A request tells how the node was when it was sent, but a report counts only once it has arrived.
            let requests = facts.ok("serves").map(|probe| (probe.start, probe));
            let mut probes =
                Vec::from_iter(requests.chain(facts.ok(source).map(|probe| (probe.end, probe))));
            probes.sort_by_key(|(at, _)| *at);
            let mut serves = true;
            let mut seems_healthy = true;
            let mut wrong_since = None;
            let mut longest = 0;
            for (at, probe) in probes {
                match probe.response[&node].as_bool() {
                    Some(result) if probe.f == source => seems_healthy = result,
                    Some(result) => serves = result,
                    None => continue,
                }
                let since = wrong_since.unwrap_or(at.max(from));
                longest = longest.max(at - since);
                wrong_since = (seems_healthy && !serves).then_some(since);
            }
            all.push(Misreport {
                node: node.clone(),
                source,
                longest_ms: longest.max(to - wrong_since.unwrap_or(to)) / MS,
                is_open: wrong_since.is_some(),
            });
        }
    }
    all
}

pub(super) fn failures_reported(facts: &HistoryView, row: &mut CheckResult) {
    let Some(fault) = facts.faults().find(|fault| fault.is_ok()) else {
        return;
    };
    for one in misreports(facts, fault.start, fault.end) {
        let evidence = format!(
            "{} could not serve, and {} missed it for {}",
            one.node,
            one.source,
            in_seconds(one.longest_ms)
        );
        record_worst(row, one.source, one.longest_ms);
        let is_in_time = one.longest_ms <= fault.value.int("report_limit_ms");
        row.metrics.extend(is_in_time.then(|| evidence.clone()));
        row.check(is_in_time, || evidence);
    }
}
