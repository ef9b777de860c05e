//! Reads the response to an HTTP job, and turns it into the job's outcome.
//!
//! Invariant: at most [`STORED_BYTES_MAX`] bytes of the body are stored, and reading stops after [`READ_BYTES_MAX`]
//! bytes.

use std::time::Duration;

use reqwest::StatusCode;
use serde_json::json;

use super::placeholders::SecretExpander;
use crate::transport::{Response, response_head};
use crate::worker::{Outcome, millis};
use punctual_wire::{HttpCall, Json, WorkerError};

/// Maximum number of body bytes stored with the attempt.
const STORED_BYTES_MAX: usize = 1024;
/// Maximum number of body bytes to read. Reading a body to its end lets the connection be reused.
const READ_BYTES_MAX: usize = 64 << 10;

/// The response to an HTTP job: its status, its headers and the start of its body.
#[derive(Debug)]
pub(super) struct TargetResponse {
    status: StatusCode,
    kept: Response,
    /// The body was read to its end.
    is_complete: bool,
}

impl TargetResponse {
    /// Reads the body until it ends or fails, or until `give_up` resolves. The status decides the outcome in every
    /// case, because the target has already acted on the request.
    pub(super) async fn read(
        mut answer: reqwest::Response,
        give_up: impl Future<Output = ()>,
    ) -> Self {
        let mut kept = response_head(&answer);
        // Do not keep large headers in memory while the body arrives.
        answer.headers_mut().clear();
        kept.headers
            .retain(|(name, _)| matches!(name.as_str(), "location" | "retry-after" | "date"));
        let status = answer.status();
        let reading = async {
            while kept.body.len() <= READ_BYTES_MAX {
                match answer.chunk().await {
                    Ok(Some(piece)) => kept.body.extend(piece),
                    Ok(None) => return true,
                    Err(_) => break,
                }
            }
            false
        };
        let is_complete = tokio::select! {
            biased;
            is_complete = reading => is_complete,
            () = give_up => false,
        };
        Self {
            status,
            kept,
            is_complete,
        }
    }

    pub(super) fn outcome(
        &self,
        call: &HttpCall,
        filler: &SecretExpander<'_>,
        took: Duration,
    ) -> Outcome {
        let number = self.status.as_u16();
        let sent = &filler.redactor;
        let body = sent.hide_start(&self.kept.body, STORED_BYTES_MAX, !self.is_complete);
        let mut details = json!({
            "status": number,
            "took_ms": millis(took),
            "output": body.get(..body.floor_char_boundary(STORED_BYTES_MAX)),
            "output_truncated": !self.is_complete || body.len().max(self.kept.body.len()) > STORED_BYTES_MAX,
        });
        let warnings = Vec::from_iter(filler.warnings().map(|text| format!("http.{text}")));
        if let Some(details) = details.as_object_mut().filter(|_| !warnings.is_empty()) {
            details.insert("warning".into(), warnings.join(". ").into());
        }
        let is_expected = match &call.expect {
            Some(expected) if !expected.is_empty() => expected.contains(&number),
            _ => self.status.is_success(),
        };
        if is_expected {
            return Outcome::success_with(&details);
        }
        let is_final = (300..500).contains(&number) && !matches!(number, 408 | 425 | 429);
        let retryable = !is_final || call.retry_on.iter().flatten().any(|n| *n == number);
        let message = match self.kept.header("location") {
            Some(to) if self.status.is_redirection() => {
                format!(
                    "{}: the URL redirects to {}, and redirects are not followed; use that URL in the job",
                    self.status,
                    sent.hide_start(to.as_bytes(), STORED_BYTES_MAX, false)
                )
            }
            _ => self.status.to_string(),
        };
        Outcome::Failure {
            error: WorkerError {
                kind: Some("Http".into()),
                message: Some(message),
                details: Json::from_value(&details).unwrap_or_default(),
            },
            retryable,
            retry_in: self.kept.retry_after().filter(|_| retryable),
        }
    }
}
