//! Imports AWS EventBridge Scheduler schedules. The expression and policies become a schedule, and the target becomes
//! its payload.
//!
//! Invariant: a schedule that has already ended in EventBridge does not run again in Punctual.

use serde_json::{Value, json};

use super::cron_field::{self, FieldRange};
use super::line_tracker::{LineTracker, ParsedObject};
use super::yaml_tree::YamlNode;
use super::{Context, Entry, LineError};
use punctual_base::time::Timestamp;
use punctual_wire::Instant;

const KIND: &str = "eventbridge-target";
/// The maximum values of EventBridge's retry policy, which are also its defaults.
const RETRIES_MAX: u64 = 185;
const AGE_MAX: u64 = 86_400;

pub(super) fn object(node: &YamlNode, account: &mut LineTracker<'_>) {
    if node.get("ScheduleExpression").is_none() || node.get("Target").is_none() {
        let reason = "has no ScheduleExpression or no Target; import what `aws scheduler get-schedule` prints for each schedule";
        return account.reject(node.lines(), node.line_error(reason));
    }
    let mut draft = ParsedObject::default();
    let done = schedule(node, account.context, &mut draft);
    draft.ok_or_record(done);
    account.note("you need a worker that calls the targets: it gets executions of kind eventbridge-target with the Target as payload");
    account.finish_object(node.lines(), draft);
}

fn schedule(
    node: &YamlNode,
    context: Context<'_>,
    draft: &mut ParsedObject,
) -> Result<(), LineError> {
    draft.name = node.need("Name")?.text()?.to_owned();
    // Prefer the ARN, because it also distinguishes accounts and regions.
    draft.scope = node
        .get("Arn")
        .or(node.get("GroupName"))
        .map_or(Ok("default"), YamlNode::text)?
        .to_owned();
    let mut entry = Entry {
        line: node.need("ScheduleExpression")?.line,
        schedule: json!({"kind": KIND, "overlap": {"policy": "allow"}}),
        ..Entry::default()
    };
    let end = rule(node, context, &mut entry, draft);
    let end = draft.ok_or_record(end).flatten();
    for member in node.members()? {
        let done = setting(member, &mut entry, draft);
        draft.ok_or_record(done);
    }
    match end.filter(|end| *end < context.now) {
        Some(end) => {
            draft.left_out.clear();
            draft.leave_out(node.lines(), format!("{} ended at {end}", draft.name));
        }
        None => draft.entries.push(entry),
    }
    Ok(())
}

/// Sets the schedule's rule, and returns its end time, if any.
fn rule(
    node: &YamlNode,
    context: Context<'_>,
    entry: &mut Entry,
    draft: &mut ParsedObject,
) -> Result<Option<Timestamp>, LineError> {
    let expression = node.need("ScheduleExpression")?;
    let zone = node
        .get("ScheduleExpressionTimezone")
        .map_or(Ok("UTC"), YamlNode::text)?;
    let date = |name| node.get(name).map(instant).transpose();
    let (start, end) = (date("StartDate")?, date("EndDate")?);
    let parts = expression
        .text()?
        .strip_suffix(')')
        .and_then(|t| t.split_once('('));
    let mut rule = match parts.map(|(word, inner)| (word.trim_end(), inner)) {
        // Reject aliases, time zones and `H`, which Punctual would accept but EventBridge does not.
        Some(("cron", cron))
            if !cron
                .to_ascii_uppercase()
                .replace("THU", "")
                .contains(['@', '=', 'H', '(']) =>
        {
            json!({"cron": expression_in(zone, cron), "dialect": "eventbridge", "dst_gap": "skip"})
        }
        Some(("rate", rate)) => {
            let every = every(rate).ok_or_else(|| {
                expression.line_error("must count minutes, hours or days: rate(5 minutes)")
            })?;
            let anchor = start
                .or(date("LastModificationDate")?)
                .or(date("CreationDate")?);
            if start.is_none() {
                let from = anchor.map_or("the import".to_owned(), |at| {
                    format!("its last change, {at}")
                });
                entry.notes.push(format!(
                    "has no StartDate, so the rate counts from {from}; add one to choose the times"
                ));
            }
            json!({"every": every, "anchor": anchor})
        }
        Some(("at", at)) => {
            for date in ["StartDate", "EndDate"]
                .iter()
                .filter_map(|name| node.get(name))
            {
                draft.leave_out(
                    date.lines(),
                    format!("{}: EventBridge ignores it for at() schedules", date.name),
                );
            }
            entry.schedule["rule"] = json!({"at": at, "time_zone": zone});
            entry.schedule["past"] = json!("reject");
            let at = punctual_calendar::parse_at(at, Some(zone), context.zones);
            return at.map(Some).map_err(|e| (expression.line, e.detail));
        }
        _ => {
            return Err(expression.line_error(
                "must be like cron(0 9 ? * MON *), rate(5 minutes) or at(2030-01-31T09:00:00)",
            ));
        }
    };
    rule["time_zone"] = json!(zone);
    rule["start_at"] = json!(start);
    rule["end_at"] = json!(end);
    entry.schedule["rule"] = rule;
    Ok(end.map(|end| end.0))
}

/// Rewrites an EventBridge cron expression so that it fires at the same times in Punctual.
fn expression_in(zone: &str, cron: &str) -> String {
    const BOUNDS: [FieldRange; 5] = [(0, 59), (0, 23), (1, 31), (1, 12), (1, 7)];
    let fields = cron.split_whitespace().enumerate().map(|(place, text)| {
        let Some(&(min, max)) = BOUNDS.get(place) else {
            return text.to_owned();
        };
        let items = text.split(',').map(|item| match item.strip_prefix('*') {
            // Replace `*` in the minute and hour with an explicit range. With `*`, Punctual fires twice in the hour
            // that a clock change repeats, but EventBridge fires only once.
            Some(step) if place < 2 && zone != "UTC" => format!("{min}-{max}{step}"),
            _ => unwrapped(item, (min, max)).unwrap_or_else(|| item.to_owned()),
        });
        items.collect::<Vec<_>>().join(",")
    });
    fields.collect::<Vec<_>>().join(" ")
}

/// Splits a range that wraps around, such as the hours `20-2`, into ordinary ranges.
fn unwrapped(item: &str, (min, max): FieldRange) -> Option<String> {
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    let (first, last) = range.split_once('-')?;
    let (first, last) = (cron_field::number(first)?, cron_field::number(last)?);
    let step = cron_field::number(step).filter(|step| *step > 0)?;
    if !(min <= last && last < first && first <= max) {
        return None;
    }
    let values = (first..=max).chain(min..=last).step_by(step.into());
    let (high, low): (cron_field::FieldValues, _) = values.partition(|value| *value >= first);
    let parts = [high, low].into_iter().filter(|part| !part.is_empty());
    let parts: Vec<_> = parts.map(|part| cron_field::write(&part, None)).collect();
    Some(parts.join(","))
}

fn every(rate: &str) -> Option<String> {
    let (count, unit) = rate
        .trim()
        .split_at(rate.trim().find(|c: char| !c.is_ascii_digit())?);
    let unit = match unit.trim_start() {
        "minute" | "minutes" => 'm',
        "hour" | "hours" => 'h',
        "day" | "days" => 'd',
        _ => return None,
    };
    Some(format!("{}{unit}", count.parse::<u32>().ok()?))
}

/// Parses a timestamp to whole seconds. It also accepts the Unix times that version 1 of the AWS CLI prints.
fn instant(node: &YamlNode) -> Result<Instant, LineError> {
    let at = match node.json() {
        Value::String(text) => text.parse::<jiff::Timestamp>().ok(),
        other => other
            .to_string()
            .split('.')
            .next()
            .and_then(|s| jiff::Timestamp::from_second(s.parse().ok()?).ok()),
    };
    let at = at.ok_or_else(|| {
        node.line_error("must be an instant with an offset, such as 2030-01-31T09:00:00Z")
    })?;
    Ok(Instant(Timestamp::from_millis(at.as_second() * 1_000)))
}

fn setting(
    member: &YamlNode,
    entry: &mut Entry,
    draft: &mut ParsedObject,
) -> Result<(), LineError> {
    match member.name.as_str() {
        "Name" | "GroupName" | "Arn" | "ScheduleExpression" | "ScheduleExpressionTimezone" => {
            member.text().map(drop)?
        }
        "StartDate" | "EndDate" | "CreationDate" | "LastModificationDate" => drop(instant(member)?),
        "Description" => entry.schedule["description"] = json!(member.text()?),
        "State" => entry.paused = member.one_of(&[("ENABLED", false), ("DISABLED", true)])?,
        "Target" => target(member, entry, draft)?,
        "FlexibleTimeWindow" => {
            let is_flexible = member
                .need("Mode")?
                .one_of(&[("OFF", false), ("FLEXIBLE", true)])?;
            if is_flexible {
                let minutes = member.need("MaximumWindowInMinutes")?.number(1, 1_440)?;
                entry.schedule["rule"]["jitter"] = json!(format!("{minutes}m"));
            }
            let is_known = |m: &&YamlNode| {
                m.name == "Mode" || (is_flexible && m.name == "MaximumWindowInMinutes")
            };
            draft.errors.extend(
                member
                    .members()?
                    .filter(|m| !is_known(m))
                    .map(YamlNode::unknown),
            );
        }
        "ActionAfterCompletion" => {
            draft.leave_out(
                member.lines(),
                "ActionAfterCompletion is not imported: Punctual keeps a completed schedule for the time in on_completed.keep_for",
            );
        }
        "KmsKeyArn" => draft.leave_out(
            member.lines(),
            "KmsKeyArn: payloads are not encrypted with your KMS key",
        ),
        name @ ("ClientToken" | "ResponseMetadata") => draft.leave_out(
            member.lines(),
            format!("{name}: belongs to the AWS API request, and has no effect on the schedule"),
        ),
        _ => return Err(member.unknown()),
    }
    Ok(())
}

fn target(node: &YamlNode, entry: &mut Entry, draft: &mut ParsedObject) -> Result<(), LineError> {
    entry.runs = node.need("Arn")?.text()?.to_owned();
    let (mut retries, mut age) = (RETRIES_MAX, AGE_MAX);
    for member in node.members()? {
        match member.name.as_str() {
            "RetryPolicy" => {
                for bound in member.members()? {
                    match bound.name.as_str() {
                        "MaximumRetryAttempts" => retries = bound.number(0, RETRIES_MAX)?,
                        "MaximumEventAgeInSeconds" => age = bound.number(60, AGE_MAX)?,
                        _ => return Err(bound.unknown()),
                    }
                }
            }
            "DeadLetterConfig" => draft.leave_out(
                member.lines(),
                "DeadLetterConfig is not imported: Punctual keeps failed jobs as its own dead letters (punctual execution \
                 dead-letters)",
            ),
            name if ["Arn", "RoleArn", "Input"].contains(&name) || name.ends_with("Parameters") => {
                entry.schedule["payload"][name] = member.json();
            }
            _ => draft.errors.push(member.unknown()),
        }
    }
    if entry.schedule["payload"]
        .to_string()
        .contains("<aws.scheduler.")
    {
        entry.notes.push("<aws.scheduler.…> stays in the payload as it is; your worker must replace it, for example with the job's id or scheduled time".into());
    }
    let age = format!("{age}s");
    entry.schedule["retry"] = json!({"max_attempts": retries + 1, "max_elapsed": age});
    entry.schedule["timeouts"] = json!({"start": age});
    // 1,440 runs cover one day at EventBridge's highest rate, once a minute.
    entry.schedule["misfire"] =
        json!({"policy": "fire_all", "catch_up_window": age, "catch_up_max": 1_440});
    Ok(())
}
