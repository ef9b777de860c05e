//! Parses the requests of a worker under test, and builds the test server's responses.

use std::time::Duration;

use serde_json::{Value, json};

use super::cases::TestJob;
use super::server::{FakeResponse, Request};

pub(super) fn request_id(request: &Request) -> Option<&str> {
    request.body.get("request_id").and_then(Value::as_str)
}

pub(super) fn items<'r>(request: &'r Request, field: &str) -> Vec<&'r Value> {
    let list = request.body.get(field).and_then(Value::as_array);
    list.into_iter().flatten().collect()
}

/// Returns each outcome report in a request with its action, for any endpoint that accepts reports.
pub(super) fn reports(request: &Request) -> Vec<(String, &Value)> {
    let (field, action) = match request.path.rsplit_once("leases:") {
        Some((_, "claim")) => ("reports", None),
        Some((_, "report")) => ("leases", None),
        Some((_, action @ ("complete" | "fail" | "release"))) => ("leases", Some(action)),
        _ => return Vec::new(),
    };
    let said = |item: &Value| {
        item.get("action")
            .and_then(Value::as_str)
            .map(str::to_owned)
    };
    let found = items(request, field).into_iter();
    found
        .map(|item| {
            (
                action
                    .map(str::to_owned)
                    .or_else(|| said(item))
                    .unwrap_or_default(),
                item,
            )
        })
        .collect()
}

/// Returns the number of the test job that an item refers to, if its execution id, attempt and fencing token all match.
pub(super) fn number_of(item: &Value) -> Option<usize> {
    let id = item.get("execution_id")?.as_str()?;
    let number: usize = id.strip_prefix("job-")?.parse().ok()?;
    let is_exact = item.get("attempt")? == 1 && *item.get("fencing_token")? == token(number);
    is_exact.then_some(number)
}

pub(super) const fn token(number: usize) -> usize {
    1_000 + number
}

/// The progress value that the job's handler must set.
pub(super) fn progress(job: &TestJob) -> Option<Value> {
    (job.progress_bytes > 0).then(|| "p".repeat(job.progress_bytes).into())
}

/// Builds a test job's payload. Unused optional fields are omitted, so that handlers written for an earlier release can
/// parse it.
pub(super) fn payload(job: &TestJob) -> Value {
    let fields = [
        ("work_ms", Some(job.work_ms.into())),
        ("fail", Some(job.fail.into())),
        ("progress", progress(job)),
        ("block", job.block.then_some(Value::Bool(true))),
        ("give_back", job.give_back.then_some(Value::Bool(true))),
    ];
    let given = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    given.collect()
}

pub(super) fn result(item: &Value, more: Value) -> Value {
    let mut result = item.clone();
    if let (Value::Object(into), Value::Object(more)) = (&mut result, more) {
        into.extend(more);
    }
    result
}

pub(super) fn done(after: Duration, body: Value) -> FakeResponse {
    FakeResponse::Json {
        after,
        status: 200,
        body,
    }
}

pub(super) fn problem(status: u16, code: &str) -> FakeResponse {
    let body = json!({
        "type": "about:blank", "status": status, "code": code, "title": code, "detail": "simulated error from the conformance test",
        "retryable": !matches!(status, 401 | 404 | 422),
    });
    FakeResponse::Json {
        after: Duration::ZERO,
        status,
        body,
    }
}
