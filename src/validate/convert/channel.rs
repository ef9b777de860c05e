//! Validates channel definitions and converts them to their stored form. It also parses mail server URLs and templates
//! for delivery.
//!
//! Invariant: an error never quotes a URL, key or password.

use hyper::Uri;
use lettre::message::Mailbox;
use serde_json::Value;

use crate::convert::{http_call, same_as_path};
use crate::field_errors::{FieldPath, ValidationErrors};
use crate::problem::{Error, serialisation_error};
use punctual_base::excerpt::excerpt;
use punctual_base::ids::ChannelId;
use punctual_wire::{self as wire, ChannelType, HttpCall, Json, limits};

/// The names that a webhook's template can use.
pub const PLACEHOLDERS: [&str; 12] = [
    "title",
    "text",
    "event",
    "name",
    "tenant",
    "execution_id",
    "error",
    "log",
    "link",
    "at",
    "problem_id",
    "cause",
];

/// How the connection to a mail server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmtpEncryption {
    Tls,
    StartTls,
    None,
}

/// The `url` of an email channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailServer {
    /// The host name in lower case; an IPv6 address keeps its brackets.
    pub host: String,
    pub port: u16,
    pub encryption: SmtpEncryption,
}

impl MailServer {
    /// Parses the URL of a mail server.
    ///
    /// # Errors
    /// A message that says what is wrong, without quoting the URL.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        const FORM: &str = "must be smtps://HOST (TLS), smtp://HOST (STARTTLS) or smtp+insecure://HOST, with an optional port";
        let uri: Uri = url.parse().map_err(|_| FORM)?;
        let (encryption, usual_port) = match uri.scheme_str() {
            Some("smtps") => (SmtpEncryption::Tls, 465),
            Some("smtp") => (SmtpEncryption::StartTls, 587),
            Some("smtp+insecure") => (SmtpEncryption::None, 25),
            _ => return Err(FORM),
        };
        let authority = uri.authority().ok_or(FORM)?;
        if authority.as_str().contains('@') {
            return Err("must not contain credentials; use the fields username and password");
        }
        let has_port = authority.as_str() != authority.host();
        let is_bare = matches!(uri.path(), "" | "/") && uri.query().is_none();
        if !is_bare || authority.host().is_empty() || has_port != authority.port().is_some() {
            return Err(FORM);
        }
        Ok(Self {
            host: authority.host().to_ascii_lowercase(),
            port: authority.port_u16().unwrap_or(usual_port),
            encryption,
        })
    }
}

/// The name of the secret, if `text` is `${NAME}` and nothing else.
#[must_use]
pub fn whole_secret(text: &str) -> Option<&str> {
    let name = text.strip_prefix("${")?.strip_suffix('}')?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    (!name.is_empty() && name.chars().all(is_allowed)).then_some(name)
}

/// Splits `text` at the first `{{name}}` into the text before it, the name, and the text after it.
#[must_use]
pub fn next_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('{').find_map(|(start, _)| {
        let (before, rest) = text.split_at(start);
        let (name, after) = rest.strip_prefix("{{")?.split_once("}}")?;
        let name = name.trim_matches(' ');
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        (is_name && !name.is_empty()).then_some((before, name, after))
    })
}

/// The stored form of a notification channel's definition: JSON without the fields that the server sets.
///
/// # Errors
/// `invalid_request`, with every wrong field.
pub fn definition(mut body: wire::Channel, id: &ChannelId) -> Result<String, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let name = body.channel.take();
    same_as_path(
        &mut issues,
        &root.key("channel"),
        name.as_deref(),
        id.as_str(),
    );
    (body.revision, body.status) = (None, None);
    if let Some(lines) = body.log_lines {
        issues.count(&root.key("log_lines"), lines, &limits::CHANNEL_LOG_LINES);
    }
    // The size comes first, because checking a large template takes time.
    let size = serde_json::to_vec(&body).map_or(usize::MAX, |bytes| bytes.len());
    issues.length(&root, size, &limits::CHANNEL_BYTES);
    match ChannelType::of(&body) {
        Some(_) if size > limits::CHANNEL_BYTES.longest() => {}
        Some(kind) => check(&mut issues, kind, &body),
        None => {
            let words = ChannelType::ALL.map(|(_, word)| word).join(", ");
            let code = body.kind.as_ref().map_or("required", |_| "invalid");
            issues.add(&root.key("type"), code, format!("must be one of {words}"));
        }
    }
    issues.finish()?;
    let sorted = serde_json::to_value(&body).map_err(|error| serialisation_error(&error))?;
    Ok(sorted.to_string())
}

/// Converts a stored definition for a response. Without `sees_secrets`, the fields that can hold credentials are
/// omitted.
#[must_use]
pub fn channel_definition_out(definition: &str, sees_secrets: bool) -> wire::Channel {
    let mut channel: wire::Channel = serde_json::from_str(definition).unwrap_or_default();
    if !sees_secrets {
        (channel.url, channel.key, channel.password) = (None, None, None);
        (channel.headers, channel.body) = (None, None);
    }
    channel
}

fn check(issues: &mut ValidationErrors, kind: ChannelType, body: &wire::Channel) {
    let (required, optional): (&[&str], &[&str]) = match kind {
        ChannelType::Slack | ChannelType::Discord | ChannelType::Teams => (&["url"], &[]),
        ChannelType::PagerDuty => (&["key"], &["url"]),
        ChannelType::Ntfy => (&["url"], &["key"]),
        ChannelType::Email => (&["url", "from", "to"], &["username", "password"]),
        ChannelType::Webhook => (&["url"], &["headers", "body", "sign"]),
    };
    let word = body.kind.as_deref().unwrap_or_default();
    let has_text = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
    for (field, is_set) in [
        ("url", body.url.is_some()),
        ("key", has_text(&body.key)),
        ("from", body.from.is_some()),
        ("to", body.to.as_ref().is_some_and(|to| !to.is_empty())),
        ("username", body.username.is_some()),
        ("password", body.password.is_some()),
        ("headers", body.headers.is_some()),
        ("body", body.body.is_some()),
        ("sign", body.sign.is_some()),
    ] {
        let at = FieldPath::Root.key(field);
        if !is_set && required.contains(&field) {
            issues.add(&at, "required", format!("is required for the type {word}"));
        } else if is_set && !required.contains(&field) && !optional.contains(&field) {
            let detail = format!("does not apply to the type {word}; remove it");
            issues.add(&at, "invalid", detail);
        }
    }
    match kind {
        ChannelType::Email => check_email(issues, body),
        _ => check_request(issues, kind, body),
    }
}

fn check_request(issues: &mut ValidationErrors, kind: ChannelType, body: &wire::Channel) {
    let url = body
        .url
        .as_deref()
        .filter(|url| whole_secret(url).is_none());
    let call = HttpCall {
        // An absent or secret URL cannot be checked, so use a valid placeholder.
        url: Some(url.unwrap_or("https://secret.invalid/").to_owned()),
        headers: body.headers.clone(),
        ..HttpCall::default()
    };
    http_call::check(issues, &FieldPath::Root, &call);
    if call.host_headers().next().is_some() {
        issues.add(
            &FieldPath::Root.key("headers"),
            "invalid",
            "cannot set Host for a channel; remove it",
        );
    }
    if call.secrets().is_some() || call.requires_complete_response().is_some() {
        issues.add(
            &FieldPath::Root.key("headers"),
            "invalid",
            "has a name that is not a valid header name",
        );
    }
    let uri = url.and_then(|url| url.parse::<Uri>().ok());
    if kind == ChannelType::Ntfy && uri.is_some_and(|uri| uri.path().len() <= 1) {
        let detail = "must end with the topic, as in https://ntfy.example.com/alerts";
        issues.add(&FieldPath::Root.key("url"), "invalid", detail);
    }
    if body
        .key
        .as_ref()
        .is_some_and(|key| key.contains(char::is_control))
    {
        let detail = "must not contain line breaks or control characters";
        issues.add(&FieldPath::Root.key("key"), "invalid", detail);
    }
    let template = body.body.as_ref().map(Json::parse::<Value>);
    let detail = match template {
        Some(Err(why)) => format!("is not a valid template: {why}"),
        Some(Ok(template)) => match unknown_placeholder(&template.to_string()) {
            Some(name) => format!(
                "has the unknown placeholder {{{{{}}}}}; use one of {}",
                excerpt(name),
                PLACEHOLDERS.join(", ")
            ),
            None => return,
        },
        None => return,
    };
    issues.add(&FieldPath::Root.key("body"), "invalid", detail);
}

fn unknown_placeholder(mut text: &str) -> Option<&str> {
    loop {
        let (_, name, rest) = next_placeholder(text)?;
        if !PLACEHOLDERS.contains(&name) {
            return Some(name);
        }
        text = rest;
    }
}

fn check_email(issues: &mut ValidationErrors, body: &wire::Channel) {
    let root = FieldPath::Root;
    let url = body
        .url
        .as_deref()
        .filter(|url| whole_secret(url).is_none());
    match url.map(MailServer::parse) {
        Some(Err(why)) => issues.add(&root.key("url"), "invalid", why),
        Some(Ok(server))
            if server.encryption == SmtpEncryption::None && body.password.is_some() =>
        {
            let detail = "would be sent unencrypted; use smtp:// or smtps:// in the URL";
            issues.add(&root.key("password"), "contradiction", detail);
        }
        _ => {}
    }
    if body.username.is_some() != body.password.is_some() {
        let missing = body.username.as_ref().map_or("username", |_| "password");
        let detail = "is required: username and password go together";
        issues.add(&root.key(missing), "required", detail);
    }
    let (list, recipients) = (root.key("to"), body.to.as_deref().unwrap_or_default());
    issues.length(&list, recipients.len(), &limits::CHANNEL_RECIPIENTS);
    let mut check_address = |at: &FieldPath<'_>, text: &str| {
        if text.contains(char::is_control) || text.parse::<Mailbox>().is_err() {
            let detail =
                "must be one email address, such as ops@example.com or Ops <ops@example.com>";
            issues.add(at, "invalid", detail);
        }
    };
    if let Some(from) = &body.from {
        check_address(&root.key("from"), from);
    }
    for (index, to) in recipients.iter().enumerate() {
        check_address(&list.index(index), to);
    }
}
