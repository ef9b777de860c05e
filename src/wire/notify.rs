//! Defines the API type for notification settings.

use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::{HttpCall, Span};

/// Prefix of the entries in [`Notify::on`] that name a channel.
const CHANNEL: &str = "channel:";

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
    /// Events to notify about, such as `failed`. This struct cannot gain fields, so the list also holds the JSON field
    /// `channels`, as entries `channel:NAME`. [`Notify::events`] and [`Notify::channels`] separate them.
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
        let events = on.iter().filter(|entry| !entry.starts_with(CHANNEL));
        let events: Vec<String> = events.cloned().collect();
        (on.is_empty() || !events.is_empty()).then_some(events)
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
    /// (with any duration) and `recovered` (the first success after a notification about a problem). Schedules also have
    /// `skipped`, `paused_itself` and `not_succeeded_within:2h`. Circuit breakers have `brake_engaged` and
    /// `brake_released`. With `channels`, the default is `failed` and `recovered`; for a circuit breaker, it is both of its
    /// events. With only `http`, the default is `failed`, or `brake_engaged` for a circuit breaker.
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
        notify.with_channels(json.channels.unwrap_or_default())
    }
}

impl From<Notify> for NotifyJson {
    fn from(notify: Notify) -> Self {
        let channels: Vec<String> = notify.channels().map(str::to_owned).collect();
        Self {
            on: notify.events(),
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
