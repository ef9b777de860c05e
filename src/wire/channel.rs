//! Defines the API types for channels, which are named destinations for notifications.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Json, Warning};

/// A named destination for a tenant's notifications. In `url`, `key`, `password`, `headers` and `body`, `${NAME}` is replaced
/// by the secret of that name. Responses include those fields only if the token may see payloads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Channel {
    /// The channel's name. In a request, it must match the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channel: Option<String>,
    /// Required: `slack`, `discord`, `teams`, `pagerduty`, `ntfy`, `email` or `webhook`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The webhook URL, the URL of the ntfy topic, or the mail server: `smtps://HOST` for TLS, `smtp://HOST` for STARTTLS, or
    /// `smtp+insecure://HOST` for an unencrypted local relay. The whole URL can be one secret. Required except for
    /// `pagerduty`, where the default is the Events API v2 in the US region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// For `pagerduty`: the integration key, which is required. For `ntfy`: an access token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// For `email`: the sender's address, which is required.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// For `email`: the recipients' addresses, which are required.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Vec<String>>,
    /// For `email`: the user name on the mail server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// For `email`: the password on the mail server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// For `webhook`: request headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// For `webhook`: a JSON template for the request body. In its strings, `{{title}}`, `{{text}}`, `{{event}}`, `{{name}}`,
    /// `{{tenant}}`, `{{execution_id}}`, `{{error}}`, `{{log}}`, `{{link}}`, `{{at}}`,
    /// `{{problem_id}}` and `{{cause}}` are replaced. A template that is a
    /// single string is sent as text. Without a template, the body is an object with those fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Json>,
    /// For `webhook`: the name of the secret that signs the request (Standard Webhooks).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign: Option<String>,
    /// How many of the job's last log lines a message includes. Default: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_lines: Option<u32>,
    /// With `false`, a message does not quote the response body of a failed HTTP job. Neither does it if `log_lines` is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_body: Option<bool>,
    /// Changes with each edit. Send it back to detect a concurrent edit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Set by the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub status: Option<ChannelStatus>,
}

/// Whether a channel's notifications are being delivered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ChannelStatus {
    /// When the channel last delivered a message.
    pub delivered_at: Option<Instant>,
    /// When deliveries started to fail. `null` if the latest attempt did not fail.
    pub failing_since: Option<Instant>,
    /// The latest error, while deliveries fail.
    pub error: Option<String>,
    /// Reasons why the node could not deliver with this definition, such as a missing secret. Empty in lists.
    pub warnings: Vec<Warning>,
    /// When the mute ends. Present only while the channel is muted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub muted_until: Option<Instant>,
}

/// The result of sending a test message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ChannelTest {
    /// Whether the service accepted the message.
    pub delivered: bool,
    /// Why the message was not delivered.
    pub error: Option<String>,
    /// The execution that sent the message.
    pub execution_id: String,
}

/// The service that a [`Channel`] delivers to. [`Channel`] holds it as a string, so that older clients can read newer
/// types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum ChannelType {
    Slack,
    Discord,
    Teams,
    PagerDuty,
    Ntfy,
    Email,
    Webhook,
}

impl ChannelType {
    /// Every channel type, with its name in JSON.
    pub const ALL: [(Self, &'static str); 7] = [
        (Self::Slack, "slack"),
        (Self::Discord, "discord"),
        (Self::Teams, "teams"),
        (Self::PagerDuty, "pagerduty"),
        (Self::Ntfy, "ntfy"),
        (Self::Email, "email"),
        (Self::Webhook, "webhook"),
    ];

    /// The type of a channel; `None` if it has no known type.
    #[must_use]
    pub fn of(channel: &Channel) -> Option<Self> {
        let word = channel.kind.as_deref()?;
        let found = Self::ALL.iter().find(|(_, known)| *known == word);
        found.map(|(kind, _)| *kind)
    }
}
