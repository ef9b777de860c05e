//! Replaces `${NAME}` placeholders with secrets, escaped for the URL, header or body that contains them.
//!
//! Invariant: every substituted value is registered with the [`Redactor`].

use std::collections::BTreeMap;

use super::redact::Redactor;
use super::secrets::{Secrets, is_name};
use crate::segment;
use punctual_wire::Json;

/// Maximum number of different secrets that one request may look up.
const NAMES_MAX: usize = 32;
/// Maximum size in bytes of a URL, header or body after secrets are substituted.
const FILLED_MAX: usize = 1 << 20;

/// How to treat a `${…}` placeholder that matches no secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnMissingSecret {
    /// The placeholder is an error.
    Fails,
    /// The placeholder is an error if it contains a valid secret name. Otherwise it stays as text.
    FailsIfName,
    /// The placeholder stays as text, because bodies often contain scripts and templates.
    Stays,
}

/// Substitutes secrets into one request.
pub(super) struct SecretExpander<'a> {
    secrets: &'a Secrets,
    tenant: &'a str,
    values: BTreeMap<String, Result<String, String>>,
    pub(super) redactor: Redactor,
    /// The body holds a `${NAME}` for which there is no secret.
    pub(super) has_unfilled: bool,
}

impl<'a> SecretExpander<'a> {
    pub(super) fn new(secrets: &'a Secrets, tenant: &'a str) -> Self {
        Self {
            secrets,
            tenant,
            values: BTreeMap::new(),
            redactor: Redactor::default(),
            has_unfilled: false,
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
        self.fill(text, OnMissingSecret::Fails, str::to_owned)
    }

    pub(super) fn text(
        &mut self,
        text: &str,
        encode: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        self.fill(text, OnMissingSecret::FailsIfName, encode)
    }

    /// Substitutes secrets into a URL. A secret in the path may span several segments, as in Slack's webhook URLs.
    pub(super) fn url(&mut self, url: &str) -> Result<String, String> {
        let in_path = |value: &str| segment(value).replace("%2F", "/").replace("%3A", ":");
        let url = url.split('#').next().unwrap_or(url);
        let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let path = self.fill(path, OnMissingSecret::FailsIfName, in_path)?;
        Ok(path + &self.fill(query, OnMissingSecret::FailsIfName, segment)?)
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
        let filled = self.fill(body.text(), OnMissingSecret::Stays, encode)?;
        Json::from_text(filled).map_err(|_| "the body is not JSON after filling in secrets".into())
    }

    fn fill(
        &mut self,
        text: &str,
        missing: OnMissingSecret,
        encode: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        let mut pieces = text.split("${");
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let named = piece.split_once('}');
            let named =
                named.filter(|(name, _)| missing == OnMissingSecret::Fails || is_name(name));
            match named.map(|(name, rest)| (self.value(name), rest)) {
                Some((Ok(value), rest)) => filled.extend([encode(&value).as_str(), rest]),
                Some((Err(why), _)) if missing != OnMissingSecret::Stays => return Err(why),
                unfilled => {
                    self.has_unfilled |= unfilled.is_some();
                    filled.extend(["${", piece]);
                }
            }
            if filled.len() > FILLED_MAX {
                return Err("the request is larger than 1 MiB with its secrets filled in".into());
            }
        }
        Ok(filled)
    }
}

/// Escapes `value` for use inside a JSON string.
fn escape_json(value: &str) -> String {
    let quoted = serde_json::Value::from(value).to_string();
    quoted
        .get(1..quoted.len() - 1)
        .unwrap_or_default()
        .to_owned()
}

fn escape_xml(value: &str) -> String {
    let escape = |c: char| match c {
        '&' | '<' | '>' | '"' | '\'' => format!("&#{};", u32::from(c)),
        other => other.to_string(),
    };
    value.chars().map(escape).collect()
}
