//! Defines the kind and label that distinguish HTTP jobs from other executions.
//!
//! Invariant: the kind alone does not make an HTTP job, because applications may use the same kind for their own work.

use std::collections::BTreeMap;

use crate::time::Millis;

/// The job kind (handler name) of jobs that send an HTTP request.
pub const KIND: &str = "http-call";
/// The label that HTTP jobs require and HTTP workers advertise.
pub const LABEL: (&str, &str) = ("runs", "http-calls");
/// The label that a job with `http.secrets` also requires. It keeps the job from 0.2.0 workers, which ignore that field.
pub const SECRET_LIST_LABEL: (&str, &str) = ("http-secrets", "listed");
/// The longest `Retry-After` that is honoured, unless the job's `max_backoff` is longer.
pub const RETRY_AFTER_MAX: Millis = Millis::days(1);

/// Whether an execution's requirements, or a worker's labels, contain [`LABEL`].
#[must_use]
pub fn has_label(labels: &BTreeMap<String, String>) -> bool {
    labels.get(LABEL.0).is_some_and(|value| value == LABEL.1)
}
