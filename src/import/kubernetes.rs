//! Imports Kubernetes CronJobs. The expression and policies become a schedule, and the Job or the
//! CronJob's name becomes its payload.
//!
//! Invariant: either the schedule or the Kubernetes Job handles retries, never both.

use serde_json::{Value, json};

use super::cron_field::{self, FieldRange, FieldValues};
use super::line_tracker::{LineTracker, ParsedObject};
use super::yaml_tree::YamlNode;
use super::{Context, Entry, LineError};
use punctual_base::limits;
use punctual_crontab::{MONTHS, WEEKDAYS};

const KIND: &str = "kubernetes-job";
/// Job fields that make Kubernetes count failures per pod, which retrying the whole Job cannot reproduce.
const COUNTS_BY_POD: [&str; 4] = [
    "parallelism",
    "completions",
    "podFailurePolicy",
    "backoffLimitPerIndex",
];
/// CronJob fields that end up inside the Job if they are indented wrongly.
const CRONJOB_FIELDS: [&str; 6] = [
    "schedule",
    "timeZone",
    "concurrencyPolicy",
    "startingDeadlineSeconds",
    "successfulJobsHistoryLimit",
    "failedJobsHistoryLimit",
];
const HISTORY_LIMITS: [&str; 2] = ["successfulJobsHistoryLimit", "failedJobsHistoryLimit"];

pub(super) fn object(node: &YamlNode, account: &mut LineTracker<'_>) {
    let mut draft = ParsedObject::default();
    let has_times = ["schedule", "schedules", "jobTemplate"]
        .iter()
        .any(|name| node.contains_key(name));
    match node.get("kind").and_then(|k| k.text().ok()) {
        Some("CronJob") => {
            let done = cron_job(node, &account.context, &mut draft);
            draft.ok_or_record(done);
            account.note(match account.context.names_cronjobs {
                true => "start `punctual worker --kubernetes` first; it runs a schedule once its CronJob has the label punctual/tenant=TENANT and is suspended",
                false => "you need a worker that creates the Jobs: it gets executions of kind kubernetes-job with the Job as payload",
            });
        }
        Some(kind) if !has_times => draft.leave_out(
            node.lines(),
            format!("{kind} is not a CronJob; it stays with Kubernetes"),
        ),
        _ => draft.errors.push(node.line_error(
            "is not of kind CronJob; import what `kubectl get cronjobs -o yaml` prints",
        )),
    }
    account.finish_object(node.lines(), draft);
}

fn cron_job(
    node: &YamlNode,
    context: &Context<'_>,
    draft: &mut ParsedObject,
) -> Result<(), LineError> {
    let zone = context.time_zone;
    node.need("apiVersion")?.one_of(&[
        ("batch/v1", ()),
        ("batch/v1beta1", ()),
        ("batch/v2alpha1", ()),
    ])?;
    for member in node.members()? {
        match member.name.as_str() {
            "apiVersion" | "kind" | "metadata" | "spec" => {}
            "status" if context.names_cronjobs => {}
            "status" => draft.leave_out(
                member.lines(),
                "status: past and running Jobs are not imported",
            ),
            _ => draft.errors.push(member.unknown()),
        }
    }
    metadata(node.need("metadata")?, context, draft)?;
    let spec = node.need("spec")?;
    let expression = spec.need("schedule")?;
    let name = format!("{}/{}", draft.scope, draft.name)
        .trim_start_matches('/')
        .to_owned();
    let mut entry = Entry {
        line: expression.line,
        schedule: json!({
            "description": format!("CronJob {name}"),
            "kind": KIND,
            "misfire": {"policy": "fire_latest"},
            "overlap": {"policy": "allow"},
        }),
        runs: format!("Job {name}"),
        ..Entry::default()
    };
    let own_zone = spec.get("timeZone").map(YamlNode::text).transpose()?;
    if own_zone.is_none() {
        entry.notes.push(format!("has no timeZone and is read in {zone}; if kube-controller-manager runs in another zone, pass it with --time-zone"));
    }
    let rule = rule(expression.text()?, own_zone.unwrap_or(zone))
        .map_err(|why| expression.line_error(&why));
    entry.schedule["rule"] = draft.ok_or_record(rule).unwrap_or_default();
    // With `--by-name`, the CronJob stays in Kubernetes, and its history limits still remove old Jobs. So do not
    // convert those limits into schedule settings.
    let stays = |member: &&YamlNode| {
        context.names_cronjobs && HISTORY_LIMITS.contains(&member.name.as_str())
    };
    for member in spec.members()?.filter(|it| !stays(it)) {
        let done = policy(member, &mut entry, draft);
        draft.ok_or_record(done);
    }
    let template = spec.need("jobTemplate")?;
    check_template(template, draft)?;
    match context.names_cronjobs {
        true => reference(&mut entry, draft),
        false => job(template, &mut entry, draft)?,
    }
    draft.entries.push(entry);
    Ok(())
}

fn metadata(
    node: &YamlNode,
    context: &Context<'_>,
    draft: &mut ParsedObject,
) -> Result<(), LineError> {
    draft.name = node.need("name")?.text()?.to_owned();
    for member in node.members()? {
        match member.name.as_str() {
            "name" => {}
            "namespace" => draft.scope = member.text()?.to_owned(),
            name @ ("labels" | "annotations" | "ownerReferences" | "finalizers" | "uid"
            | "resourceVersion" | "generation" | "creationTimestamp" | "managedFields"
            | "selfLink" | "generateName") => {
                // Tell the user that this field is left out of the import. With `--by-name` nothing is lost, because
                // the CronJob stays in Kubernetes.
                if !context.names_cronjobs {
                    draft.leave_out(
                        member.lines(),
                        format!("{name}: has no effect on the Jobs, because it applies to the CronJob itself"),
                    );
                }
            }
            _ => draft.errors.push(member.unknown()),
        }
    }
    Ok(())
}

fn policy(member: &YamlNode, entry: &mut Entry, draft: &mut ParsedObject) -> Result<(), LineError> {
    match member.name.as_str() {
        "schedule" | "timeZone" | "jobTemplate" => {}
        "concurrencyPolicy" => {
            entry.schedule["overlap"] = member.one_of(&[
                ("Allow", json!({"policy": "allow"})),
                // `Forbid` maps to `buffer` rather than `skip`, because Kubernetes starts the latest missed run when
                // the Job ends.
                ("Forbid", json!({"policy": "buffer", "buffer": 1, "drop": "oldest"})),
                ("Replace", json!({"policy": "cancel_running"})),
            ])?;
        }
        "startingDeadlineSeconds" => {
            let deadline = format!("{}s", member.number(1, limits::CATCH_UP_WINDOW_MS.max / 1_000)?);
            entry.schedule["misfire"]["catch_up_window"] = json!(deadline);
            entry.schedule["timeouts"]["start"] = json!(deadline);
        }
        "suspend" => entry.paused = member.json().as_bool().ok_or_else(|| member.line_error("must be true or false"))?,
        name if HISTORY_LIMITS.contains(&name) => draft.leave_out(
            member.lines(),
            format!("{name}: Punctual keeps history for the queue's retention period, not by count; in Kubernetes, ttlSecondsAfterFinished removes old Jobs"),
        ),
        _ => return Err(member.unknown()),
    }
    Ok(())
}

fn check_template(template: &YamlNode, draft: &mut ParsedObject) -> Result<(), LineError> {
    let spec = template.need("spec")?;
    let pod = spec.need("template")?.need("spec")?;
    pod.need("containers")?;
    let strange = template
        .members()?
        .filter(|m| m.name != "spec" && m.name != "metadata");
    let misplaced = spec
        .members()?
        .chain(pod.members()?)
        .filter(|m| CRONJOB_FIELDS.contains(&m.name.as_str()));
    draft.errors.extend(
        strange
            .chain(misplaced)
            .chain(pod.get("backoffLimit"))
            .map(YamlNode::unknown),
    );
    Ok(())
}

/// Sets the schedule's payload to the CronJob's name instead of a copy of its Job. Kubernetes then
/// applies `backoffLimit` and `activeDeadlineSeconds`.
fn reference(entry: &mut Entry, draft: &ParsedObject) {
    entry.schedule["payload"] = json!({"cronjob": draft.name});
    match draft.scope.as_str() {
        "" => entry
            .notes
            .push("has no namespace, so its worker must serve exactly one".into()),
        namespace => entry.schedule["payload"]["namespace"] = json!(namespace),
    }
    // Allow many attempts: a retry does not start a new Kubernetes Job, but reattaches to the existing one. With low
    // limits, a few worker crashes would fail a run whose Job is healthy.
    entry.schedule["retry"] = json!({
        "max_attempts": 100, "max_lease_losses": 100, "initial_backoff": "1s", "max_backoff": "10s",
    });
}

fn job(template: &YamlNode, entry: &mut Entry, draft: &ParsedObject) -> Result<(), LineError> {
    let spec = template.need("spec")?;
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec.json()});
    if let Some(metadata) = template.get("metadata") {
        // The CronJob controller copies only labels and annotations to the Job.
        for member in metadata
            .members()?
            .filter(|m| m.name == "labels" || m.name == "annotations")
        {
            job["metadata"][&member.name] = member.json();
        }
    }
    job["metadata"]["generateName"] = json!(format!("{}-", draft.name));
    if !draft.scope.is_empty() {
        job["metadata"]["namespace"] = json!(draft.scope);
    }
    if let Some(deadline) = spec.get("activeDeadlineSeconds") {
        entry.schedule["timeouts"]["total"] = json!(format!(
            "{}s",
            deadline.number(1, limits::TIMEOUT_MS.max / 1_000)?
        ));
    }
    entry.schedule["retry"] = match COUNTS_BY_POD
        .iter()
        .find(|name| spec.get(name).is_some_and(|n| n.json() != 1))
    {
        Some(name) => {
            entry.notes.push(format!(
                "because of {name}, Kubernetes retries the Job itself, so the schedule makes one attempt"
            ));
            json!({"max_attempts": 1})
        }
        None => {
            let retries = spec
                .get("backoffLimit")
                .map_or(Ok(6), |n| n.number(0, limits::MAX_ATTEMPTS.max - 1))?;
            job["spec"]["backoffLimit"] = json!(0);
            json!({"max_attempts": retries + 1, "initial_backoff": "10s", "multiplier": 2, "max_backoff": "6m", "jitter": 0})
        }
    };
    entry.schedule["payload"] = job;
    Ok(())
}

/// Converts a CronJob's expression to a rule. As in Kubernetes, a time that a clock change skips does not run, and a
/// repeated time runs twice.
fn rule(text: &str, zone: &str) -> Result<Value, String> {
    let mut rule =
        json!({"cron": text, "time_zone": zone, "dst_gap": "skip", "dst_overlap": "both"});
    if text.contains("TZ=") {
        return Err(
            "includes a time zone, which Kubernetes no longer accepts in the schedule; move it to timeZone".into(),
        );
    }
    if text.starts_with("@every") {
        return Err(
            "is an interval counted from the last run; write five fields, or create a schedule with \"every\""
                .into(),
        );
    }
    if text
        .strip_prefix('@')
        .is_some_and(|word| punctual_crontab::ALIASES.contains(&word))
    {
        return Ok(rule);
    }
    let [minute, hour, day, month, weekday] = text.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return Err("must have five fields, or be a word such as @daily".into());
    };
    // Unlike cron, Kubernetes treats a day field such as `*/2` as restricted, not as a wildcard.
    let is_star = |text: &str| {
        text.split(',')
            .any(|item| matches!(item, "*" | "?" | "*/1" | "?/1"))
    };
    let either = !is_star(day) && !is_star(weekday);
    let (mut day, mut weekday) = (
        values(day, (1, 31), &[])?,
        values(weekday, (0, 6), &WEEKDAYS)?,
    );
    if either && (day == "*" || weekday == "*") {
        (day, weekday) = ("*".into(), "*".into());
    } else if either {
        rule["day_match"] = json!("or");
    }
    let (minute, hour, month) = (
        values(minute, (0, 59), &[])?,
        values(hour, (0, 23), &[])?,
        values(month, (1, 12), &MONTHS)?,
    );
    rule["cron"] = json!(format!("{minute} {hour} {day} {month} {weekday}"));
    Ok(rule)
}

fn values(text: &str, bounds: FieldRange, names: &[&str]) -> Result<String, String> {
    let (min, max) = bounds;
    let number = |text: &str| {
        let named = (min..)
            .zip(names)
            .find(|(_, name)| name.eq_ignore_ascii_case(text));
        named
            .map(|(number, _)| number)
            .or_else(|| cron_field::number(text))
    };
    let item = |text: &str| {
        let (range, step) = text.split_once('/').unwrap_or((text, "1"));
        let (first, last) = match range.split_once('-') {
            _ if matches!(range, "*" | "?") => bounds,
            Some((first, last)) => (number(first)?, number(last)?),
            None if text.contains('/') => (number(range)?, max),
            None => (number(range)?, number(range)?),
        };
        cron_field::range(first, last, cron_field::number(step)?, bounds)
    };
    let mut all = FieldValues::new();
    for text in text.split(',') {
        all.extend(item(text).ok_or_else(|| format!("has {text:?}, which Kubernetes rejects; write values, ranges or steps within {min}-{max}"))?);
    }
    Ok(cron_field::write(&all, Some(bounds)))
}
