//! Separates a job's stored result from the type information that a client library reported with it.
//!
//! The libraries wrap both in one JSON object, which servers of every version can store. The server unwraps it, so
//! readers that know nothing of the types, such as older libraries, still get the plain result.

use punctual_wire::Json;
use serde::Deserialize;

#[derive(Deserialize)]
struct ResultEnvelope {
    #[serde(rename = "$punctual.types")]
    types: Json,
    value: Json,
    /// If an older server returns this wrapper as is, this flag makes an older client library fail instead of treating
    /// the wrapper as the result.
    result_left_out: bool,
}

/// Splits a stored result into the response fields `result` and `result_types`.
#[must_use]
pub fn result_out(stored: &[u8]) -> (Json, Option<Json>) {
    if stored.starts_with(br#"{"$punctual.types":"#)
        && let Ok(envelope) = serde_json::from_slice::<ResultEnvelope>(stored)
        && envelope.result_left_out
    {
        return (envelope.value, Some(envelope.types));
    }
    (Json::from_stored(stored), None)
}
