//! Idempotency keys: the same request twice has one effect and one answer.
//!
//! Purpose: scope and hash a key, refuse a repeat while the first is under way, and find the stored answer before
//! anything is planned. Callers: `api::actions`.
//! Invariants:
//! 1. Effect and answer are stored in one log entry (apply does that); what is here only saves work.
//! 2. Scope: tenant (in the path), method and path. Content: the canonical JSON of the body.
//! 3. An item of a batch has a key of its own, made from the batch's key and its position.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::Api;
use crate::actions::Purpose;
use crate::body::canonical;
use crate::call::Call;
use crate::problem::{Code, Error};
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_leader::Answer;
use punctual_model::command::Idempotency;
use punctual_model::command::outcome::{IdempotencyRecord, Outcome};
use punctual_wire::limits;

/// Keys of requests that this node is carrying out.
#[derive(Clone, Debug, Default)]
pub struct UnderWay(Arc<Mutex<BTreeSet<[u8; 16]>>>);

/// A request's key while it is carried out.
#[derive(Debug)]
pub struct Keyed {
    key: Option<Idempotency>,
    under_way: UnderWay,
}

impl Keyed {
    /// For the one command of the request.
    #[must_use]
    pub const fn command(&self) -> Option<Idempotency> {
        self.key
    }

    /// For item `index` of a batch.
    #[must_use]
    pub fn item(&self, index: usize) -> Option<Idempotency> {
        let key = self.key?;
        let position = width::to_u64(index).to_be_bytes();
        Some(Idempotency {
            hash: first_sixteen(&[&key.hash, &position]),
            fingerprint: key.fingerprint,
        })
    }
}

impl Drop for Keyed {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.under_way.0.lock().remove(&key.hash);
        }
    }
}

impl Api {
    /// Reads the `Idempotency-Key` of a call, if it has one, and marks it as under way until the result is dropped.
    ///
    /// # Errors
    /// `invalid_parameter` for an invalid key; `idempotency_in_progress`.
    pub fn keyed(&self, call: &Call) -> Result<Keyed, Error> {
        let Some(text) = call.request.header("idempotency-key")? else {
            return Ok(Keyed {
                key: None,
                under_way: self.under_way.clone(),
            });
        };
        let bound = limits::KEY_BYTES;
        let length = width::to_u64(text.len());
        if !(bound.min..=bound.max).contains(&length) || !text.bytes().all(|b| b.is_ascii_graphic())
        {
            return Err(Error::parameter(
                "header:idempotency-key",
                format!(
                    "must be 1 to {} printable ASCII characters without blanks",
                    bound.max
                ),
            ));
        }
        let key = Idempotency {
            hash: scope_hash(call, text),
            fingerprint: fingerprint(&canonical(&call.request.body)),
        };
        if !self.under_way.0.lock().insert(key.hash) {
            return Err(Error::new(
                Code::IdempotencyInProgress,
                "a request with this Idempotency-Key is under way; ask again in a moment",
            ));
        }
        Ok(Keyed {
            key: Some(key),
            under_way: self.under_way.clone(),
        })
    }

    /// Refuses a batch whose key was used with another batch, before anything of it is carried out.
    ///
    /// # Errors
    /// `idempotency_conflict`, and any fault of reading.
    pub fn check_batch(&self, purpose: &Purpose, tenant: &str, count: usize) -> Result<(), Error> {
        if purpose.key.is_none() {
            return Ok(());
        }
        // One more than it has: a shorter batch under the same key is another batch too.
        for index in 0..=count {
            self.recall(purpose.item(index).key, tenant)?;
        }
        Ok(())
    }

    /// The stored answer under a key, if there is one. `tenant`: the one that the command names.
    ///
    /// # Errors
    /// `idempotency_conflict`, and any fault of reading.
    pub fn recall(&self, key: Option<Idempotency>, tenant: &str) -> Result<Option<Answer>, Error> {
        let Some(key) = key else { return Ok(None) };
        let reader = self.replica.read();
        // What apply does with a tenant that does not exist.
        let tenant = reader
            .tenant_numbers
            .get(tenant)
            .copied()
            .unwrap_or(TenantNo(0));
        let Some((record, until)) = reader.answer(tenant, &key.hash)? else {
            return Ok(None);
        };
        if record.fingerprint != key.fingerprint {
            return Err(conflict(&record, until.shown()));
        }
        Ok(Some(Answer {
            index: record.index,
            outcome: Outcome::Replayed(Box::new(record.outcome)),
        }))
    }
}

/// The refusal of a key that was used with another body: what that one was answered with, and until when the key holds.
/// Tenant, method and path are those of this request; the audit log knows the name of a schedule made by a `POST`.
fn conflict(record: &IdempotencyRecord, until: Timestamp) -> Error {
    let index = record.index;
    let (answer, execution) = match &record.outcome {
        Outcome::Submitted { execution, .. } => (
            format!("execution {execution}"),
            Some(execution.to_string()),
        ),
        Outcome::Written { revision, .. } | Outcome::Schedule { revision, .. } => (
            format!("revision \"{revision}\" (log index {index} in GET /v1/audit)"),
            None,
        ),
        _ => (format!("log index {index}"), None),
    };
    let detail = format!(
        "the Idempotency-Key was used with another body, which was answered with {answer}, and holds until {until}; \
         use a new key for a new request"
    );
    Error {
        blocker: execution,
        ..Error::new(Code::IdempotencyConflict, detail)
    }
}

fn scope_hash(call: &Call, key: &str) -> [u8; 16] {
    let request = &call.request;
    let scope = [
        b"punctual idempotency 1\n" as &[u8],
        request.method.as_bytes(),
        b"\n",
        request.path.as_bytes(),
        b"\n",
        key.as_bytes(),
    ];
    first_sixteen(&scope)
}

fn first_sixteen(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    let mut out = [0; 16];
    for (to, from) in out.iter_mut().zip(hash.finalize()) {
        *to = from;
    }
    out
}

/// First eight bytes of SHA-256: what a repeat is compared by.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let hash = Sha256::digest(bytes);
    let mut first = [0; 8];
    for (to, from) in first.iter_mut().zip(hash) {
        *to = from;
    }
    u64::from_be_bytes(first)
}
