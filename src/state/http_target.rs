//! Names the server that an HTTP job calls, so that failures are grouped by it.
//!
//! Invariant: the name is stored, so the same URL must give the same name in every release.

use std::borrow::Cow;

use serde::Deserialize;

use punctual_base::address::host_and_port_in;
use punctual_model::schedule::JobTemplate;

const TARGET_BYTES_MAX: usize = 120;

#[derive(Deserialize)]
struct Payload<'a> {
    #[serde(borrow)]
    http: Request<'a>,
}

#[derive(Deserialize)]
struct Request<'a> {
    #[serde(borrow)]
    url: Cow<'a, str>,
}

/// Returns the host and any port of an HTTP job's URL, without credentials. `None` for other jobs.
#[must_use]
pub fn http_target(job: &JobTemplate, payload: &[u8]) -> Option<String> {
    job.is_http_job().then(|| of_payload(payload))?
}

fn of_payload(payload: &[u8]) -> Option<String> {
    let url = serde_json::from_slice::<Payload<'_>>(payload)
        .ok()?
        .http
        .url;
    let mut target = host_and_port_in(&url)?.to_ascii_lowercase();
    target.truncate(target.floor_char_boundary(TARGET_BYTES_MAX));
    Some(target)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_target_has_no_credentials_or_path() {
        for (url, target) in [
            ("https://Example.com/a@b", "example.com"),
            ("http://ann:p@ss@[::1]:81?key=x", "[::1]:81"),
        ] {
            let payload = serde_json::json!({"http": {"url": url}}).to_string();
            assert_eq!(super::of_payload(payload.as_bytes()).unwrap(), target);
        }
    }
}
