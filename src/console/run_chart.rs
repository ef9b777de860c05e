//! Draws a bar chart of a schedule's recent runs. A bar's height shows the duration, and its colour the outcome.

use std::fmt;

use askama::filters::HtmlSafe;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_wire::v1::Execution;
use punctual_wire::{Batch, ExecutionState};

use crate::formatting::{StatusBadge, encoded, measured};

/// Maximum number of runs in a chart.
pub(crate) const RUNS: usize = 50;
/// Minimum number of bar positions, so that a few bars do not stretch to fill the chart.
const SLOTS_MIN: usize = 20;
/// Heights in pixels. Widths are percentages, so that text keeps its size on any screen.
const BASELINE: u64 = 140;
const TALLEST: u64 = 120;

struct RunBar {
    address: String,
    finished_at: Timestamp,
    /// Duration of the last attempt, which excludes retry delays. `None` if no attempt started.
    duration_ms: Option<u64>,
    state: ExecutionState,
}

/// A chart of finished runs, oldest first.
pub(crate) struct RunChart(Vec<RunBar>);

impl RunChart {
    pub(crate) fn of(executions: &[Execution]) -> Self {
        let run = |it: &Execution| {
            let last = it.attempts.last();
            let times = last.and_then(|last| last.leased_at.zip(last.ended_at));
            Some(RunBar {
                address: format!("../executions/{}", encoded(&it.execution_id)),
                finished_at: it.finished_at?.0,
                duration_ms: times.map(|(from, to)| to.0.since(from.0).0),
                state: it.state,
            })
        };
        Self::sorted(executions.iter().filter_map(run).collect())
    }

    /// Builds the chart for a schedule that runs on every host. Each run lasts until its last host has finished.
    pub(crate) fn of_batches(batches: &[Batch]) -> Self {
        let run = |it: &Batch| {
            let finished_at = it.ended_at?.0;
            Some(RunBar {
                address: format!("../batches/{}", encoded(&it.batch_id)),
                finished_at,
                duration_ms: it.created_at.map(|from| finished_at.since(from.0).0),
                state: match it.state.as_str() {
                    "succeeded" => ExecutionState::Succeeded,
                    "cancelled" => ExecutionState::Cancelled,
                    _ => ExecutionState::DeadLettered,
                },
            })
        };
        Self::sorted(batches.iter().filter_map(run).collect())
    }

    fn sorted(mut runs: Vec<RunBar>) -> Self {
        runs.sort_by_key(|run| run.finished_at);
        Self(runs)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The totals above the chart, each with its name.
    pub(crate) fn totals(&self) -> Vec<(&'static str, String)> {
        let is_good = |run: &&RunBar| run.state == ExecutionState::Succeeded;
        let good = self.0.iter().filter(is_good).count();
        let mut durations: Vec<_> = self.0.iter().filter_map(|run| run.duration_ms).collect();
        durations.sort_unstable();
        let mut totals = vec![("Succeeded", format!("{good} of {}", self.0.len()))];
        for (name, ms) in [
            ("Median duration", durations.get(durations.len() / 2)),
            ("Longest duration", durations.last()),
        ] {
            totals.extend(ms.map(|ms| (name, measured(*ms))));
        }
        totals
    }
}

/// Formats a time like `2027-03-01 09:00:00`.
fn label(at: Timestamp) -> String {
    let text = at.to_rfc3339();
    text.get(..19).unwrap_or_default().replace('T', " ")
}

impl HtmlSafe for RunChart {}

impl fmt::Display for RunChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, last)) = self.0.first().zip(self.0.last()) else {
            return Ok(());
        };
        let durations = self.0.iter().filter_map(|run| run.duration_ms);
        let top = durations.max().unwrap_or(0).max(2);
        f.write_str(
            "<figure class=\"plot\"><svg role=\"group\" aria-label=\"Duration and outcome of recent runs\">",
        )?;
        for half in 0..=2 {
            let (y, ms) = (BASELINE - TALLEST * half / 2, measured(top * half / 2));
            write!(
                f,
                "<line x2=\"100%\" y1=\"{y}\" y2=\"{y}\"/><text class=\"axis\" x=\"-8\" y=\"{y}\">{ms}</text>"
            )?;
        }
        // Widths and positions are in hundredths of a percent.
        let slot = 10_000 / width::to_u64(self.0.len().max(SLOTS_MIN));
        let percent = |n: u64| format!("{}.{:02}%", n / 100, n % 100);
        let (mut x, bar) = (
            10_000 - slot * width::to_u64(self.0.len()),
            percent(slot * 3 / 4),
        );
        for run in &self.0 {
            let StatusBadge { class, mark, word } = StatusBadge::of(run.state);
            let height = (TALLEST * run.duration_ms.unwrap_or(0) / top).max(2);
            let duration = run.duration_ms.map_or("not started".to_owned(), measured);
            let (address, at, y) = (&run.address, label(run.finished_at), BASELINE - height);
            write!(
                f,
                "<a href=\"{address}\" class=\"{class}\" tabindex=\"-1\"><title>{at}: {word}, {duration}</title>\
                 <rect x=\"{}\" y=\"{y}\" width=\"{bar}\" height=\"{height}\"/>",
                percent(x)
            )?;
            if run.state != ExecutionState::Succeeded {
                let (x, y) = (percent(x + slot * 3 / 8), y - 9);
                write!(f, "<text x=\"{x}\" y=\"{y}\">{mark}</text>")?;
            }
            f.write_str("</a>")?;
            x += slot;
        }
        write!(
            f,
            "</svg><figcaption><span>One bar for each run</span><span>{} to {}</span></figcaption></figure>",
            label(first.finished_at),
            label(last.finished_at)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bars_are_in_time_order_and_scaled_to_the_longest_last_attempt() {
        let at = |second: u32| format!("2027-03-01T09:00:{second:02}Z");
        let run = |id, state, from, to| {
            json!({"execution_id": id, "state": state, "started_at": at(0), "finished_at": at(to),
                "attempts": [{"leased_at": at(from), "ended_at": at(to)}]})
        };
        let runs = json!([{"execution_id": "open"}, run("b", "dead_lettered", 20, 28), run("a", "succeeded", 1, 3)]);
        let plot =
            RunChart::of(&serde_json::from_str::<Vec<Execution>>(&runs.to_string()).unwrap());
        let html = plot.to_string();
        let bars: Vec<_> = html.split("<a ").skip(1).collect();
        assert_eq!(bars.len(), 2, "{html}");
        assert!(bars[0].contains("succeeded, 2.0 s") && bars[0].contains("height=\"30\""));
        assert!(bars[1].contains("height=\"120\"") && bars[1].contains('✕'));
        assert_eq!(plot.totals()[0].1, "1 of 2");
    }
}
