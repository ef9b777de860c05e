//! Implements `--compare`, which shows where Punctual's run times differ from those of the Rust `cron` crate.
//!
//! `punctual_compare` does the comparison with the bundled time zone data, so no server is needed.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde_json::{Value, json};

use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use crate::scheduling::import::now;
use punctual_calendar::{COUNT_MAX, ZoneData};
use punctual_compare::{Comparison, Question, Side, compare};
use punctual_crontab::{Job, Plan};
use punctual_wire::Instant;

/// Maximum number of differences to show for each crontab line.
const SHOWN_OF_LINE: usize = 3;

/// The cron libraries that `--compare` can compare Punctual with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CronLibrary {
    /// The Rust crate `cron`, with time zones from `chrono-tz`.
    RustCron,
}

/// Compares the run times of one cron expression in one time zone.
pub(crate) fn rule(
    cron: &str,
    time_zone: &str,
    after: Option<&str>,
    count: u32,
    output: &Output,
) -> Result<Code, Failure> {
    let after = match after {
        Some(text) => {
            let at = text.parse::<Instant>();
            at.map_err(|e| Failure::usage(format!("--after: {e}")))?.0
        }
        None => now(),
    };
    let question = Question {
        cron,
        time_zone,
        after,
        shown: usize::try_from(count).map_or(COUNT_MAX, |n| n.min(COUNT_MAX)),
    };
    let found = compare(question, &ZoneData::bundled()).map_err(Failure::usage)?;
    if output.is_json() {
        output.json(&found);
    } else {
        show(&found, output);
    }
    Ok(Code::Ok)
}

fn show(found: &Comparison, output: &Output) {
    show_rejections(found, "", output);
    if let Some(cron) = &found.compared_as {
        output.line(&format!(
            "the cron crate needs a seconds field; comparing with {cron}"
        ));
    }
    if !found.differences.is_empty() {
        let rows: Vec<_> = found
            .differences
            .iter()
            .map(|d| {
                let fires = match d.fires {
                    Side::Here => "only in Punctual",
                    Side::There => "only in the cron crate",
                };
                let (at, reason) = (format_time(Some(d.at)), d.reason.as_str().to_owned());
                vec![at, d.local.clone(), fires.to_owned(), reason]
            })
            .collect();
        output.table(&["AT", "LOCAL", "FIRES", "REASON"], &rows);
    }
    for reason in &found.reasons {
        let (name, count) = (reason.reason.as_str(), reason.count);
        output.line(&format!("{name} ({count}): {}", reason.detail));
    }
    let until = format_time(Some(found.until));
    match found.total {
        0 if found.refused_there.is_some() => {}
        0 => output.line(&format!("no difference until {until}")),
        1 => output.line(&format!("1 difference until {until}")),
        n => output.line(&format!("{n} differences until {until}")),
    }
    if !found.complete && found.refused_there.is_none() {
        output.note(
            "the rule fires too often to compare the whole year; use --after to compare a later period",
        );
    }
    if let Some(rule) = &found.rule_as_there {
        output.line(&format!(
            "to fire at the same times as the cron crate, use: {rule}"
        ));
    }
}

/// Prints why Punctual or the `cron` crate rejected the expression, if either did.
fn show_rejections(found: &Comparison, place: &str, output: &Output) {
    if let Some(refused) = &found.refused_there {
        output.line(&format!("{place}rejected by the cron crate: {refused}"));
    }
    if let Some(refused) = &found.refused_here {
        output.line(&format!("{place}rejected by Punctual: {refused}"));
    }
}

/// Compares every job of a crontab. As for an import, the exit code shows whether any line was rejected.
pub(crate) fn crontab(plan: &Plan, zones: &ZoneData, output: &Output) -> Result<Code, Failure> {
    let after = now();
    let mut known: BTreeMap<(&str, &str), Comparison> = BTreeMap::new();
    for job in &plan.jobs {
        let (cron, time_zone) = (job.cron.as_str(), job.time_zone.as_str());
        if known.contains_key(&(cron, time_zone)) {
            continue;
        }
        let question = Question {
            cron,
            time_zone,
            after,
            shown: SHOWN_OF_LINE,
        };
        let found = compare(question, zones)
            .map_err(|e| Failure::usage(format!("line {}: {e}", job.line)))?;
        known.insert((cron, time_zone), found);
    }
    let jobs = plan.jobs.iter().filter_map(|job| {
        let found = known.get(&(job.cron.as_str(), job.time_zone.as_str()))?;
        Some((job, found))
    });
    if output.is_json() {
        let jobs: Vec<Value> = jobs
            .map(|(job, found)| {
                json!({
                    "line": job.line,
                    "schedule_id": job.schedule_id,
                    "cron": job.cron,
                    "time_zone": job.time_zone,
                    "comparison": found,
                })
            })
            .collect();
        output.json(&json!({"jobs": jobs, "refusals": plan.refusals}));
    } else {
        lines(plan, &jobs.collect::<Vec<_>>(), output);
    }
    Ok(if plan.refusals.is_empty() {
        Code::Ok
    } else {
        Code::Unsuccessful
    })
}

fn lines(plan: &Plan, jobs: &[(&Job, &Comparison)], output: &Output) {
    let mut reasons = BTreeMap::new();
    let rows: Vec<_> = jobs
        .iter()
        .map(|(job, found)| {
            reasons.extend(found.reasons.iter().map(|r| (r.reason, r.detail)));
            let names: Vec<_> = found.reasons.iter().map(|r| r.reason.as_str()).collect();
            vec![
                job.line.to_string(),
                job.cron.clone(),
                job.time_zone.clone(),
                match found.refused_there {
                    Some(_) => "-".to_owned(),
                    None => found.total.to_string(),
                },
                format_time(found.differences.first().map(|d| d.at)),
                names.join(" "),
            ]
        })
        .collect();
    let headings = ["LINE", "RULE", "ZONE", "DIFFERENCES", "FIRST", "REASONS"];
    output.table(&headings, &rows);
    for (reason, detail) in reasons {
        output.line(&format!("{}: {detail}", reason.as_str()));
    }
    for (job, found) in jobs {
        show_rejections(found, &format!("line {}: ", job.line), output);
    }
    for refusal in &plan.refusals {
        let (line, reason) = (refusal.line, &refusal.reason);
        output.line(&format!("line {line}: rejected: {reason}"));
    }
}
