//! Handles idempotency keys, so that a repeated request takes effect once and gets the same response. It hashes each
//! key with its scope, rejects a retry while the first request is in progress, and looks up stored outcomes.
//!
//! Invariants:
//! 1. The state machine stores a change and its outcome in one log entry. The checks here only save work.
//! 2. A key is scoped to the method, the path (including the tenant) and the parameter `batch`. Requests are compared
//!    by the canonical JSON of their bodies.
//! 3. Each item of a batch request has its own key, either from `idempotency_keys` or derived from the request's key
//!    and the item's position.
//! 4. A write to the caller's own token may end its secret. That key is also scoped to the secret and to the client's
//!    random id, so that a stored outcome proves who sends the repeat.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::Api;
use crate::access::Credential;
use crate::actions::WriteContext;
use crate::request::Call;
use crate::routes::Route;
use crate::write_epochs::WriteEpoch;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_leader::CommittedOutcome;
use punctual_model::access::Token;
use punctual_model::command::Idempotency;
use punctual_model::command::outcome::{IdempotencyRecord, Outcome};
use punctual_validate::body::{canonical, canonical_of};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::limits;

/// The idempotency keys of the requests that this node is handling.
#[derive(Clone, Debug, Default)]
pub struct ActiveIdempotencyKeys(Arc<Mutex<BTreeSet<[u8; 16]>>>);

/// Marks a request's idempotency key as in progress until dropped.
#[derive(Debug)]
pub struct IdempotencyGuard {
    key: Option<Idempotency>,
    in_progress: ActiveIdempotencyKeys,
}

impl IdempotencyGuard {
    /// The key for a request that has a single command.
    #[must_use]
    pub const fn command(&self) -> Option<Idempotency> {
        self.key
    }

    /// The derived key for item `index` of a batch request.
    #[must_use]
    pub fn item(&self, index: usize) -> Option<Idempotency> {
        Some(item_key(self.key?, index))
    }
}

fn item_key(key: Idempotency, index: usize) -> Idempotency {
    let position = width::to_u64(index).to_be_bytes();
    Idempotency {
        hash: first_sixteen(&[&key.hash, &position]),
        fingerprint: key.fingerprint,
    }
}

fn request_key(call: &Call) -> Result<Option<Idempotency>, Error> {
    let Some(text) = call.request.header("idempotency-key")? else {
        return Ok(None);
    };
    check_key(text).map_err(|detail| Error::parameter("header:idempotency-key", detail))?;
    let mut hash = scope_hash(
        &call.request.method,
        &scope(call, &call.request.path)?,
        text,
    );
    let is_named = |own: &Arc<Token>| {
        let mut names = own.spec.parent.iter().chain([&own.id]);
        names.any(|it| it.as_str() == call.part("token"))
    };
    if call.path.contains_key("token")
        && call.rights.token.as_ref().is_none_or(is_named)
        && let Credential::Token(secret) = call.request.credential
        && let Some(epoch) = WriteEpoch::of(call)?
    {
        hash = first_sixteen(&[&hash, &secret, &epoch.stored_key()]);
    }
    let fingerprint = fingerprint(&canonical(&call.request.body));
    Ok(Some(Idempotency { hash, fingerprint }))
}

impl Drop for IdempotencyGuard {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.in_progress.0.lock().remove(&key.hash);
        }
    }
}

impl Api {
    /// Reads a request's `Idempotency-Key`, if any, and marks it as in progress until the result is dropped.
    ///
    /// # Errors
    /// `invalid_parameter` for an invalid key; `idempotency_in_progress`.
    pub fn reserve_key(&self, call: &Call) -> Result<IdempotencyGuard, Error> {
        let Some(key) = request_key(call)? else {
            return Ok(IdempotencyGuard {
                key: None,
                in_progress: self.keys_in_progress.clone(),
            });
        };
        if !self.keys_in_progress.0.lock().insert(key.hash) {
            return Err(Error::new(
                Code::IdempotencyInProgress,
                "a request with this Idempotency-Key is in progress; retry in a moment",
            ));
        }
        Ok(IdempotencyGuard {
            key: Some(key),
            in_progress: self.keys_in_progress.clone(),
        })
    }

    /// Whether a request with an invalid token repeats the write that ended this token. Its handler must then do nothing
    /// but return that write's outcome.
    pub(crate) fn repeats_end_of_token(&self, route: &Route, call: &Call) -> bool {
        let is_stored =
            |key| matches!(self.stored_outcome(Some(item_key(key, 0)), ""), Ok(Some(_)));
        matches!(route.id, "revokeToken" | "rotateToken")
            && matches!(WriteEpoch::of(call), Ok(Some(_)))
            && matches!(request_key(call), Ok(Some(key)) if is_stored(key))
    }

    /// Rejects a batch request whose key was used with a different batch, before any item is submitted.
    ///
    /// # Errors
    /// `idempotency_conflict`, and any storage fault.
    pub fn check_batch(
        &self,
        purpose: &WriteContext,
        tenant: &str,
        count: usize,
    ) -> Result<(), Error> {
        if purpose.key.is_none() {
            return Ok(());
        }
        // Check one index past the end, to also detect an earlier, longer batch with the same key.
        for index in 0..=count {
            self.stored_outcome(purpose.item(index).key, tenant)?;
        }
        Ok(())
    }

    /// The outcome stored under an idempotency key, if any. `tenant` is the tenant that the command names.
    ///
    /// # Errors
    /// `idempotency_conflict`, and any storage fault.
    pub fn stored_outcome(
        &self,
        key: Option<Idempotency>,
        tenant: &str,
    ) -> Result<Option<CommittedOutcome>, Error> {
        let Some(key) = key else { return Ok(None) };
        let reader = self.replica.read();
        // Like the state machine, use number 0 for a tenant that does not exist.
        let tenant = reader
            .tenant_numbers
            .get(tenant)
            .copied()
            .unwrap_or(TenantNo(0));
        let Some((record, until)) = reader.stored_outcome(tenant, &key.hash)? else {
            return Ok(None);
        };
        if record.fingerprint != key.fingerprint {
            return Err(conflict(&record, until.shown()));
        }
        Ok(Some(CommittedOutcome {
            index: record.index,
            outcome: Outcome::Replayed(Box::new(record.outcome)),
        }))
    }
}

/// The error for an idempotency key that is reused with a different body. It gives the first request's result and the
/// key's expiry time. It omits the tenant, method and path, which are the same in both requests, and the name of a
/// schedule created by `POST`, which is in the audit log.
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
        "the Idempotency-Key was already used with a different body, whose response was {answer}; the key is kept until \
         {until}; use a new key for a new request"
    );
    Error {
        blocker: execution,
        ..Error::new(Code::IdempotencyConflict, detail)
    }
}

fn check_key(text: &str) -> Result<(), String> {
    let bound = limits::KEY_BYTES;
    let fits = (bound.min..=bound.max).contains(&width::to_u64(text.len()));
    match fits && text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(()),
        false => Err(format!(
            "must be 1 to {} printable ASCII characters without spaces",
            bound.max
        )),
    }
}

/// Builds the idempotency key of each item in an `executions:batch` request. Each equals the key that the item would
/// have if submitted alone.
///
/// # Errors
/// `invalid_request` if the keys do not match the items, or the request also has an `Idempotency-Key` header.
pub fn keys_of_items(
    call: &Call,
    keys: &[Option<String>],
) -> Result<Vec<Option<Idempotency>>, Error> {
    /// The raw JSON of the items, so that each gets the same content hash as if it were submitted alone.
    #[derive(Deserialize)]
    struct RawBatchItems<'a> {
        #[serde(borrow)]
        items: Vec<&'a RawValue>,
    }
    let request = &call.request;
    let items = serde_json::from_slice::<RawBatchItems<'_>>(&request.body)
        .map_err(|error| Error::new(Code::MalformedJson, error.to_string()))?
        .items;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let place = root.key("idempotency_keys");
    if request.header("idempotency-key")?.is_some() {
        let detail = "cannot be combined with the Idempotency-Key header; send only one of them";
        issues.add(&place, "contradiction", detail);
    }
    if keys.len() != items.len() {
        let (keys, items) = (keys.len(), items.len());
        let detail = format!("has {keys} entries for {items} items; send one key or null for each");
        issues.add(&place, "invalid", detail);
    }
    let parent = request.path.rsplit_once('/').unwrap_or_default().0;
    let path = format!("{parent}/executions");
    let path = scope(call, &path)?;
    let mut scoped = Vec::with_capacity(items.len());
    for (i, (key, item)) in keys.iter().zip(items).enumerate() {
        if let Some(Err(detail)) = key.as_deref().map(check_key) {
            issues.add(&place.index(i), "invalid", detail);
        }
        scoped.push(key.as_deref().map(|key| Idempotency {
            hash: scope_hash(&request.method, &path, key),
            fingerprint: fingerprint(&canonical_of(item)),
        }));
    }
    issues.finish()?;
    Ok(scoped)
}

/// The request path within which an idempotency key must be unique. It includes the batch id, so that a key used for
/// one batch can still add a job to another.
fn scope<'a>(call: &Call, path: &'a str) -> Result<Cow<'a, str>, Error> {
    Ok(match call.param("batch")? {
        Some(batch) => format!("{path}?batch={batch}").into(),
        None => path.into(),
    })
}

fn scope_hash(method: &str, path: &str, key: &str) -> [u8; 16] {
    let scope = [
        b"punctual idempotency 1\n" as &[u8],
        method.as_bytes(),
        b"\n",
        path.as_bytes(),
        b"\n",
        key.as_bytes(),
    ];
    first_sixteen(&scope)
}

pub(crate) fn first_sixteen(parts: &[&[u8]]) -> [u8; 16] {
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

/// The first eight bytes of the SHA-256 hash, used to check that a retry has the same content.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let hash = Sha256::digest(bytes);
    let mut first = [0; 8];
    for (to, from) in first.iter_mut().zip(hash) {
        *to = from;
    }
    u64::from_be_bytes(first)
}
