//! Serialises the most frequent responses, such as executions and leases, into buffers that are preallocated to their
//! usual size.

use serde::Serialize;

use punctual_api::reply::{JSON, Reply};
use punctual_validate::problem::{self, serialisation_error};

/// The usual size of an execution without its payload.
pub(crate) const EXECUTION_BYTES: usize = 1_280;
/// The usual size of a lease without its payload.
pub(crate) const LEASE_BYTES: usize = 640;
/// The usual JSON size of one result in the response to a worker's report or to a batch request.
pub(crate) const RESULT_BYTES: usize = 256;

/// Builds a JSON response like [`Reply::json`], in a buffer that is preallocated to `capacity` bytes.
pub(crate) fn reply(
    status: u16,
    value: &impl Serialize,
    capacity: usize,
) -> Result<Reply, problem::Error> {
    let body = to_vec(value, capacity).map_err(|error| serialisation_error(&error))?;
    Ok(Reply::raw(status, JSON, body))
}

pub(crate) fn to_vec(value: &impl Serialize, capacity: usize) -> serde_json::Result<Vec<u8>> {
    let mut body = Vec::with_capacity(capacity);
    serde_json::to_writer(&mut body, value)?;
    Ok(body)
}
