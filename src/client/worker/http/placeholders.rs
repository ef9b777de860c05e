//! Replaces `${NAME}` placeholders with secrets, escaped for the URL, header or body that contains them.
//!
//! Invariant: every substituted value is registered with the [`Redactor`].

use std::collections::{BTreeMap, BTreeSet};

use super::secrets::Secrets;
use crate::segment;
use crate::worker::redact::Redactor;
use punctual_wire::http_call::is_secret_name;
use punctual_wire::{Json, limits};

/// Maximum number of different secrets that one request may look up.
const NAMES_MAX: usize = limits::HTTP_SECRETS.longest();
/// Maximum size in bytes of a URL, header or body after secrets are substituted.
const FILLED_MAX: usize = 1 << 20;

/// The part of a request that contains a placeholder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Url,
    Header,
    Body,
}

/// The secrets that a request may use.
pub(super) enum Allowed {
    Any,
    /// Any secret, and a name without a secret is an error. Channels use this.
    Required,
    /// The job has no list, and the worker requires one.
    InHeaders,
    Listed(Vec<String>),
}

/// Substitutes secrets into one request.
pub(super) struct SecretExpander<'a> {
    secrets: &'a Secrets,
    tenant: &'a str,
    values: BTreeMap<String, Result<String, String>>,
    pub(super) redactor: Redactor,
    pub(super) allowed: Allowed,
    /// The size of the headers so far, if [`FILLED_MAX`] limits all of them together.
    pub(super) header_bytes: Option<usize>,
    /// The parts with a `${NAME}` that stayed text, although it may have been meant as a secret.
    unfilled: BTreeSet<Part>,
}

impl<'a> SecretExpander<'a> {
    pub(super) fn new(secrets: &'a Secrets, tenant: &'a str) -> Self {
        Self {
            secrets,
            tenant,
            values: BTreeMap::new(),
            redactor: Redactor::default(),
            allowed: Allowed::Required,
            header_bytes: None,
            unfilled: BTreeSet::new(),
        }
    }

    /// The value of a secret, read once for each request.
    pub(super) fn value(&mut self, name: &str) -> Result<String, String> {
        if let Some(known) = self.values.get(name) {
            return known.clone();
        }
        if self.values.len() >= NAMES_MAX {
            return Err(format!("a request may use at most {NAMES_MAX} secrets"));
        }
        let value = self.secrets.value(self.tenant, name);
        if let Ok(value) = &value {
            self.redactor.add(value);
        }
        self.values.insert(name.to_owned(), value.clone());
        value
    }

    pub(super) fn header(&mut self, text: &str) -> Result<String, String> {
        let filled = self.fill(text, Part::Header, str::to_owned)?;
        self.header_bytes = self.header_bytes.map(|bytes| bytes + filled.len());
        match self.header_bytes > Some(FILLED_MAX) {
            true => Err("the headers are larger than 1 MiB with their secrets filled in".into()),
            false => Ok(filled),
        }
    }

    pub(super) fn text(
        &mut self,
        text: &str,
        encode: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        self.fill(text, Part::Body, encode)
    }

    /// Substitutes secrets into a URL. A secret in the path may span several segments, as in Slack's webhook URLs.
    pub(super) fn url(&mut self, url: &str) -> Result<String, String> {
        let in_path = |value: &str| segment(value).replace("%2F", "/").replace("%3A", ":");
        let url = url.split('#').next().unwrap_or(url);
        let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let path = self.fill(path, Part::Url, in_path)?;
        Ok(path + &self.fill(query, Part::Url, segment)?)
    }

    /// Substitutes secrets into the body's raw JSON text, so a dollar sign written as `\u0024` starts no placeholder.
    /// If the body is a string, `media_type` (in lower case) decides how secrets are escaped.
    pub(super) fn body(&mut self, body: &Json, media_type: &str) -> Result<Json, String> {
        let is_string = body.text().starts_with('"');
        let encode = |value: &str| match media_type {
            _ if !is_string => escape_json(value),
            t if t.contains("x-www-form-urlencoded") => segment(value),
            t if t.contains("json") => escape_json(&escape_json(value)),
            t if t.contains("xml") => escape_json(&escape_xml(value)),
            _ => escape_json(value),
        };
        let filled = self.fill(body.text(), Part::Body, encode)?;
        Json::from_text(filled).map_err(|_| "the body is not JSON after filling in secrets".into())
    }

    /// Warnings about the placeholders that stayed text. Each starts with the name of a field.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let why = match self.allowed {
            Allowed::Any => "for which no secret exists",
            _ => "that the field secrets (--secret NAME, or --notify-secret NAME) does not list",
        };
        self.unfilled.iter().map(move |part| {
            let field = match part {
                Part::Url => "url",
                Part::Header => "headers",
                Part::Body => "body",
            };
            format!(
                "{field}: contains a ${{NAME}} placeholder {why}; the placeholder is sent unchanged"
            )
        })
    }

    /// The secret that replaces `${name}`; `None` if the placeholder stays text.
    fn replacement(&mut self, name: &str, part: Part) -> Result<Option<String>, String> {
        match (&self.allowed, part) {
            (Allowed::Listed(names), _) if names.iter().any(|it| it == name) => {
                return self.value(name).map(Some);
            }
            (Allowed::Any | Allowed::Required | Allowed::InHeaders, Part::Header) => {
                return self.value(name).map(Some);
            }
            _ if !is_secret_name(name) => return Ok(None),
            (Allowed::Listed(_), Part::Url | Part::Body) => return Ok(None),
            (Allowed::Required, _) => return self.value(name).map(Some),
            (Allowed::Any, _) => match (self.value(name), part) {
                (Err(_), Part::Body) => {}
                (Err(_), Part::Url) if !self.secrets.has_file(self.tenant, name) => {}
                (value, _) => return value.map(Some),
            },
            _ => {}
        }
        self.unfilled.insert(part);
        Ok(None)
    }

    fn fill(
        &mut self,
        text: &str,
        part: Part,
        encode: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        let mut pieces = text.split("${");
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            if let Some((name, rest)) = piece.split_once('}')
                && let Some(value) = self.replacement(name, part)?
            {
                filled.extend([encode(&value).as_str(), rest]);
            } else {
                filled.extend(["${", piece]);
            }
            if filled.len() > FILLED_MAX {
                return Err("the request is larger than 1 MiB with its secrets filled in".into());
            }
        }
        Ok(filled)
    }
}

/// Escapes `value` for use inside a JSON string.
#[must_use]
pub fn escape_json(value: &str) -> String {
    let quoted = serde_json::Value::from(value).to_string();
    quoted
        .get(1..quoted.len() - 1)
        .unwrap_or_default()
        .to_owned()
}

/// Escapes `value` for use in XML or HTML.
#[must_use]
pub fn escape_xml(value: &str) -> String {
    let escape = |c: char| match c {
        '&' | '<' | '>' | '"' | '\'' => format!("&#{};", u32::from(c)),
        other => other.to_string(),
    };
    value.chars().map(escape).collect()
}
