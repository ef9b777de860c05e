//! Builds the notification requests for Slack, Discord, Microsoft Teams, PagerDuty and ntfy.
//!
//! The services limit the number of characters. This module counts bytes instead, which is always safe.
//! `tests/channels/services.py` has each service's schema and limits.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::message::{
    MessageSeverity, NotificationMessage, head, head_escaped, tail, tail_escaped,
};
use punctual_wire::{Channel, HttpCall, Json};

const PAGERDUTY: &str = "https://events.pagerduty.com/v2/enqueue";
const OPEN: &str = "Open in Punctual";

/// Returns the channel's URL. Only PagerDuty channels may omit it.
pub(super) fn url(channel: &Channel) -> String {
    channel.url.as_deref().unwrap_or(PAGERDUTY).to_owned()
}

pub(super) fn post(channel: &Channel, body: &Value) -> HttpCall {
    HttpCall {
        url: Some(url(channel)),
        body: Json::from_value(body).ok(),
        ..HttpCall::default()
    }
}

/// Escapes a character for a Markdown code block. A backtick gets a zero-width space after it, so that it cannot close
/// the block.
fn in_code(c: char) -> String {
    match c {
        '`' => "`\u{200b}".to_owned(),
        c => c.to_string(),
    }
}

/// Escapes a character for Slack, which turns `<…>` into mentions and links even inside a code block.
fn for_slack(c: char) -> String {
    match c {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        c => in_code(c),
    }
}

/// Builds a Slack incoming webhook request with Block Kit. Headers are limited to 150 characters, and sections to
/// 3,000.
pub(super) fn slack(channel: &Channel, message: &NotificationMessage) -> HttpCall {
    let escaped = |text: &str, max| tail_escaped(text, max, for_slack);
    // Plain text has no code blocks, and people copy commands from it.
    let details = escaped(&message.text, 3_000).replace(&in_code('`'), "`");
    let plain = |text: String| json!({"type": "plain_text", "text": text, "emoji": false});
    // `verbatim` turns off the automatic links for URLs, @names and #channels.
    let markup = |text: String| json!({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": true}});
    let mut blocks = vec![
        json!({"type": "header", "text": plain(head_escaped(&message.title, 150, for_slack))}),
        json!({"type": "section", "text": plain(details)}),
    ];
    for (heading, text) in [("Error", &message.error), ("Last log lines", &message.log)] {
        if !text.is_empty() {
            blocks.push(markup(format!(
                "*{heading}*\n```\n{}\n```",
                escaped(text, 2_900)
            )));
        }
    }
    blocks.push(markup(format!(
        "<{}|{OPEN}>",
        escaped(&message.link, 2_900)
    )));
    let body = json!({
        "text": escaped(&message.title, 3_000),
        "mrkdwn": false,
        "blocks": blocks,
        "unfurl_links": false,
        "unfurl_media": false,
    });
    post(channel, &body)
}

/// Escapes a character with a backslash if Discord would read it as Markdown. Escaping the colon also prevents
/// automatic links.
fn for_discord(c: char) -> String {
    match "\\*_~`|<>[]()#:@".contains(c) {
        true => format!("\\{c}"),
        false => c.to_string(),
    }
}

/// Builds a Discord webhook request with one embed. Titles are limited to 256 characters, and descriptions to 4,096.
pub(super) fn discord(channel: &Channel, message: &NotificationMessage) -> HttpCall {
    let mut description = tail_escaped(&message.text, 700, for_discord);
    for (heading, text, max) in [
        ("Error", &message.error, 1_010),
        ("Last log lines", &message.log, 1_700),
    ] {
        if !text.is_empty() {
            description += &format!(
                "\n**{heading}**\n```\n{}\n```",
                tail_escaped(text, max, in_code)
            );
        }
    }
    // Put the link in the description. In the field `url`, a host name without a dot makes Discord reject the message.
    description += &format!("\n[{OPEN}]({})", head(&message.link, 600));
    let color = match message.tone {
        MessageSeverity::Bad => 0x00d9_2d20,
        MessageSeverity::Good => 0x0012_b76a,
        MessageSeverity::Test => 0x002e_90fa,
    };
    let title = head_escaped(&message.title, 256, for_discord);
    let body = json!({
        "embeds": [{"title": title, "description": description, "color": color}],
        "allowed_mentions": {"parse": []},
    });
    // A URL without a version gets version 6 of the API, whose `Retry-After` is in milliseconds instead of seconds.
    let url = url(channel).replacen("/api/webhooks/", "/api/v10/webhooks/", 1);
    // Without `wait`, Discord reports success for a message that it did not save.
    let url = match url {
        url if url.contains("wait=") => url,
        url if url.contains('?') => url + "&wait=true",
        url => url + "?wait=true",
    };
    HttpCall {
        url: Some(url),
        ..post(channel, &body)
    }
}

/// Builds a Teams Adaptive Card of at most 28 KB, the only format that Teams Workflows posts. It uses `TextRun`, which
/// is never parsed as Markdown.
pub(super) fn teams(channel: &Channel, message: &NotificationMessage) -> HttpCall {
    let block = |run: Value, spacing: &str| json!({"type": "RichTextBlock", "spacing": spacing, "inlines": [run]});
    let color = match message.tone {
        MessageSeverity::Bad => "attention",
        MessageSeverity::Good => "good",
        MessageSeverity::Test => "default",
    };
    let title = json!({"type": "TextRun", "text": message.title, "weight": "bolder", "size": "medium", "color": color});
    let text = json!({"type": "TextRun", "text": message.text});
    let mut body = vec![block(title, "none"), block(text, "default")];
    for (heading, text) in [
        ("Error", message.error.clone()),
        ("Last log lines", tail(&message.log, 3_000)),
    ] {
        if !text.is_empty() {
            body.push(block(
                json!({"type": "TextRun", "text": heading, "weight": "bolder"}),
                "default",
            ));
        }
        for line in text.lines().filter(|line| !line.is_empty()) {
            body.push(block(
                json!({"type": "TextRun", "text": line, "fontType": "monospace"}),
                "none",
            ));
        }
    }
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": body,
        "actions": [{"type": "Action.OpenUrl", "title": OPEN, "url": message.link}],
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    post(
        channel,
        &json!({"type": "message", "attachments": [attachment]}),
    )
}

/// Returns PagerDuty's incident key. All events about one `source`, such as a schedule, share it, so that a recovery
/// resolves the incident. It is a hash, because the names could exceed the limit of 255 characters.
pub(super) fn dedup_key(cluster_id: u64, tenant: &str, source: &str) -> String {
    let hash = Sha256::digest(format!("{cluster_id}/{tenant}/{source}"));
    let digits = hash.iter().take(16).map(|byte| format!("{byte:02x}"));
    format!("punctual-{}", digits.collect::<String>())
}

/// Builds a request for PagerDuty's Events API v2. The summary is limited to 1,024 characters.
pub(super) fn pagerduty(
    channel: &Channel,
    message: &NotificationMessage,
    dedup_key: &str,
) -> HttpCall {
    if message.tone == MessageSeverity::Good {
        let body =
            json!({"routing_key": channel.key, "dedup_key": dedup_key, "event_action": "resolve"});
        return post(channel, &body);
    }
    let summary = match message.error.as_str() {
        _ if message.has_error_in_title => message.title.clone(),
        "" => message.title.clone(),
        error => format!("{}: {error}", message.title),
    };
    // Report every problem as an error, because PagerDuty does not raise an open alert's severity when a worse event
    // follows.
    let severity = if message.tone == MessageSeverity::Test {
        "info"
    } else {
        "error"
    };
    let body = json!({
        "routing_key": channel.key,
        "dedup_key": dedup_key,
        "event_action": "trigger",
        "payload": {
            "summary": head(&summary, 1_024),
            "source": "punctual",
            "severity": severity,
            "component": message.name,
            "group": message.tenant,
            "class": message.event,
            "custom_details": {"details": message.text, "error": message.error, "log": message.log},
        },
        "links": [{"href": message.link, "text": OPEN}],
    });
    post(channel, &body)
}

/// Builds a plain-text request for an ntfy topic. Above 4,096 bytes, ntfy would turn the text into an attachment.
pub(super) fn ntfy(channel: &Channel, message: &NotificationMessage) -> HttpCall {
    let (priority, tag) = match message.tone {
        MessageSeverity::Bad => ("high", "rotating_light"),
        MessageSeverity::Good => ("default", "white_check_mark"),
        MessageSeverity::Test => ("default", "bell"),
    };
    // Replace `$` and `=` in the title. In a header, Punctual would expand `${…}` to a secret, and ntfy would decode
    // `=?…?=`.
    let is_unsafe = |c: char| !c.is_ascii() || matches!(c, '$' | '=');
    let mut headers = BTreeMap::from([
        ("title".to_owned(), message.title.replace(is_unsafe, "_")),
        ("priority".to_owned(), priority.to_owned()),
        ("tags".to_owned(), tag.to_owned()),
        ("click".to_owned(), message.link.clone()),
    ]);
    headers.extend(
        channel
            .key
            .as_ref()
            .map(|key| ("authorization".to_owned(), format!("Bearer {key}"))),
    );
    HttpCall {
        headers: Some(headers),
        ..post(channel, &message.plain(2_000).into())
    }
}
