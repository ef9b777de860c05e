//! What an answer says about the call.
//!
//! Callers: `worker::http`. Invariant: no more than [`KEPT`] bytes of an answer are kept, and no more than [`READ`] read.

use std::time::Duration;

use reqwest::StatusCode;
use serde_json::json;

use super::secrets::Sent;
use crate::transport::{Response, begun};
use crate::worker::{Outcome, millis};
use punctual_wire::{HttpCall, Json, WorkerError};

/// Bytes of an answer that are kept.
const KEPT: usize = 1024;
/// Bytes that are read, so that the connection can be used again.
const READ: usize = 64 << 10;

/// Status, headers, and the beginning of the body.
#[derive(Debug)]
pub(super) struct Answer {
    status: StatusCode,
    kept: Response,
}

impl Answer {
    pub(super) async fn read(mut answer: reqwest::Response) -> Result<Self, reqwest::Error> {
        let mut found = Self {
            status: answer.status(),
            kept: begun(&answer),
        };
        while let Some(piece) = answer.chunk().await? {
            found.kept.body.extend(piece);
            if found.kept.body.len() > READ {
                break;
            }
        }
        Ok(found)
    }

    pub(super) fn outcome(&self, call: &HttpCall, sent: &Sent, took: Duration) -> Outcome {
        let number = self.status.as_u16();
        // Cut afterwards: half a secret would not be found.
        let body = sent.hide(&String::from_utf8_lossy(&self.kept.body));
        let details = json!({
            "status": number,
            "took_ms": millis(took),
            "output": body.get(..body.floor_char_boundary(KEPT)),
            "output_truncated": body.len() > KEPT,
        });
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
                    "{}: it redirects to {}; call that instead",
                    self.status,
                    sent.hide(to)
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
