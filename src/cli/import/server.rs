//! Sends an import's requests to the server: lists the schedules of earlier imports, and saves, pauses or deletes
//! schedules.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::failure::Failure;
use crate::import::{PreviousImports, now};
use punctual_base::time::{Millis, Timestamp};
use punctual_client::{Client, Error, ListFilter, PutCondition};
use punctual_crontab::{Known, ORIGIN_LABEL, SOURCE_LABEL};
use punctual_import::Entry;
use punctual_wire::{PauseSchedule, ResumeSchedule, ScheduleResult};

type Labels = BTreeMap<String, String>;

/// Maximum number of schedules in one request.
const BATCH_MAX: usize = 1_000;
/// The pause reason that imports use. A later import resumes only schedules with this reason.
const SUSPENDED: &str = "suspended in the file that it was imported from";

/// Lists the schedules that earlier imports of `origin` created.
pub(super) async fn known(
    origin: &str,
    source: &str,
    client: &Client,
) -> Result<Vec<Known>, Error> {
    let is_wanted = |labels: &Labels| labels.get(SOURCE_LABEL.0).is_some_and(|it| it == source);
    list(format!("{ORIGIN_LABEL}={origin}"), is_wanted, client).await
}

/// Lists the schedules of old crontab imports, which have no `origin` label to name their source file.
pub(super) async fn without_origin(client: &Client) -> Result<Vec<Known>, Error> {
    let (label, value) = SOURCE_LABEL;
    let is_wanted = |labels: &Labels| !labels.contains_key(ORIGIN_LABEL);
    list(format!("{label}={value}"), is_wanted, client).await
}

async fn list(
    label: String,
    is_wanted: impl Fn(&Labels) -> bool,
    client: &Client,
) -> Result<Vec<Known>, Error> {
    let mut known = Vec::new();
    let mut filter = ListFilter {
        label: Some(label),
        full: true,
        ..ListFilter::default()
    };
    loop {
        let page = client.v1().list_schedules(&filter).await?.value;
        for schedule in page.items {
            if !schedule.labels.as_ref().is_some_and(&is_wanted) {
                continue;
            }
            known.push(Known {
                schedule_id: schedule.schedule_id.unwrap_or_default(),
                queue: schedule.queue.unwrap_or_default(),
                cron: schedule.rule.in_short(),
                paused_for: schedule
                    .status
                    .and_then(|s| s.paused)
                    .map(|p| p.reason.unwrap_or_default()),
                payload: schedule
                    .payload
                    .and_then(|p| p.parse().ok())
                    .unwrap_or(Value::Null),
            });
        }
        filter.cursor = page.next_cursor;
        if filter.cursor.is_none() {
            return Ok(known);
        }
    }
}

/// Saves the imported schedules if `apply` is set, and otherwise sends them as a dry run.
pub(super) async fn send(
    entries: &[&Entry],
    earlier: &PreviousImports,
    apply: bool,
    client: &Client,
) -> Result<Vec<ScheduleResult>, Failure> {
    let known: BTreeMap<&str, &Known> = earlier
        .values()
        .flatten()
        .map(|k| (k.schedule_id.as_str(), k))
        .collect();
    let paused_for = |entry: &Entry| known.get(entry.id()).and_then(|k| k.paused_for.as_deref());
    let pauses = |entry: &Entry| entry.paused && paused_for(entry).is_none();
    for entry in entries.iter().filter(|e| apply && pauses(e)) {
        pause(entry, known.contains_key(entry.id()), client).await?;
    }
    let mut outcomes = Vec::new();
    for batch in entries.chunks(BATCH_MAX) {
        let schedules: Vec<Value> = batch.iter().map(|e| e.schedule.clone()).collect();
        outcomes.append(
            &mut client
                .v1()
                .put_schedules(&schedules, !apply)
                .await?
                .value
                .items,
        );
    }
    for (entry, result) in entries
        .iter()
        .zip(&mut outcomes)
        .filter(|(_, r)| r.outcome.is_some())
    {
        if pauses(entry) {
            result.outcome = Some(
                if known.contains_key(entry.id()) {
                    "paused"
                } else {
                    "created"
                }
                .into(),
            );
        } else if !entry.paused && paused_for(entry) == Some(SUSPENDED) {
            client
                .v1()
                .resume_schedule(entry.id(), &ResumeSchedule::default(), !apply)
                .await?;
            result.outcome = Some("resumed".into());
        }
    }
    Ok(outcomes)
}

/// Pauses an imported schedule. The API cannot create a paused schedule, so a new one first gets a far-future rule,
/// which keeps it from firing before the pause.
async fn pause(entry: &Entry, exists: bool, client: &Client) -> Result<(), Error> {
    if !exists {
        let mut idle = entry.schedule.clone();
        idle["rule"] = json!({"at": "2199-01-01T00:00:00Z"});
        client
            .v1()
            .put_schedule(entry.id(), &idle, &PutCondition::default(), false)
            .await?;
    }
    let pause = PauseSchedule {
        reason: Some(SUSPENDED.into()),
        until: None,
    };
    client
        .v1()
        .pause_schedule(entry.id(), &pause)
        .await
        .map(drop)
}

/// Deletes a schedule whose job is no longer in the input. It is not an error if the schedule is already gone.
pub(super) async fn remove(schedule: &str, client: &Client) -> Result<(), Failure> {
    match client.delete_schedule(schedule, None).await {
        Err(error) if error.status() != Some(404) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the server's time, rounded down to a second, by previewing a rule that fires every second. Falls back to
/// this machine's time.
pub(super) async fn time(client: &Client) -> Timestamp {
    let ask = json!({"rule": {"cron": "* * * * * *", "time_zone": "UTC"}, "count": 1});
    let answer = client.preview(&ask).await.ok();
    let next = answer.and_then(|a| Some(a.value.occurrences.first()?.nominal_at));
    next.map_or_else(now, |next| next.0.minus(Millis::secs(1)))
}
