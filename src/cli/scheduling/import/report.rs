//! Prints the result of an import as a table or as JSON.

use serde_json::{Value, json};

use super::files::SkippedFile;
use super::{OrphanedSchedule, ParsedFile};
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use punctual_base::time::Timestamp;
use punctual_calendar::{Warning, ZoneData};
use punctual_crontab::{Flavour, Plan};
use punctual_import::{Entry, Fate, Reading};
use punctual_wire::{Instant, Rule, ScheduleResult};

/// Number of upcoming run times to show for each job.
const TIMES_SHOWN: usize = 3;

/// One imported job, with its outcome, next run times and warnings.
struct JobRow<'a> {
    file: &'a str,
    job: &'a Entry,
    /// The server's result for this job, or `None` if no server was reached.
    outcome: Option<&'a ScheduleResult>,
    next: Vec<Instant>,
    warnings: Vec<Warning>,
}

/// The files that an import read or skipped, and the schedules whose source is gone.
#[derive(Clone, Copy)]
pub(super) struct ImportInputs<'a> {
    pub(super) files: &'a [ParsedFile],
    pub(super) skipped: &'a [SkippedFile],
    pub(super) gone: &'a [OrphanedSchedule],
}

/// The complete result of an import, ready for printing.
pub(super) struct ImportReport<'a> {
    files: &'a [ParsedFile],
    skipped: &'a [SkippedFile],
    gone: &'a [OrphanedSchedule],
    rows: Vec<JobRow<'a>>,
    apply: bool,
}

impl<'a> ImportReport<'a> {
    /// Builds the report. `outcomes` has the server's result for each job, in the order of the jobs in `files`.
    pub(super) fn new(
        ImportInputs {
            files,
            skipped,
            gone,
        }: ImportInputs<'a>,
        outcomes: &'a [ScheduleResult],
        now: Timestamp,
        zones: &ZoneData,
        apply: bool,
    ) -> Self {
        let jobs = files
            .iter()
            .flat_map(|f| f.reading.entries.iter().map(move |j| (f, j)));
        let rows = jobs.enumerate().map(|(i, (file, job))| {
            let (next, warnings) = times(job, now, zones);
            JobRow {
                file: &file.name,
                job,
                outcome: outcomes.get(i),
                next,
                warnings,
            }
        });
        Self {
            files,
            skipped,
            gone,
            rows: rows.collect(),
            apply,
        }
    }

    fn sum(&self, of: impl Fn(&Reading) -> usize) -> usize {
        self.files.iter().map(|f| of(&f.reading)).sum()
    }

    /// Counts the accepted, rejected and ignored lines. A line also counts as rejected if the server rejects its
    /// schedule.
    fn line_counts(&self) -> [usize; 3] {
        let refused = self
            .rows
            .iter()
            .filter(|r| r.outcome.is_some_and(|o| o.outcome.is_none()));
        let [taken, here, ignored] =
            [Fate::Taken, Fate::Refused, Fate::Ignored].map(|fate| self.sum(|r| r.count(fate)));
        let there = refused.count().min(taken);
        [taken - there, here + there, ignored]
    }

    /// Returns the number of accepted schedules and the number of errors. The second can exceed the number of rejected
    /// schedules, because in formats other than crontab one schedule spans many lines and can have several errors.
    fn schedule_counts(&self) -> [usize; 2] {
        let is_refused = |row: &&JobRow<'_>| row.outcome.is_some_and(|o| o.outcome.is_none());
        let there = self.rows.iter().filter(is_refused).count();
        [
            self.rows.len() - there,
            there + self.sum(|r| r.refusals.len()),
        ]
    }

    /// Prints the report in human-readable form.
    pub(super) fn table(&self, output: &Output) {
        let many = self.files.len() > 1;
        let has_user = self.rows.iter().any(|r| r.user().is_some());
        let rows: Vec<Vec<String>> = self
            .rows
            .iter()
            .map(|row| row.cells(many, has_user))
            .collect();
        let outcome = if self.apply { "OUTCOME" } else { "WOULD BE" };
        let mut headings = vec!["LINE", outcome, "SCHEDULE", "RULE", "ZONE", "NEXT"];
        if many {
            headings.insert(0, "FILE");
        }
        if has_user {
            headings.push("USER");
        }
        headings.push("RUNS");
        output.table(&headings, &rows);
        for row in &self.rows {
            row.remarks(many, output);
        }
        for file in self.files {
            file_remarks(file, many, output);
        }
        for skipped in self.skipped {
            output.line(&skipped.line());
        }
        self.gone(output);
        let [taken, refused, ignored] = self.line_counts();
        let lines = self.sum(|r| r.fates.len());
        output.line(&if self.files.iter().any(|f| f.plan.is_none()) {
            let [taken, errors] = self.schedule_counts();
            format!(
                "{taken} accepted; errors: {errors}, lines: {lines}, schedules: {}",
                self.rows.len()
            )
        } else {
            format!("{taken} accepted, {refused} rejected, {ignored} without a job; lines: {lines}")
        });
        if !self.apply {
            let unasked = self.rows.iter().any(|r| r.outcome.is_none());
            let server = if unasked {
                "no server was reached, so existing schedules were not checked; "
            } else {
                ""
            };
            output.note(&format!(
                "{server}nothing was written; add --apply to save the schedules"
            ));
        }
    }

    fn gone(&self, output: &Output) {
        for gone in self.gone {
            let (id, cron) = (&gone.known.schedule_id, &gone.known.cron);
            output.line(&format!(
                "{}: {id} ({cron}) is no longer in {}",
                gone.outcome, gone.origin
            ));
        }
        if self.gone.iter().any(|g| g.outcome == "stays") {
            output.line(
                "these schedules keep running; to delete them, fix any rejected lines and import again with --prune",
            );
        }
    }

    pub(super) fn print(&self, output: &Output) {
        if output.is_json() {
            output.json(&self.json());
        } else {
            self.table(output);
        }
    }

    /// Builds the report for `--output json`.
    pub(super) fn json(&self) -> Value {
        let [taken, refused, ignored] = self.line_counts();
        let refusals = self.files.iter().flat_map(|f| {
            let of_file = f.reading.refusals.iter();
            of_file.map(
                |r| json!({"file": f.name, "line": r.line, "text": r.text, "reason": r.reason}),
            )
        });
        let notes = self.files.iter().flat_map(|f| &f.reading.notes);
        let columns: Vec<_> = self
            .files
            .iter()
            .map(|f| f.plan.as_ref()?.user_column)
            .collect();
        let agree = columns.windows(2).all(|w| matches!(w, [a, b] if a == b));
        let [schedules_taken, errors] = self.schedule_counts();
        json!({
            "applied": self.apply,
            "files": self.files.iter().map(file_json).collect::<Vec<_>>(),
            "skipped": self.skipped,
            "user_column": columns.first().copied().flatten().filter(|_| agree),
            "lines": self.sum(|r| r.fates.len()),
            "taken": taken,
            "refused": refused,
            "ignored": ignored,
            "schedules_taken": schedules_taken,
            "errors": errors,
            "jobs": self.rows.iter().map(JobRow::json).collect::<Vec<_>>(),
            "refusals": refusals.collect::<Vec<_>>(),
            "gone": self.gone.iter().map(|g| json!({
                "schedule_id": g.known.schedule_id,
                "origin": g.origin,
                "cron": g.known.cron,
                "outcome": g.outcome,
            })).collect::<Vec<_>>(),
            "notes": notes.collect::<Vec<_>>(),
        })
    }
}

/// Returns a job's next run times, and warnings about its rule.
fn times(job: &Entry, now: Timestamp, zones: &ZoneData) -> (Vec<Instant>, Vec<Warning>) {
    let Ok(rule) = job.compile(zones, now) else {
        return Default::default();
    };
    let mut next = Vec::new();
    let mut at = now;
    while next.len() < TIMES_SHOWN
        && let Some(fire) = rule.next(at)
    {
        at = fire.nominal;
        next.push(Instant(at));
    }
    (next, punctual_import::crontabs::likely_mistakes(&rule, now))
}

impl JobRow<'_> {
    fn place(&self, many: bool) -> String {
        place(self.file, self.job.line, many)
    }

    fn user(&self) -> Option<&str> {
        self.job.schedule["payload"]["user"].as_str()
    }

    fn cells(&self, many: bool, has_user: bool) -> Vec<String> {
        let job = self.job;
        let next: Vec<_> = self.next.iter().map(|at| format_time(Some(*at))).collect();
        let outcome = match self.outcome {
            Some(result) => result.outcome.as_deref().unwrap_or("refused"),
            None => "-",
        };
        let rule: Rule = serde_json::from_value(job.schedule["rule"].clone()).unwrap_or_default();
        let mut cells = vec![
            job.line.to_string(),
            outcome.to_owned(),
            job.id().to_owned(),
            rule.in_short(),
            rule.time_zone.unwrap_or_default(),
            if job.paused {
                "paused".into()
            } else {
                next.join(" ")
            },
        ];
        if many {
            cells.insert(0, self.file.to_owned());
        }
        if has_user {
            cells.push(self.user().unwrap_or_default().to_owned());
        }
        cells.push(job.runs.chars().take(60).collect());
        cells
    }

    fn remarks(&self, many: bool, output: &Output) {
        let place = self.place(many);
        for note in &self.job.notes {
            output.line(&format!("{place}: note: {note}"));
        }
        for warning in &self.warnings {
            output.line(&format!("{place}: warning: {}", warning.detail));
        }
        if let Some(problem) = self.outcome.and_then(|o| o.result.problem.as_ref()) {
            output.line(&format!(
                "{place}: rejected by the server: {}",
                problem.detail
            ));
            for at in &problem.errors {
                output.line(&format!("  at {}: {}", at.pointer, at.detail));
            }
        }
    }

    fn json(&self) -> Value {
        let warnings = self.warnings.iter();
        json!({
            "file": self.file,
            "line": self.job.line,
            "outcome": self.outcome.and_then(|o| o.outcome.clone()),
            "problem": self.outcome.and_then(|o| o.result.problem.clone()),
            "next_at": self.next.first(),
            "next": self.next,
            "notes": self.job.notes,
            "warnings": warnings
                .map(|w| json!({"code": w.code, "detail": w.detail}))
                .collect::<Vec<_>>(),
            "paused": self.job.paused,
            "schedule": self.job.schedule,
        })
    }
}

fn place(file: &str, line: usize, many: bool) -> String {
    if many {
        format!("{file} line {line}")
    } else {
        format!("line {line}")
    }
}

fn file_remarks(file: &ParsedFile, many: bool, output: &Output) {
    for left in &file.reading.left_out {
        let place = place(&file.name, left.line, many);
        output.line(&format!("{place}: left out: {}", left.reason));
    }
    for refusal in &file.reading.refusals {
        let place = place(&file.name, refusal.line, many);
        output.line(&format!("{place}: rejected: {}", refusal.reason));
        output.line(&format!("    {}", refusal.text));
    }
    let how = file.plan.as_ref().map(how_read).unwrap_or_default();
    output.line(&format!("{}: {how}origin {}", file.name, file.origin));
    for note in &file.reading.notes {
        output.line(&format!("{}: note: {note}", file.name));
    }
}

fn how_read(plan: &Plan) -> String {
    let column = match plan.user_column {
        Some(true) => "with a user column",
        Some(false) => "without a user column",
        None => "without knowing whether it has a user column",
    };
    let flavour = match plan.flavour {
        Flavour::Debian => "Debian's cron",
        Flavour::Cronie => "cronie",
        Flavour::Supercronic => "supercronic",
    };
    format!(
        "parsed {column} ({}), using the syntax of {flavour} ({}); ",
        plan.user_column_reason, plan.flavour_reason
    )
}

fn file_json(file: &ParsedFile) -> Value {
    let (plan, reading) = (file.plan.as_ref(), &file.reading);
    json!({
        "file": file.name,
        "origin": file.origin,
        "user_column": plan.map(|p| p.user_column),
        "user_column_reason": plan.map(|p| p.user_column_reason),
        "flavour": plan.map(|p| p.flavour),
        "flavour_reason": plan.map(|p| p.flavour_reason),
        "lines": reading.fates.len(),
        "ignored": reading.count(Fate::Ignored),
        "left_out": reading.left_out,
        "notes": reading.notes,
    })
}
