//! Defines the flags that describe an HTTP job, and converts them to request fields.

use std::collections::BTreeMap;

use clap::Args;

use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::output::Output;
use punctual_client::Answer;
use punctual_wire::{HttpCall, Json, Span};

const HEADING: &str = "HTTP job";

/// The flags that describe an HTTP job.
#[derive(Debug, Args)]
pub(crate) struct HttpArgs {
    /// Send a POST request to this URL.
    #[arg(long, value_name = "URL", group = "target", conflicts_with_all = ["kind", "payload", "payload_file"], help_heading = HEADING)]
    post: Option<String>,
    /// Send a GET request to this URL.
    #[arg(long, value_name = "URL", group = "target", conflicts_with_all = ["kind", "payload", "payload_file"], help_heading = HEADING)]
    get: Option<String>,
    /// Send a request with another method to this URL.
    #[arg(long, num_args = 2, value_names = ["METHOD", "URL"], group = "target", conflicts_with_all = ["kind", "payload", "payload_file"], help_heading = HEADING)]
    call: Vec<String>,
    /// The request body: JSON, or any text. ${NAME} is replaced by the secret of that name, as in the URL and headers.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    body: Option<String>,
    /// Request header. In 'authorization: Bearer ${api_key}', ${api_key} names a secret. Repeatable.
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = header, conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    headers: Vec<(String, String)>,
    /// Fill in only this secret; any other ${NAME} stays text. Repeatable.
    #[arg(long = "secret", value_name = "NAME", value_parser = secret_name, conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    secrets: Vec<String>,
    /// Fill in no secrets; every ${NAME} stays text.
    #[arg(long, conflicts_with_all = ["secrets", "payload", "payload_file"], help_heading = HEADING)]
    no_secrets: bool,
    /// Sign the request (Standard Webhooks) with the secret of this name. A value that starts with whsec_ is decoded as Base64;
    /// any other is used as raw bytes.
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    sign: Option<String>,
    /// Response timeout (default: 30s).
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    answer_within: Option<Span>,
    /// Fail the attempt if the response breaks off or outlasts the timeout (default: only warn).
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with_all = ["payload", "payload_file"], help_heading = HEADING)]
    require_complete_response: Option<bool>,
}

fn secret_name(text: &str) -> Result<String, &'static str> {
    match text.contains('=') {
        true => Err("this flag is for HTTP jobs; for a command, use --secret-env NAME=SECRET"),
        false => Ok(text.to_owned()),
    }
}

impl HttpArgs {
    /// Rejects HTTP flags without a URL. Used by commands that define a whole job, rather than change part of one.
    pub(crate) fn require_url(&self) -> Result<(), Failure> {
        let call = self.read();
        match call.url.is_none() && call != HttpCall::default() {
            true if !self.secrets.is_empty() => Err(Failure::usage(
                "--secret is for HTTP jobs, and this job has no URL; add --post URL, or use --secret-env NAME=SECRET for a command",
            )),
            true => Err(Failure::usage(
                "the HTTP job has no URL; add --post URL, --get URL or --call METHOD URL",
            )),
            false => Ok(()),
        }
    }

    pub(crate) fn apply_to(&self, body: &mut Body) -> Result<(), Failure> {
        let http = self.read();
        if http == HttpCall::default() {
            return Ok(());
        }
        for name in self.replaced_fields() {
            body.remove(name);
        }
        let http = Json::from_value(&http);
        let http = http.map_err(|error| Failure::usage(error.to_string()))?;
        body.set_json("http", Some(http));
        Ok(())
    }

    /// Returns the job fields to remove, because an HTTP job with a URL replaces them.
    pub(crate) fn replaced_fields(&self) -> &'static [&'static str] {
        match self.read().url {
            Some(_) => &["kind", "payload"],
            None => &[],
        }
    }

    fn read(&self) -> HttpCall {
        let (method, url) = match (&self.post, &self.get, self.call.as_slice()) {
            (Some(url), ..) => (Some("POST"), Some(url)),
            (_, Some(url), _) => (Some("GET"), Some(url)),
            (.., [method, url]) => (Some(method.as_str()), Some(url)),
            _ => (None, None),
        };
        let mut call = HttpCall {
            url: url.cloned(),
            method: method.map(str::to_ascii_uppercase),
            headers: (!self.headers.is_empty()).then(|| combined(&self.headers)),
            body: self.body.as_deref().and_then(as_json),
            timeout: self.answer_within,
            sign: self.sign.clone(),
            ..HttpCall::default()
        };
        if let Some(is_required) = self.require_complete_response {
            call = call.with_complete_response(is_required);
        }
        match self.no_secrets || !self.secrets.is_empty() {
            true => call.with_secrets(self.secrets.iter().map(String::as_str)),
            false => call,
        }
    }
}

/// Returns "none" if a request allows no secrets, because tables leave out empty lists.
pub(crate) fn no_secrets(call: Option<&HttpCall>) -> String {
    let list = call.and_then(HttpCall::secrets).filter(Vec::is_empty);
    list.map(|_| "none".to_owned()).unwrap_or_default()
}

/// Prints the warnings that came with a saved HTTP job or notification.
pub(crate) fn show_warnings<T>(answer: &Answer<T>, output: &Output) {
    for warning in answer.warnings() {
        output.warning(&warning);
    }
}

/// Joins the values of a repeated header, which means the same in HTTP as several lines (RFC 9110, section 5.3).
fn combined(headers: &[(String, String)]) -> BTreeMap<String, String> {
    let mut all = BTreeMap::<String, String>::new();
    for (name, value) in headers {
        match all
            .iter_mut()
            .find(|(seen, _)| seen.eq_ignore_ascii_case(name))
        {
            Some((_, joined)) => {
                let is_cookie = name.eq_ignore_ascii_case("cookie");
                joined.extend([if is_cookie { "; " } else { ", " }, value.as_str()]);
            }
            None => _ = all.insert(name.clone(), value.clone()),
        }
    }
    all
}

/// Keeps valid JSON as it is, and turns any other text into a JSON string.
fn as_json(text: &str) -> Option<Json> {
    let written = Json::from_text(text.to_owned());
    written.or_else(|_| Json::from_value(text)).ok()
}

/// Reads `Name: value` for clap.
pub(crate) fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once(':') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.trim().to_owned())),
        _ => Err("write 'name: value'".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_of_a_repeated_header_is_lost() {
        let given = ["X-Tag: a", "Cookie: c=1", "x-tag: b", "Cookie: d=2"];
        let all = combined(&given.map(|text| header(text).unwrap()));
        assert_eq!(all.len(), 2);
        assert_eq!(
            (all["X-Tag"].as_str(), all["Cookie"].as_str()),
            ("a, b", "c=1; d=2")
        );
    }
}
