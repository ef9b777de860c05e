//! Applies a JSON merge patch to a schedule.

use bytes::Bytes;

use super::command_edits::{complete_patch, needs_payload_right};
use punctual_validate::body;
use punctual_validate::problem::{Code, Error};
use punctual_wire::http_call::KIND;
use punctual_wire::{self as wire, v1};

/// The fields of a schedule that are objects with fixed keys, unlike maps such as `labels`.
const OBJECTS: &[&str] = &[
    "rule",
    "http",
    "command",
    "notify",
    "misfire",
    "overlap",
    "on_completed",
    "retry",
    "timeouts",
];

/// A JSON merge patch (RFC 7396) for a schedule as `GET` returns it.
#[derive(Clone, Debug)]
pub struct SchedulePatch {
    /// The request body.
    pub text: Bytes,
    /// Whether a payload in the patch replaces the old payload instead of being merged with it.
    pub replaces_payload: bool,
}

impl SchedulePatch {
    /// The patch's `revision` field, if any.
    #[must_use]
    pub fn revision(&self) -> Option<String> {
        // A revision that is not a string is rejected later, when the merged schedule is parsed.
        body::member(&self.text, "revision").and_then(|text| serde_json::from_str(&text).ok())
    }

    /// Returns `schedule` with the patch applied.
    ///
    /// # Errors
    /// `malformed_json`, or `invalid_request` with JSON pointers into the merged document, which includes the patch's
    /// fields.
    pub fn apply_to(&self, schedule: &v1::Schedule) -> Result<v1::Schedule, Error> {
        let base = serde_json::to_vec(schedule).map_err(|e| {
            let detail =
                format!("internal error: the stored schedule cannot be converted to JSON: {e}");
            Error::new(Code::Internal, detail)
        })?;
        let merged = body::merge_patch(&base, &self.text)?;
        body::read::<v1::Schedule>(&body::removals(&self.text, OBJECTS))?;
        let mut body: v1::Schedule = body::read(&merged)?;
        // Accept a patch that was copied from a `view=basic` response. That view omits payloads, but a patch leaves
        // omitted fields unchanged.
        body.view = None;
        let payload = body::member(&self.text, "payload").filter(|_| self.replaces_payload);
        if let Some(text) = payload {
            body.payload = Some(wire::Json::from_stored(text.as_bytes()));
        }
        complete_patch(schedule, &mut body, &self.text, self.replaces_payload)?;
        match body::member(&self.text, "payload_types") {
            Some(text) => body.payload_types = Some(wire::Json::from_stored(text.as_bytes())),
            // Type notes describe one payload, and would make a worker misread another.
            None if body.payload_types.is_some() && !has_same_payload(schedule, &body) => {
                body.payload_types = None
            }
            None => {}
        }
        Ok(body)
    }

    /// Like [`SchedulePatch::apply_to`], for a token that may not read payloads. Rejects a patch that would send hidden
    /// data to a URL that the caller chose.
    ///
    /// # Errors
    /// `forbidden`, and the errors of [`SchedulePatch::apply_to`].
    pub fn apply_to_hidden(&self, schedule: &v1::Schedule) -> Result<v1::Schedule, Error> {
        if body::member(&self.text, "command").is_some() {
            return Err(needs_payload_right());
        }
        let merged = self.apply_to(schedule).map_err(without_payload_text)?;
        // Also patch a copy without the hidden fields. Any difference from `merged` comes from hidden data.
        let mut visible = schedule.clone();
        (visible.payload, visible.http, visible.notify) = (None, None, None);
        (visible.command, visible.payload_types) = (None, None);
        let own = self.apply_to(&visible)?;
        let has_url = |call: Option<&wire::HttpCall>| call.is_some_and(|call| call.url.is_some());
        let is_http = |schedule: &v1::Schedule| schedule.kind.as_deref() == Some(KIND);
        let becomes_http = schedule.http.is_none()
            && is_http(&merged)
            && (!is_http(schedule)
                || merged.requires != schedule.requires
                || merged
                    .payload
                    .as_ref()
                    .is_some_and(punctual_validate::convert::http_call::is_request));
        let keeps_job = sent(merged.http.as_ref()) != sent(own.http.as_ref())
            || payload(&merged) != payload(&own)
            || merged.command.is_some()
            || has_url(merged.http.as_ref()) && !has_url(own.http.as_ref());
        let keeps_notify = sent(notify_call(&merged)) != sent(notify_call(&own))
            || has_url(notify_call(&merged)) && !has_url(notify_call(&own));
        // A Host header selects another site on the same server.
        let redirects = |call: Option<&wire::HttpCall>| {
            has_url(call) || call.is_some_and(|call| call.host_headers().next().is_some())
        };
        let fix = if keeps_job && (redirects(own.http.as_ref()) || becomes_http) {
            "send the stored payload, headers or body to another URL"
        } else if redirects(notify_call(&own)) && (keeps_notify || keeps_job) {
            // A notification quotes the job's error, which often quotes its payload.
            "send the stored notification headers, or the errors of a hidden job, to another URL"
        } else {
            return Ok(merged);
        };
        let detail = format!(
            "this token cannot read payloads, so it cannot {fix}; replace the whole schedule with PUT, or use a token \
             created with --payloads"
        );
        Err(Error::new(Code::Forbidden, detail))
    }
}

fn payload(schedule: &v1::Schedule) -> Option<&str> {
    let payload = schedule.payload.as_ref().filter(|json| !json.is_null());
    payload.map(wire::Json::text)
}

fn has_same_payload(old: &v1::Schedule, new: &v1::Schedule) -> bool {
    let [before, after] =
        [old, new].map(|it| payload(it).map(|text| body::canonical(text.as_bytes())));
    before == after && new.http.is_none() && new.command.is_none()
}

fn notify_call(schedule: &v1::Schedule) -> Option<&wire::HttpCall> {
    schedule.notify.as_ref()?.http.as_ref()
}

/// Copies only the headers, body and signing settings of an HTTP request. These are the parts that would leak if its
/// URL were changed.
fn sent(call: Option<&wire::HttpCall>) -> wire::HttpCall {
    let call = call.cloned().unwrap_or_default();
    let headers = call.request_headers();
    let headers = headers.map(|(name, value)| (name.clone(), value.clone()));
    wire::HttpCall {
        headers: Some(headers.collect()),
        body: call.body,
        sign: call.sign,
        ..wire::HttpCall::default()
    }
}

/// Removes any field names and values of the payload from a validation error, for callers that may not read payloads.
#[must_use]
pub fn without_payload_text(error: Error) -> Error {
    let is_inside = |field: &wire::FieldError| field.pointer.starts_with("/payload");
    if !error
        .errors
        .iter()
        .any(|field| is_inside(field) && field.code != "too_large")
    {
        return error;
    }
    let mut fields = error.errors;
    fields.retain(|field| !is_inside(field));
    fields.push(wire::FieldError {
        pointer: "/payload".into(),
        code: "invalid".into(),
        detail: "is not valid after this change; the details are hidden because this token cannot read payloads".into(),
    });
    Error::fields(fields)
}
