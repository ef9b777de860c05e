//! Handles the form for a new notification channel. It adapts the fields to the chosen channel type, and checks the
//! channel after it is saved.
//!
//! Invariant: both steps apply only if the submitted form has the input `by-type`. Any other form is sent to the API
//! unchanged.

use bytes::Bytes;
use punctual_api::http_jobs::channel_address_warning;
use punctual_api::reply::Reply;
use punctual_wire::{Channel, ChannelTest};

use super::{ActionContext, FormValues};
use crate::actions::FormField;
use crate::visitor::{problem, read};

/// The name of a marker input. A form that has this input shows only the fields of the chosen channel type.
const BY_TYPE: &str = "by-type";
/// The name of the button that asks for a test message.
pub(super) const TEST: &str = "test";
/// The name of the input that remembers which channel this form has already saved. Submitting again
/// may replace that channel.
pub(super) const SAVED: &str = "saved";

/// The fields that only some channel types have, as (field, channel types separated by spaces).
const OWN_FIELDS: [(&str, &str); 9] = [
    ("/url", "slack discord teams pagerduty ntfy email webhook"),
    ("/key", "pagerduty ntfy"),
    ("/from", "email"),
    ("/to", "email"),
    ("/username", "email"),
    ("/password", "email"),
    ("/headers", "webhook"),
    ("/body", "webhook"),
    ("/sign", "webhook"),
];
/// The input hints that depend on the channel's type, as (field, channel types, hint text).
const HINTS: [(&str, &str, &str); 7] = [
    (
        "/url",
        "slack discord teams",
        "The URL of the incoming webhook, or ${NAME} for a secret.",
    ),
    (
        "/url",
        "pagerduty",
        "Optional. The US region's Events API if empty.",
    ),
    (
        "/url",
        "ntfy",
        "The topic, such as https://ntfy.example.com/alerts.",
    ),
    (
        "/url",
        "email",
        "The mail server: smtps://HOST, or smtp://HOST for STARTTLS.",
    ),
    (
        "/url",
        "webhook",
        "The address that receives each message as a POST.",
    ),
    (
        "/key",
        "pagerduty",
        "The integration key, or ${NAME} for a secret.",
    ),
    ("/key", "ntfy", "An access token, if the topic needs one."),
];

impl FormField {
    /// The channel types that have this field, separated by spaces. `None` if the field does not depend on the type.
    pub(super) fn channel_types(&self) -> Option<&'static str> {
        let found = OWN_FIELDS.iter().find(|(place, _)| *place == self.place);
        found.map(|(_, types)| *types)
    }

    /// The field's hints, each with the types of channel for which it is shown.
    pub(super) fn hints_by_type(&self) -> Vec<(&'static str, &'static str)> {
        let own = HINTS.iter().filter(|it| it.0 == self.place);
        own.map(|it| (it.1, it.2)).collect()
    }
}

impl ActionContext<'_> {
    pub(super) fn is_channel(&self) -> bool {
        self.action.call == "putChannel"
    }

    /// Empties the fields that the chosen channel type does not have. They are hidden, but the user may have filled
    /// them in before switching types.
    pub(super) fn keep_own_fields(&self, sent: &mut FormValues) {
        if !self.is_channel() || !sent.is_set(BY_TYPE) {
            return;
        }
        let chosen = sent.get("/type").unwrap_or_default().to_owned();
        for (place, types) in OWN_FIELDS {
            if types.split(' ').all(|it| it != chosen) {
                sent.set(place, String::new());
            }
        }
    }

    /// Checks the channel that `reply` says was saved, and tests it if the user asked. Returns what is wrong with it.
    pub(super) async fn check_channel(&self, sent: &FormValues, reply: &Reply) -> Option<String> {
        if !self.is_channel() || !sent.is_set(BY_TYPE) {
            return None;
        }
        if sent.is_set(TEST) {
            let path = format!("{}:test", self.target.path);
            let reply = self
                .visitor
                .call("POST", &path, &[], &[], Bytes::new())
                .await;
            let error = match read::<ChannelTest>(&reply) {
                Ok(test) => test.error?,
                Err(_) => problem(&reply).detail,
            };
            return Some(format!("the test failed: {error}"));
        }
        let mut channel: Channel = read(reply).ok()?;
        let warnings = channel.status.take().unwrap_or_default().warnings;
        let warning = match warnings.into_iter().next() {
            Some(warning) => warning,
            None => {
                // Take the channel's URL from the submitted form, because the API's response omits it for a user who
                // may not read payloads.
                let url = sent.get("/url").map(str::trim).filter(|it| !it.is_empty());
                channel.url = url.map(str::to_owned);
                let tenant = self.visitor.param("tenant")?;
                channel_address_warning(self.visitor.api(), tenant, &channel).await?
            }
        };
        Some(format!(
            "this node may not be able to reach it: {}",
            warning.detail
        ))
    }
}
