//! Converts between a job's `http` field and the kind, payload and label that are stored for an HTTP job.
//!
//! Invariants:
//! 1. Only HTTP workers receive HTTP jobs. Other jobs may have the same kind ([`is_long_form`]).
//! 2. [`request_out`] returns the request that [`expand`] was given.

use hyper::header::{HeaderName, HeaderValue};
use hyper::http::uri::Authority;
use hyper::{Method, Uri};

use crate::body;
use crate::convert::json::is_small_enough_to_parse;
use crate::convert::schedule::JobTemplateInput;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::address::without_scheme;
use punctual_base::excerpt::excerpt;
use punctual_base::http_job;
use punctual_model::schedule::JobTemplate;
use punctual_wire::http_call::{EXTENDED_LABEL, KIND, LABEL, is_own_header, is_secret_name};
use punctual_wire::{HttpCall, HttpPayload, Json, View, limits};

/// Replaces `http` with the equivalent kind, payload and required label. A request that sets those directly gets the
/// same validation.
pub fn expand(issues: &mut ValidationErrors, at: &FieldPath<'_>, wire: &mut JobTemplateInput<'_>) {
    let payload_at = at.key("payload");
    let call = match wire.http.take() {
        Some(call) => {
            let place = at.key("http");
            check(issues, &place, &call);
            let other = wire.kind.filter(|kind| *kind != KIND);
            let has_payload = wire.payload.as_ref().is_some_and(|json| !json.is_null());
            for (is_there, field) in [(other.is_some(), "kind"), (has_payload, "payload")] {
                if is_there {
                    let detail = format!(
                        "{field} cannot be combined with an HTTP job; remove one of them (in a patch: \"http\": null)"
                    );
                    issues.add(&at.key(field), "contradiction", detail);
                }
            }
            call
        }
        None if is_long_form(wire) => {
            let payload = wire.payload.take().unwrap_or_default();
            match body::read::<HttpPayload>(payload.text().as_bytes()) {
                Ok(payload) => {
                    check(issues, &payload_at.key("http"), &payload.http);
                    payload.http
                }
                Err(error) => {
                    for wrong in error.errors {
                        let pointer = format!("{}{}", payload_at.pointer(), wrong.pointer);
                        let detail = format!(
                            "{}; the kind {KIND} is reserved for HTTP jobs: describe the request in the field \"http\" instead",
                            wrong.detail
                        );
                        issues.add_at(pointer, &wrong.code, detail);
                    }
                    return;
                }
            }
        }
        None => return,
    };
    wire.kind = Some(KIND);
    let requires = wire.requires.get_or_insert_default();
    requires.extend(worker_labels(&call));
    wire.payload = Json::from_value(&HttpPayload { http: call }).ok();
}

/// The labels that a worker needs to send this request.
pub(super) fn worker_labels(call: &HttpCall) -> impl Iterator<Item = (String, String)> {
    let listed = call.secrets().map(|_| http_job::SECRET_LIST_LABEL);
    let is_extended =
        call.requires_complete_response() == Some(true) || call.host_headers().next().is_some();
    let labels = [LABEL]
        .into_iter()
        .chain(listed)
        .chain(is_extended.then_some(EXTENDED_LABEL));
    labels.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Whether the kind and payload describe an HTTP job without using `http`: the job requires the HTTP label, or its
/// payload passes [`is_request`]. Other jobs of that kind belong to the application.
fn is_long_form(wire: &JobTemplateInput<'_>) -> bool {
    wire.kind == Some(KIND)
        && wire.view != Some(View::Basic)
        && (wire.requires.as_ref().is_some_and(http_job::has_label)
            || wire.payload.as_ref().is_some_and(is_request))
}

/// Whether a payload is `{"http": {…}}` and nothing else.
#[must_use]
pub fn is_request(payload: &Json) -> bool {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct HttpOnlyPayload {
        http: Json,
    }
    let is_object = |json: &Json| json.text().starts_with('{');
    is_object(payload)
        && is_small_enough_to_parse(payload)
        && payload
            .parse::<HttpOnlyPayload>()
            .is_ok_and(|only| is_object(&only.http))
}

/// The template's HTTP request, for responses; `None` if it is not an HTTP job.
#[must_use]
pub fn request_out(template: &JobTemplate) -> Option<HttpCall> {
    let is_call = template.is_http_job();
    let payload = is_call.then(|| Json::from_stored(&template.payload))?;
    payload
        .parse::<HttpPayload>()
        .ok()
        .map(|payload| payload.http)
}

/// Validates an HTTP job's request. The worker checks later whether the destination is allowed.
pub fn check(issues: &mut ValidationErrors, at: &FieldPath<'_>, call: &HttpCall) {
    check_url(issues, &at.key("url"), call.url.as_deref());
    let method = call.method.as_deref().unwrap_or("GET");
    if Method::from_bytes(method.as_bytes()).is_err() {
        issues.add(
            &at.key("method"),
            "invalid",
            format!("{:?} is not an HTTP method", excerpt(method)),
        );
    }
    let headers = at.key("headers");
    for (name, value) in call.request_headers() {
        let place = headers.key(name);
        if HeaderName::from_bytes(name.as_bytes()).is_err() {
            issues.add(&place, "invalid", "is not a valid header name");
        } else if is_own_header(name) {
            issues.add(
                &place,
                "invalid",
                "is set automatically when the request is sent; remove it",
            );
        } else if name.eq_ignore_ascii_case("host")
            && (value.parse::<Authority>().is_err()
                || value.contains('@')
                || call.host_headers().nth(1).is_some())
        {
            issues.add(
                &place,
                "invalid",
                "must be one host name with an optional port, and cannot contain a secret",
            );
        }
        if HeaderValue::from_str(value).is_err() {
            issues.add(
                &place,
                "invalid",
                "must not contain line breaks or control characters",
            );
        }
    }
    let (place, secrets) = (at.key("secrets"), call.secrets().unwrap_or_default());
    issues.length(&place, secrets.len(), &limits::HTTP_SECRETS);
    if let Some(index) = secrets.iter().position(|name| !is_secret_name(name)) {
        let detail = "is not the name of a secret; use only letters, digits, '_' and '-'";
        issues.add(&place.index(index), "invalid", detail);
    }
    if let Some(timeout) = call.timeout {
        issues.span(&at.key("timeout"), timeout, &limits::TIMEOUT_MS);
    }
    for (name, statuses) in [("expect", &call.expect), ("retry_on", &call.retry_on)] {
        let place = at.key(name);
        for (index, status) in statuses.iter().flatten().enumerate() {
            if !(100..=599).contains(status) {
                let detail = format!("{status} is not an HTTP status; use 100 to 599");
                issues.add(&place.index(index), "invalid", detail);
            }
        }
    }
}

/// Validates an HTTP job's URL. Errors never quote the URL, because it may contain a password.
fn check_url(issues: &mut ValidationErrors, at: &FieldPath<'_>, url: Option<&str>) {
    let Some(url) = url else {
        return issues.add(at, "required", "is required: the URL to request");
    };
    if without_scheme(url)
        .split(['/', '?'])
        .next()
        .is_some_and(|host| host.contains("${"))
    {
        let detail = "has a secret in place of its host; write the scheme and host out, and use ${NAME} in the path or query";
        return issues.add(at, "invalid", detail);
    }
    let parsed = url.parse::<Uri>();
    let authority = parsed.as_ref().ok().and_then(Uri::authority);
    let scheme = parsed.as_ref().ok().and_then(Uri::scheme_str);
    let is_http = matches!(scheme, Some("http" | "https"));
    match authority {
        Some(authority) if is_http && authority.as_str().contains('@') => {
            let detail = "contains a password; send it in a header that refers to a secret: \"authorization\": \"Basic ${NAME}\"";
            issues.add(at, "invalid", detail);
        }
        Some(authority) if is_http && !authority.host().is_empty() => {}
        _ => issues.add(
            at,
            "invalid",
            "is not a valid URL: write http:// or https://, a host and a path, in ASCII without spaces",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_url_is_rejected_and_not_quoted() {
        for (url, is_good) in [
            ("https://example.com/hook?a=1", true),
            ("http://127.0.0.1:8080", true),
            ("http://[::1]/", true),
            ("https://example.com/${path}?key=${key}", true),
            ("https://${host}/", false),
            ("${hook}", false),
            ("ftp://example.com/", false),
            ("example.com/hook", false),
            ("/hook", false),
            ("http://", false),
            ("http://a b/", false),
            ("http://ann:s3cret@example.com/", false),
        ] {
            let mut issues = ValidationErrors::default();
            check_url(&mut issues, &FieldPath::Root, Some(url));
            let refused = issues.finish().err();
            assert_eq!(refused.is_none(), is_good, "{url}");
            assert!(!format!("{refused:?}").contains("s3cret"));
        }
    }
}
