//! Turns the description of an HTTP job into a request.
//!
//! Invariant: a secret never decides which host is contacted.

use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Request, Url};

use super::placeholders::SecretExpander;
use super::{invalid_payload, secrets};
use crate::transport::wall_clock;
use crate::worker::Outcome;
use punctual_wire::http_call::{DELIVERY_ID_LABEL, is_own_header};
use punctual_wire::{Cause, HttpCall, Lease};

/// Parses and checks the job's URL, before secrets are substituted.
pub(super) fn url_of(call: &HttpCall) -> Result<Url, Outcome> {
    let Some(text) = &call.url else {
        return Err(invalid_payload("http.url is missing".into()));
    };
    let url = Url::parse(text).map_err(|why| invalid_payload(format!("http.url: {why}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid_payload(
            "http.url: must start with http:// or https://".into(),
        ));
    }
    if !url.username().is_empty() || url.password().is_some() {
        let fix = "http.url contains a password; send it in a header that refers to a secret: \"authorization\": \"Basic ${NAME}\"";
        return Err(invalid_payload(fix.into()));
    }
    if url.host_str().is_some_and(|host| host.contains("${")) {
        return Err(invalid_payload(
            "http.url: secrets work in the path and query, not in the host".into(),
        ));
    }
    Ok(url)
}

/// Builds an HTTP job's request, with secrets substituted. [`url_of`] must already have accepted its URL.
pub(super) fn build(
    lease: &Lease,
    call: &HttpCall,
    filler: &mut SecretExpander<'_>,
) -> Result<Request, Outcome> {
    let given = given_headers(call, filler)?;
    if let Some(name) = &call.sign {
        // Look up the signing secret first, because placeholders in the URL and body could use up the limit on
        // secrets per request.
        filler.value(name).map_err(no_secret)?;
    }
    let url = filler.url(call.url.as_deref().unwrap_or_default());
    let url = Url::parse(&url.map_err(no_secret)?);
    let url = url.map_err(|why| invalid_payload(format!("http.url: {why}")))?;
    let mut request = Request::new(method_of(call)?, url);
    let (body, media_type) = body_of(lease, call, &given, filler)?;
    let mut headers = context(lease);
    if let Some(media_type) = media_type {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    }
    // Set `Content-Length` even if it is 0. The HTTP library would omit it, and IIS, Azure and Google then respond
    // with 411.
    let has_content = matches!(
        *request.method(),
        Method::POST | Method::PUT | Method::PATCH
    );
    if has_content || call.body.is_some() {
        headers.insert(CONTENT_LENGTH, body.len().into());
    }
    // The job's headers replace default headers of the same name. Repeated headers keep all their values.
    headers.extend(given);
    if let Some(name) = &call.sign {
        let secret = filler.value(name).map_err(no_secret)?;
        let now = wall_clock().duration_since(std::time::UNIX_EPOCH);
        let now = now.map_or(0, |since| since.as_secs());
        let signed = secrets::sign(&secret, delivery_id(lease), now, &body);
        for (name, value) in signed.map_err(no_secret)? {
            add(&mut headers, name, &value);
        }
    }
    *request.headers_mut() = headers;
    *request.body_mut() = Some(body.into());
    Ok(request)
}

/// Builds the outcome for a missing secret. It is retryable, because an operator can add the secret before the next
/// attempt.
fn no_secret(why: String) -> Outcome {
    Outcome::fail("Secret", why)
}

fn method_of(call: &HttpCall) -> Result<Method, Outcome> {
    match &call.method {
        None if call.body.is_some() => Ok(Method::POST),
        None => Ok(Method::GET),
        Some(name) => Method::from_bytes(name.to_ascii_uppercase().as_bytes()).map_err(|_| {
            invalid_payload(format!("http.method: {name:?} is not a valid HTTP method"))
        }),
    }
}

/// Builds the headers that the job's payload specifies, with secrets substituted.
fn given_headers(call: &HttpCall, filler: &mut SecretExpander<'_>) -> Result<HeaderMap, Outcome> {
    let mut headers = HeaderMap::new();
    for (name, text) in call.request_headers() {
        if is_own_header(name) {
            return Err(invalid_payload(format!(
                "http.headers: {name} is a reserved header, which a job cannot set"
            )));
        }
        let parsed = HeaderName::from_bytes(name.as_bytes());
        let parsed = parsed.map_err(|_| {
            invalid_payload(format!("http.headers: {name:?} is not a valid header name"))
        })?;
        let value = HeaderValue::from_str(&filler.header(text).map_err(no_secret)?);
        let mut value =
            value.map_err(|_| invalid_payload(format!("http.headers: the value of {name} contains a line break or another control character")))?;
        value.set_sensitive(true);
        headers.append(parsed, value);
    }
    Ok(headers)
}

/// Builds an HTTP job's request body, and returns it with its default media type.
fn body_of(
    lease: &Lease,
    call: &HttpCall,
    given: &HeaderMap,
    filler: &mut SecretExpander<'_>,
) -> Result<(Vec<u8>, Option<&'static str>), Outcome> {
    let Some(body) = &call.body else {
        return Ok((Vec::new(), None));
    };
    let media_type = given
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let media_type = media_type.unwrap_or_default().to_ascii_lowercase();
    // Never substitute secrets into a notification's body. It quotes a job's error, which could contain `${NAME}` to
    // leak a secret.
    let body = match lease.cause {
        Cause::Notification => body.clone(),
        _ if is_event(body) => body.clone(),
        _ => filler.body(body, &media_type).map_err(no_secret)?,
    };
    Ok(match body.parse::<String>() {
        Ok(text) => (text.into_bytes(), Some("text/plain; charset=utf-8")),
        Err(_) => (body.text().into(), Some("application/json")),
    })
}

/// Whether `body` is a notification's body. A replayed notification has the cause `replay`, so only its body identifies
/// it.
fn is_event(body: &punctual_wire::Json) -> bool {
    #[derive(serde::Deserialize)]
    struct Event {
        #[serde(rename = "event")]
        _event: String,
        #[serde(rename = "left_out")]
        _left_out: u64,
    }
    body.parse::<Event>().is_ok()
}

/// Returns the idempotency key, which is the same for every attempt. Executions from before the cluster supported
/// delivery ids (feature level 3) use their execution id.
fn delivery_id(lease: &Lease) -> &str {
    let unique = lease.labels.get(DELIVERY_ID_LABEL);
    unique.unwrap_or(&lease.execution_id)
}

/// The headers that identify the execution and the attempt.
fn context(lease: &Lease) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut set = |name, value: &str| add(&mut headers, name, value);
    set("idempotency-key", delivery_id(lease));
    set("punctual-execution-id", &lease.execution_id);
    set("punctual-attempt", &lease.attempt.to_string());
    set("punctual-fencing-token", &lease.fencing_token.to_string());
    if let Some(schedule) = &lease.schedule_id {
        set("punctual-schedule-id", schedule);
    }
    if let Some(nominal) = lease.nominal_at {
        set("punctual-nominal-at", &nominal.to_string());
    }
    if let Some(trace) = &lease.traceparent {
        set("traceparent", trace);
    }
    headers
}

fn add(headers: &mut HeaderMap, name: &'static str, value: &str) {
    // Ids, numbers and timestamps are always valid header values.
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}
