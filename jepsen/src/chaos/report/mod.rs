//! Formats a run's results as text, and as a self-contained HTML page. It does no I/O.

mod canvas;
mod plots;

use std::cmp::Reverse;

use serde_json::Value;

use super::check::{CheckResult, HistoryView};
use super::history::{HistoryOp, MS};
use super::{JsonFields, soak};

/// Maximum number of problems shown per check.
const SHOWN: usize = 5;

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

const fn word(row: &CheckResult) -> &'static str {
    if row.cases == 0 {
        "measured"
    } else {
        row.verdict.name()
    }
}

fn problems(row: &CheckResult) -> impl Iterator<Item = String> {
    let more =
        (row.problems.len() > SHOWN).then(|| format!("and {} more", row.problems.len() - SHOWN));
    row.problems.iter().take(SHOWN).cloned().chain(more)
}

fn cases(row: &CheckResult) -> String {
    if row.cases == 0 {
        String::new()
    } else {
        row.cases.to_string()
    }
}

pub(super) fn text(rows: &[CheckResult], summary: &Value) -> String {
    let mut text = "\n".to_owned();
    for row in rows {
        text += &format!(
            "{:<9}{}  {:<46}{:>7}\n",
            word(row),
            row.id,
            row.claim,
            cases(row)
        );
        for line in row.metrics.iter().cloned().chain(problems(row)) {
            text += &format!("{:15}{line}\n", "");
        }
    }
    let (verdict, counts) = (
        summary.text("verdict").to_uppercase(),
        soak::counts(std::slice::from_ref(summary)),
    );
    format!(
        "{text}\n{verdict}: {counts}\nreplay: {}\n",
        summary.text("command")
    )
}

fn checks(rows: &[CheckResult]) -> String {
    let mut rows: Vec<_> = rows.iter().collect();
    rows.sort_by_key(|row| Reverse(row.verdict));
    let mut html =
        "<h2>Checks</h2><table><tr><th>Verdict<th colspan=2>Check<th class=n>Cases<th>Evidence"
            .to_owned();
    for row in rows {
        let (word, metrics) = (
            word(row),
            escaped(&row.metrics.join("\n")).replace('\n', "<br>"),
        );
        html += &format!(
            "<tr><td><b class={word}>{word}</b><td>{}<td>{}<td class=n>{}<td>{metrics}",
            row.id,
            row.claim,
            cases(row)
        );
        html.extend(problems(row).map(|problem| format!("<pre>{}</pre>", escaped(&problem))));
    }
    html + "</table>"
}

fn faults(facts: &HistoryView) -> String {
    let mut html =
        "<h2>Faults</h2><table><tr><th class=n>From<th class=n>To<th>Nemesis<th>Outcome<th>What"
            .to_owned();
    for fault in facts.faults() {
        let [from, to] = [fault.start, fault.end]
            .map(|at| format!("{}.{} s", at / MS / 1000, at / MS / 100 % 10));
        let [effect, note] = ["effect", "note"].map(|field| escaped(fault.response.text(field)));
        html += &format!(
            "<tr><td class=n>{from}<td class=n>{to}<td>{}<td>{effect}<td>{note}",
            escaped(&fault.f)
        );
    }
    html + "</table>"
}

pub(super) fn page(calls: &[HistoryOp], rows: &[CheckResult], summary: &Value) -> String {
    let facts = HistoryView::of(calls, None);
    let (verdict, style) = (summary.text("verdict"), include_str!("style.css"));
    let [command, network, workloads] =
        ["command", "network", "workloads"].map(|f| escaped(facts.setting.text(f)));
    let counts = soak::COUNTS
        .map(|(field, words)| format!("<li><b>{}</b>{words}", summary[field]))
        .concat();
    let mut parts = [plots::all(calls, &facts), checks(rows), faults(&facts)];
    if verdict != "valid" {
        parts.swap(0, 1);
    }
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>Chaos run: {verdict}</title><style>{style}</style><h1>Chaos run <b class={verdict}>{verdict}</b></h1>\
         <p>{} nodes with {network}. Workloads: {}. To replay:<pre>{command}</pre><ul>{counts}</ul>{}</html>\n",
        facts.setting.int("nodes"),
        workloads.replace(',', ", "),
        parts.concat()
    )
}
