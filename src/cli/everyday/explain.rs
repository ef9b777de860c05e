//! Prints the result of `punctual execution|schedule|queue explain`, which says why jobs are waiting.

use crate::flags::rules_and_times::{format_time, millis};
use crate::output::Output;
use punctual_wire::{ExplainedGate, Explanation, WaitingWork};

/// Prints an explanation: the main reason, any other unmet conditions, and the waiting jobs.
pub(crate) fn show(e: &Explanation, output: &Output) {
    let first = e.waiting_for.as_ref();
    output.line(&first.map_or_else(|| e.summary.clone(), sentence));
    // Skip the first unmet condition, because it was just printed as the main reason.
    let others = e.gates.iter().filter(|condition| !condition.passed).skip(1);
    let mut facts: Vec<(&str, String)> = others
        .map(|condition| ("and", sentence(condition)))
        .collect();
    facts.push(("state", state(e)));
    let passed = e.gates.iter().filter(|condition| condition.passed);
    let passed: Vec<&str> = passed.map(|condition| condition.gate.as_str()).collect();
    facts.push(("passed", passed.join(", ")));
    output.record(&facts);
    if !e.waiting.is_empty() {
        let rows: Vec<_> = e.waiting.iter().map(row).collect();
        output.table(&["COUNT", "OF", "SINCE", "WAITING FOR"], &rows);
    }
    for note in &e.notes {
        output.note(&format!("note: {note}"));
    }
}

/// Formats the current state, and how long it has lasted.
fn state(e: &Explanation) -> String {
    let (Some(since), Some(at)) = (e.since, e.at) else {
        return e.state.clone();
    };
    // If the clock was set back, `since` can be in the future. Then show no duration.
    if since.0 > at.0 {
        return format!("{} since {}", e.state, format_time(Some(since)));
    }
    let long = millis(at.0.since(since.0).0);
    format!("{} for {long}, since {}", e.state, format_time(Some(since)))
}

/// Describes a condition that keeps a job from starting, such as a pause or a limit, and the earliest time at which it
/// can end.
pub(crate) fn sentence(condition: &ExplainedGate) -> String {
    let why = condition.detail.as_deref().unwrap_or(&condition.gate);
    match condition.until {
        Some(until) if !why.contains(&until.to_string()) => {
            format!("{why} (until {})", format_time(Some(until)))
        }
        _ => why.to_owned(),
    }
}

fn row(w: &WaitingWork) -> Vec<String> {
    let labels = w
        .requires
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    let of = [
        Some(w.execution_id.clone().unwrap_or_else(|| w.tenant.clone())),
        w.kind.as_ref().map(|kind| format!("kind {kind}")),
        w.concurrency_key.as_ref().map(|key| format!("key {key}")),
    ];
    let at_least = if w.at_least { "≥" } else { "" };
    let waits = w.waiting_for.as_ref().map(sentence);
    vec![
        format!("{at_least}{}", w.count),
        of.into_iter()
            .flatten()
            .chain(labels)
            .collect::<Vec<_>>()
            .join(", "),
        format_time(w.since),
        waits.unwrap_or_else(|| match &w.state {
            Some(state) => format!("nothing ({state})"),
            None => "nothing".to_owned(),
        }),
    ]
}
