//! Sends an import's requests to the server: lists the schedules of earlier imports, and saves, pauses or deletes
//! schedules.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::Entry;
use crate::merge::{has_hidden_settings, merge};
use punctual_base::time::{Millis, Timestamp};
use punctual_client::{Client, Error, ListFilter, PutCondition};
use punctual_crontab::{Known, ORIGIN_LABEL, SOURCE_LABEL};
use punctual_terminal::failure::Failure;
use punctual_wire::{PauseSchedule, ResumeSchedule, ScheduleResult};

type Labels = BTreeMap<String, String>;

/// Maximum number of schedules in one request.
const BATCH_MAX: usize = 1_000;
/// The pause reason that imports use. A later import resumes only schedules with this reason.
const SUSPENDED: &str = "suspended in the file that it was imported from";

/// Lists the schedules that earlier imports of `origin` created.
pub async fn known(origin: &str, source: &str, client: &Client) -> Result<Vec<Known>, Error> {
    let is_wanted = |labels: &Labels| labels.get(SOURCE_LABEL.0).is_some_and(|it| it == source);
    list(format!("{ORIGIN_LABEL}={origin}"), is_wanted, client).await
}

/// Lists the schedules of old crontab imports, which have no `origin` label to name their source file.
pub async fn without_origin(client: &Client) -> Result<Vec<Known>, Error> {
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
                schedule: json!(schedule),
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

/// A schedule to save.
pub struct Change<'a> {
    entry: &'a Entry,
    /// The job's current schedule, which may have another name.
    known: Option<&'a Known>,
    /// The file's settings, and the current ones that the file cannot express.
    pub schedule: Value,
}

impl Change<'_> {
    /// Names the parts of the stored command that the file overwrites, because they may have been set by hand.
    pub fn overwritten(&self) -> Option<String> {
        let old = &self.known?.schedule["payload"];
        let new = &self.schedule["payload"];
        let parts = [
            ("shell", "command"),
            ("argv", "command"),
            ("user", "user"),
            ("stdin", "input"),
        ];
        let parts = parts
            .into_iter()
            .filter(|(field, _)| !old[field].is_null() && old[field] != new[field]);
        let variables = old["env"].as_object().into_iter().flatten();
        let variables = variables.filter(|(name, value)| new["env"][name.as_str()] != **value);
        let names: Vec<_> = parts
            .map(|(_, name)| name.to_owned())
            .chain(variables.map(|(name, _)| format!("variable {name}")))
            .collect();
        let id = self.entry.id();
        (!names.is_empty()).then(|| {
            format!(
                "{id}: the file replaces or removes its {}",
                names.join(", ")
            )
        })
    }

    fn paused_for(&self) -> Option<&str> {
        self.known?.paused_for.as_deref()
    }

    /// The reason for pausing the schedule before it is saved, if it needs that.
    fn new_pause(&self) -> Option<&str> {
        match self.paused_for() {
            None => self.entry.paused.then_some(SUSPENDED),
            reason => reason.filter(|_| self.entry.renamed_from.is_some()),
        }
    }
}

/// Merges each entry with its `known` schedule. Fails if a name from a comment belongs to another job.
pub async fn changes<'a>(
    entries: &[&'a Entry],
    known: &[&'a Known],
    sets_wait: bool,
    client: &Client,
) -> Result<Vec<Change<'a>>, Failure> {
    let by_id: BTreeMap<&str, &Known> =
        known.iter().map(|k| (k.schedule_id.as_str(), *k)).collect();
    let mut names = BTreeSet::new();
    let mut changes = Vec::new();
    for &entry in entries {
        let id = entry.id();
        let is_new = !by_id.contains_key(id);
        if entry.is_named && (!names.insert(id) || (is_new && is_taken(entry, client).await?)) {
            return Err(Failure::usage(format!(
                "line {}: the name {id:?} belongs to a schedule that is not from this file; choose another name or --tenant, or delete that schedule",
                entry.line
            )));
        }
        let known = by_id
            .get(entry.renamed_from.as_deref().unwrap_or(id))
            .copied();
        let schedule = match known {
            Some(known) if has_hidden_settings(&entry.schedule, &known.schedule) => {
                return Err(Failure::usage(format!(
                    "the schedule {id} has settings that this token cannot read, so the import would remove them; use a token with --payloads"
                )));
            }
            Some(known) => merge(&entry.schedule, &known.schedule, sets_wait),
            None => entry.schedule.clone(),
        };
        changes.push(Change {
            entry,
            known,
            schedule,
        });
    }
    Ok(changes)
}

/// Whether a schedule of another origin, or of none, has the entry's id.
async fn is_taken(entry: &Entry, client: &Client) -> Result<bool, Error> {
    let labels = match client.v1().get_schedule(entry.id()).await {
        Err(error) if error.status() == Some(404) => return Ok(false),
        found => json!(found?.value.labels),
    };
    Ok(labels[ORIGIN_LABEL] != entry.schedule["labels"][ORIGIN_LABEL])
}

/// Saves the imported schedules if `apply` is set, and otherwise sends them as a dry run.
pub async fn send(
    changes: &[Change<'_>],
    apply: bool,
    client: &Client,
) -> Result<Vec<ScheduleResult>, Failure> {
    for change in changes.iter().filter(|_| apply) {
        if let Some(reason) = change.new_pause() {
            let exists = change.known.is_some() && change.entry.renamed_from.is_none();
            pause(change.entry, exists, reason, client).await?;
        }
    }
    let mut outcomes = Vec::new();
    for batch in changes.chunks(BATCH_MAX) {
        let schedules: Vec<&Value> = batch.iter().map(|change| &change.schedule).collect();
        let saved = client.v1().put_schedules(&schedules, !apply).await?;
        outcomes.extend(saved.value.items);
    }
    let results = changes.iter().zip(&mut outcomes);
    for (change, result) in results.filter(|(_, r)| r.outcome.is_some()) {
        let entry = change.entry;
        if let Some(old) = &entry.renamed_from {
            // This needs no `--prune`, because the line would otherwise run twice.
            if apply {
                remove(old, client).await?;
            }
            result.outcome = Some("renamed".into());
        } else if change.new_pause().is_some() {
            result.outcome = Some(change.known.map_or("created", |_| "paused").into());
        } else if !entry.paused && change.paused_for() == Some(SUSPENDED) {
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
async fn pause(entry: &Entry, exists: bool, reason: &str, client: &Client) -> Result<(), Error> {
    if !exists {
        let mut idle = entry.schedule.clone();
        idle["rule"] = json!({"at": "2199-01-01T00:00:00Z"});
        client
            .v1()
            .put_schedule(entry.id(), &idle, &PutCondition::default(), false)
            .await?;
    }
    let pause = PauseSchedule {
        reason: Some(reason.to_owned()).filter(|reason| !reason.is_empty()),
        until: None,
    };
    client
        .v1()
        .pause_schedule(entry.id(), &pause)
        .await
        .map(drop)
}

/// Deletes a schedule whose job is no longer in the input. It is not an error if the schedule is already gone.
pub async fn remove(schedule: &str, client: &Client) -> Result<(), Failure> {
    match client.delete_schedule(schedule, None).await {
        Err(error) if error.status() != Some(404) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the server's time, rounded down to a second, by previewing a rule that fires every second. Falls back to
/// this machine's time.
pub async fn time(client: &Client) -> Timestamp {
    let ask = json!({"rule": {"cron": "* * * * * *", "time_zone": "UTC"}, "count": 1});
    let answer = client.preview(&ask).await.ok();
    let next = answer.and_then(|a| Some(a.value.occurrences.first()?.nominal_at));
    next.map_or_else(now, |next| next.0.minus(Millis::secs(1)))
}

/// This machine's time.
#[allow(
    clippy::disallowed_methods,
    reason = "shown to a person at this machine; nothing is decided by it"
)]
pub fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let ms = since.map_or(0, |d| d.as_millis());
    Timestamp::from_millis(i64::try_from(ms).unwrap_or(0))
}
