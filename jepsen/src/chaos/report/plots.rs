//! Draws the plots of the HTML report, such as leadership, latency and request rate.

use super::canvas::{Canvas, ROW, VerticalSpan};
use super::escaped;
use crate::chaos::check::{HistoryView, grouped, runs_of_moved, targets};
use crate::chaos::history::{HistoryOp, MS, Outcome};
use crate::chaos::{JsonFields, quantile, signed};

const BLUE: &str = "#2f7ed8";
const GREEN: &str = "#1f9d6b";
const AMBER: &str = "#e69f00";
const RED: &str = "#d1342f";
const GREY: &str = "#b4bcc9";
const BLACK: &str = "#1c2430";
const OUTCOMES: [(&str, &str); 3] = [(BLUE, "ok"), (RED, "failed or refused"), (AMBER, "unknown")];
const SECOND: i64 = 1000 * MS;

/// Converts `value` to pixels on a logarithmic axis with `decade` pixels per power of ten.
#[allow(clippy::cast_possible_truncation, reason = "some hundred pixels")]
fn logarithmic(value: i64, decade: f64) -> i64 {
    ((value.max(1) as f64).log10() * decade).round() as i64
}

fn leaders(facts: &HistoryView) -> String {
    let nodes = grouped(facts.ok("view"), |view| view.value.int("place"));
    let mut canvas = Canvas::new(facts, signed(nodes.len()) * ROW);
    let role = |view: &HistoryOp| match (
        view.value["in_office"] == true,
        view.value["leader"].is_null(),
    ) {
        (true, _) => (GREEN, view.value.int("term")),
        (_, false) => (GREY, 0),
        (_, true) => (AMBER, 0),
    };
    for (n, (place, views)) in nodes.iter().enumerate() {
        let row = canvas.row(n, &format!("n{place}"));
        for same in views.chunk_by(|a, b| role(a) == role(b) && b.end - a.end < 2 * SECOND) {
            let (from, to, (colour, term)) = (
                same[0].end,
                same[same.len() - 1].end + SECOND,
                role(same[0]),
            );
            canvas.bar(
                from,
                to,
                row,
                colour,
                &format!("term {}", same[0].value["term"]),
            );
            if colour == GREEN && canvas.x(to) - canvas.x(from) > 14 {
                canvas.label(canvas.x(from) + 2, row.y + 2, "#ffffff", &term.to_string());
            }
        }
    }
    canvas.finish(
        "Leader and term",
        &[
            (GREEN, "leads"),
            (GREY, "follows"),
            (AMBER, "knows no leader"),
            ("#f3f5f8", "no answer"),
        ],
    )
}

fn latency(facts: &HistoryView) -> String {
    let mut canvas = Canvas::new(facts, 180);
    let y = |ns: i64| (180 - logarithmic(ns / 100_000, 35.0)).max(0);
    for (ms, name) in [
        (1, "1 ms"),
        (10, "10 ms"),
        (100, "100 ms"),
        (1000, "1 s"),
        (10_000, "10 s"),
    ] {
        canvas.level(y(ms * MS), name);
    }
    // Exclude successful claims, because they deliberately wait for work.
    let calls = || {
        facts
            .of_clients()
            .filter(|call| !call.did("claim") && call.end > call.start)
    };
    for call in calls() {
        canvas.dot(
            call.start,
            y(call.end - call.start),
            OUTCOMES[call.outcome as usize].0,
        );
    }
    let step = canvas.span / 30;
    let slices = grouped(calls().filter(|call| call.is_ok()), |call| {
        call.start / step
    });
    for (percent, colour) in [(99, GREY), (50, BLACK)] {
        let points = slices
            .iter()
            .map(|(n, calls)| (n * step + step / 2, y(quantile(&durations(calls), percent))));
        canvas.curve(points, colour);
    }
    canvas.finish(
        "Latency",
        &[
            &OUTCOMES[..],
            &[(BLACK, "median of ok"), (GREY, "p99 of ok")],
        ]
        .concat(),
    )
}

/// The sorted durations of the successful requests.
fn durations(calls: &[&HistoryOp]) -> Vec<i64> {
    let mut all: Vec<_> = calls
        .iter()
        .filter(|call| call.is_ok())
        .map(|call| call.end - call.start)
        .collect();
    all.sort_unstable();
    all
}

fn quantiles(facts: &HistoryView) -> String {
    let heads = ["Ok", "Failed", "Unknown", "Median", "p95", "p99", "Max"]
        .map(|head| format!("<th class=n>{head}"));
    let mut html = format!(
        "<h2>Calls</h2><table><tr><th>Call{}<th>Errors",
        heads.concat()
    );
    for (f, calls) in grouped(facts.of_clients(), |call| call.f.as_str()) {
        html += &format!("<tr><td>{}", escaped(f));
        for outcome in [Outcome::Ok, Outcome::Fail, Outcome::Info] {
            html += &format!(
                "<td class=n>{}",
                calls.iter().filter(|call| call.outcome == outcome).count()
            );
        }
        let took = durations(&calls);
        html.extend(
            [50, 95, 99, 100]
                .map(|percent| format!("<td class=n>{} ms", quantile(&took, percent) / MS)),
        );
        let errors = grouped(calls.iter().filter(|call| !call.error.is_empty()), |call| {
            &call.error
        });
        let errors: Vec<_> = errors
            .iter()
            .map(|(error, all)| format!("{error} ({})", all.len()))
            .collect();
        html += &format!("<td>{}", escaped(&errors.join(", ")));
    }
    html + "</table>"
}

fn rate(facts: &HistoryView) -> String {
    let mut canvas = Canvas::new(facts, 90);
    let seconds = 1 + canvas.span / SECOND / 200;
    let step = seconds * SECOND;
    let slices = grouped(facts.of_clients(), |call| {
        (call.outcome as usize, call.end / step)
    });
    let top = (signed(slices.values().map(Vec::len).max().unwrap_or(0)) / seconds / 10 + 1) * 10;
    canvas.level(0, &top.to_string());
    canvas.level(45, &(top / 2).to_string());
    for (outcome, (colour, _)) in OUTCOMES.iter().enumerate() {
        let count = |n| signed(slices.get(&(outcome, n)).map_or(0, Vec::len));
        canvas.curve(
            (0..canvas.span / step)
                .map(|n| (n * step + step / 2, 90 - count(n) * 90 / seconds / top)),
            colour,
        );
    }
    canvas.finish("Calls per second", &OUTCOMES)
}

fn clocks(facts: &HistoryView) -> String {
    let legend = [
        (BLUE, "n1"),
        (AMBER, "n2"),
        (GREEN, "n3"),
        (RED, "n4"),
        (BLACK, "n5"),
    ];
    let mut canvas = Canvas::new(facts, 110);
    let y = |ms: i64| 55 - ms.signum() * logarithmic(ms.abs() / 20, 9.5).min(55);
    for (ms, name) in [
        (3_600_000, "+1 h"),
        (1000, "+1 s"),
        (0, "0"),
        (-1000, "−1 s"),
        (-3_600_000, "−1 h"),
    ] {
        canvas.level(y(ms), name);
    }
    let places = grouped(facts.ok("view"), |view| view.value.int("node"));
    let leading = facts
        .ok("view")
        .filter(|view| view.value["in_office"] == true);
    let members = leading.flat_map(|view| {
        view.value
            .list("members")
            .iter()
            .map(|member| (view.end, member))
    });
    let mut nodes = grouped(members, |(_, member)| {
        places
            .get(&member.int("node"))
            .map(|views| views[0].value.int("place"))
    });
    nodes.remove(&None);
    for (samples, (colour, _)) in nodes.values().zip(legend) {
        canvas.curve(
            samples
                .iter()
                .map(|(at, member)| (*at, y(member.int("clock_ahead_ms")))),
            colour,
        );
    }
    canvas.finish(
        "Clock offsets, as the leader measures them",
        &legend[..nodes.len().min(5)],
    )
}

fn workers(facts: &HistoryView) -> Option<String> {
    let workers = grouped(facts.ok("run"), |run| run.process.as_str().unwrap_or(""));
    let mut canvas = Canvas::new(facts, signed(workers.len()) * ROW);
    for (n, (worker, runs)) in workers.iter().enumerate() {
        let row = canvas.row(n, worker);
        for run in runs {
            let colour = match run.value.text("report") {
                "complete" if run.value["accepted"] == true => GREEN,
                "complete" => AMBER,
                _ => GREY,
            };
            let tip = format!(
                "{}, token {}",
                run.value.text("execution_id"),
                run.value["fencing_token"]
            );
            canvas.bar(run.value.int("start"), run.end, row, colour, &tip);
        }
    }
    let legend = [
        (GREEN, "completed"),
        (AMBER, "lease lost, report refused"),
        (GREY, "failed, given back or dropped"),
    ];
    (!workers.is_empty()).then(|| canvas.finish("Workers", &legend))
}

fn runs(calls: &[HistoryOp], whole: &HistoryView) -> Option<String> {
    let (mut canvas, mut n) = (
        Canvas::new(whole, signed(whole.ok("schedule").count()) * ROW),
        0,
    );
    for workload in whole.setting.text("workloads").split(',') {
        let facts = HistoryView::of(calls, Some(workload));
        let accepted = facts
            .ok("run")
            .map(|run| &run.value)
            .filter(|run| facts.is_completion(run));
        let runs = grouped(accepted, |run| {
            (run.text("schedule_id"), run.int("nominal_at"))
        });
        for (schedule, targets) in targets(&facts) {
            let VerticalSpan { y, .. } = canvas.row(n, &format!("{workload} {schedule}"));
            n += 1;
            for target in targets {
                let start = runs
                    .get(&(schedule, target))
                    .map(|runs| runs[0].int("start"));
                let late = facts.wall_ms(start.unwrap_or(0)) - target;
                let due = start.unwrap_or(0) - late * MS;
                let (colour, tip) = match start {
                    Some(_) => (
                        if late > 1000 { AMBER } else { GREEN },
                        format!("{late} ms late"),
                    ),
                    None => (RED, format!("{target} did not run")),
                };
                canvas.bar(
                    due,
                    due + SECOND * 3 / 4,
                    VerticalSpan { y, height: 8 },
                    colour,
                    &tip,
                );
                if let Some(start) = start {
                    canvas.bar(
                        start,
                        start,
                        VerticalSpan {
                            y: y + 6,
                            height: 6,
                        },
                        BLACK,
                        &tip,
                    );
                }
            }
        }
    }
    let legend = [
        (GREEN, "ran within 1 s"),
        (AMBER, "ran later"),
        (RED, "did not run"),
        (BLACK, "start of a run"),
    ];
    (n > 0).then(|| canvas.finish("Targets and runs", &legend))
}

fn moves(facts: &HistoryView) -> Option<String> {
    let crons = grouped(runs_of_moved(facts), |((id, _), _)| *id);
    let mut canvas = Canvas::new(facts, signed(crons.len()) * ROW);
    for (n, (id, times)) in crons.iter().enumerate() {
        let row = canvas.row(n, &format!("cron {id}"));
        for moved in facts.ok("moved").filter(|moved| moved.value["id"] == *id) {
            let tip = format!("to {}", moved.value.text("to"));
            canvas.bar(
                moved.value.int("start"),
                moved.end,
                VerticalSpan {
                    y: row.y + 3,
                    height: 6,
                },
                GREY,
                &tip,
            );
        }
        for ((_, due), runs) in times {
            let colour = match runs[..] {
                [run] if run.f == "run" => GREEN,
                [_] => BLUE,
                _ => RED,
            };
            let at = (due - facts.wall_ms(0)) * MS;
            canvas.bar(at, at + SECOND * 3 / 4, row, colour, &due.to_string());
        }
    }
    let legend = [
        (GREY, "move under way"),
        (GREEN, "ran in the cluster"),
        (BLUE, "ran at the provider"),
        (RED, "missed or doubled"),
    ];
    (!crons.is_empty()).then(|| canvas.finish("Moved crons", &legend))
}

pub(super) fn all(calls: &[HistoryOp], facts: &HistoryView) -> String {
    let (runs, workers) = (
        runs(calls, facts).unwrap_or_default(),
        workers(facts).unwrap_or_default(),
    );
    [
        leaders(facts),
        latency(facts),
        rate(facts),
        runs,
        moves(facts).unwrap_or_default(),
        workers,
        clocks(facts),
        quantiles(facts),
    ]
    .concat()
}
