//! Defines the API type for notification settings.

use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::{HttpCall, Instant, Span};

/// Prefix of the entries in [`Notify::on`] that name a channel.
const CHANNEL: &str = "channel:";
/// Prefix of the entry in [`Notify::on`] that holds `after_failures`.
const AFTER_FAILURES: &str = "after_failures:";

fn failure_count(entry: &str) -> Option<u32> {
    entry.strip_prefix(AFTER_FAILURES)?.parse().ok()
}

/// Which events send a notification, and where. Each notification is a separate execution with the event as its payload.
///
/// ```
/// let notify = punctual_wire::Notify::default().with_channels(["ops"]);
/// assert_eq!(serde_json::to_string(&notify)?, r#"{"channels":["ops"]}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "NotifyJson", into = "NotifyJson")]
pub struct Notify {
    /// Events to notify about, such as `failed`. This struct cannot gain fields, so the list also holds the JSON fields
    /// `channels` and `after_failures`, as entries `channel:NAME` and `after_failures:N`. [`Notify::events`],
    /// [`Notify::channels`] and [`Notify::after_failures`] separate them.
    pub on: Option<Vec<String>>,
    /// The queue for the notifications.
    pub queue: Option<String>,
    /// The kind of the notification executions. Default: `notice`.
    pub kind: Option<String>,
    /// Delivers each notification as this HTTP request, with the event as its body, instead of to a worker for `kind`.
    /// Responses omit it with `view=basic`.
    pub http: Option<HttpCall>,
    /// Minimum time between two notifications about the same event of a schedule.
    pub at_most_every: Option<Span>,
}

impl Notify {
    /// The names of the channels to notify.
    pub fn channels(&self) -> impl Iterator<Item = &str> {
        let entries = self.on.iter().flatten();
        entries.filter_map(|entry| entry.strip_prefix(CHANNEL))
    }

    /// The events to notify about; `None`: the default events.
    #[must_use]
    pub fn events(&self) -> Option<Vec<String>> {
        let on = self.on.as_ref()?;
        let events = on
            .iter()
            .filter(|entry| !entry.starts_with(CHANNEL) && failure_count(entry).is_none());
        let events: Vec<String> = events.cloned().collect();
        (on.is_empty() || !events.is_empty()).then_some(events)
    }

    /// How many failures in a row it takes to send a notification; `None`: one.
    #[must_use]
    pub fn after_failures(&self) -> Option<u32> {
        self.on.iter().flatten().find_map(|it| failure_count(it))
    }

    /// Notifies about failures only once there are `count` in a row.
    #[must_use]
    pub fn with_after_failures(mut self, count: u32) -> Self {
        let on = self.on.get_or_insert_default();
        on.retain(|entry| failure_count(entry).is_none());
        on.push(format!("{AFTER_FAILURES}{count}"));
        self
    }

    /// Adds channels to notify.
    #[must_use]
    pub fn with_channels(mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for name in names {
            let entry = format!("{CHANNEL}{}", name.as_ref());
            self.on.get_or_insert_default().push(entry);
        }
        self
    }
}

/// Which events send a notification, and where. Each notification is a separate execution with the event as its payload.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default, rename = "Notify")]
struct NotifyJson {
    /// Events to notify about: `dead_lettered`, `failed` (dead-lettered or expired), `succeeded`, `running_longer_than:1h`
    /// (with any duration), `attempt_failed` and `recovered` (the first success after a notification about a problem).
    /// Schedules also have `problem` (anything that needs attention). Both `problem` and `attempt_failed` imply `recovered`.
    /// The other events of schedules are
    /// `skipped`, `paused_itself` and `not_succeeded_within:2h`. Circuit breakers have `brake_engaged` and
    /// `brake_released`. With `channels`, the default is `failed` and `recovered`; for a circuit breaker, it is both of its
    /// events. With only `http`, the default is `failed`, or `brake_engaged` for a circuit breaker.
    /// A tenant also has `problems`, which sends one message when a problem of `/v1/problems` opens and one when it closes.
    /// Add `cluster_problems` (which needs a token for all tenants), `daily_reminder`, `daily_digest` (one message a day in
    /// place of the reminders) or `recommended` (the recommended rules, which include reminders) to extend it.
    #[serde(skip_serializing_if = "Option::is_none")]
    on: Option<Vec<String>>,
    /// Names of the channels to notify. They belong to the job's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    channels: Option<Vec<String>>,
    /// The queue for the notifications.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    /// The kind of the notification executions for your own worker. Default without `channels` and `http`: `notice`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// An HTTP request for a node to send with the event as its body, instead of `kind`. Omitted in the basic view.
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<HttpCall>,
    /// Minimum time between two notifications about the same event of a schedule. For channels, it also applies to one-off jobs
    /// of the same kind. The next notification says how many were suppressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    at_most_every: Option<Span>,
    /// Sends `failed` and `dead_lettered` only once this many runs of a schedule have failed in a row, and `attempt_failed`
    /// only after this many attempts or runs. Expired runs and permanently failed one-off jobs are always reported. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    after_failures: Option<u32>,
}

impl From<NotifyJson> for Notify {
    fn from(json: NotifyJson) -> Self {
        let notify = Self {
            on: json.on,
            queue: json.queue,
            kind: json.kind,
            http: json.http,
            at_most_every: json.at_most_every,
        };
        let notify = notify.with_channels(json.channels.unwrap_or_default());
        match json.after_failures {
            Some(count) => notify.with_after_failures(count),
            None => notify,
        }
    }
}

impl From<Notify> for NotifyJson {
    fn from(notify: Notify) -> Self {
        let channels: Vec<String> = notify.channels().map(str::to_owned).collect();
        Self {
            on: notify.events(),
            after_failures: notify.after_failures(),
            channels: (!channels.is_empty()).then_some(channels),
            queue: notify.queue,
            kind: notify.kind,
            http: notify.http,
            at_most_every: notify.at_most_every,
        }
    }
}

impl PartialSchema for Notify {
    fn schema() -> RefOr<Schema> {
        NotifyJson::schema()
    }
}

impl ToSchema for Notify {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        NotifyJson::schemas(schemas);
    }
}

/// A request to hold back the notifications of a schedule or channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Mute {
    /// Required: how long the mute lasts from now. It replaces any earlier mute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<Span>,
    /// A reason for the audit log, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A request to end a mute early.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Unmute {
    /// A reason for the audit log, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Whether a schedule or channel is muted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct MuteStatus {
    /// When the mute ends. `null` if there is none.
    pub muted_until: Option<Instant>,
}
