//! Reads the response to an HTTP job, and turns it into the job's outcome.
//!
//! Invariant: the body is read to its end, because many servers abort their work when the client leaves. At most
//! [`KEPT_BYTES_MAX`] bytes of it are in memory, and [`STORED_BYTES_MAX`] are stored.

use std::time::Duration;

use reqwest::StatusCode;
use serde_json::json;

use super::placeholders::SecretExpander;
use crate::transport::{Response, response_head, root_cause};
use crate::worker::{Outcome, millis};
use punctual_wire::{HttpCall, Json, WorkerError};

/// Maximum number of body bytes stored with the attempt.
const STORED_BYTES_MAX: usize = 1024;
/// Maximum number of body bytes kept in memory. Redaction needs more than are stored.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// The response to an HTTP job: its status, its headers and the start of its body.
#[derive(Debug)]
pub(super) struct TargetResponse {
    status: StatusCode,
    kept: Response,
    /// Why the body was not read to its end.
    interruption: Option<String>,
}

impl TargetResponse {
    /// Reads the body until it ends or fails, or until `give_up` resolves with a reason.
    pub(super) async fn read(
        mut answer: reqwest::Response,
        give_up: impl Future<Output = String>,
    ) -> Self {
        let mut kept = response_head(&answer);
        // Do not keep large headers in memory while the body arrives.
        answer.headers_mut().clear();
        kept.headers
            .retain(|(name, _)| matches!(name.as_str(), "location" | "retry-after" | "date"));
        let status = answer.status();
        let reading = async {
            while let Some(piece) = answer.chunk().await? {
                let space_left = KEPT_BYTES_MAX - kept.body.len();
                kept.body.extend(piece.iter().take(space_left));
            }
            Ok::<(), reqwest::Error>(())
        };
        let interruption = tokio::select! {
            biased;
            read = reading => read.err().map(|why| format!("it broke off ({})", root_cause(&why.without_url()))),
            why = give_up => Some(why),
        };
        Self {
            status,
            kept,
            interruption,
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
        let is_cut = self.interruption.is_some() || self.kept.body.len() == KEPT_BYTES_MAX;
        let body = sent.hide_start(&self.kept.body, STORED_BYTES_MAX, is_cut);
        let mut details = json!({
            "status": number,
            "took_ms": millis(took),
            "output": body.get(..body.floor_char_boundary(STORED_BYTES_MAX)),
            "output_truncated": is_cut || body.len().max(self.kept.body.len()) > STORED_BYTES_MAX,
        });
        let incomplete = self
            .interruption
            .as_ref()
            .map(|why| format!("the response is incomplete, so the work may be unfinished: {why}"));
        let mut warnings = Vec::from_iter(incomplete.clone());
        warnings.extend(filler.warnings().map(|text| format!("http.{text}")));
        if let Some(details) = details.as_object_mut().filter(|_| !warnings.is_empty()) {
            details.insert("warning".into(), warnings.join(". ").into());
        }
        let is_expected = match &call.expect {
            Some(expected) if !expected.is_empty() => expected.contains(&number),
            _ => self.status.is_success(),
        };
        let error = |kind: &str, message| WorkerError {
            kind: Some(kind.into()),
            message: Some(message),
            details: Json::from_value(&details).unwrap_or_default(),
        };
        if is_expected {
            return match incomplete.filter(|_| call.requires_complete_response() == Some(true)) {
                Some(message) => Outcome::Failure {
                    error: error("IncompleteResponse", message),
                    retryable: true,
                    retry_in: None,
                },
                None => Outcome::success_with(&details),
            };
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
            error: error("Http", message),
            retryable,
            retry_in: self.kept.retry_after().filter(|_| retryable),
        }
    }
}
