//! Separates a stored result from the types that a client library has reported with it.
//!
//! The libraries report both in one envelope, which servers of every version can store. Readers that know nothing of the
//! types, such as earlier libraries, still get the plain result.

use punctual_wire::Json;
use serde::Deserialize;

#[derive(Deserialize)]
struct Envelope {
    #[serde(rename = "$punctual.types")]
    types: Json,
    value: Json,
    /// Makes an earlier library fail if an earlier server shows it the envelope.
    result_left_out: bool,
}

/// The fields `result` and `result_types`.
#[must_use]
pub fn result_out(stored: &[u8]) -> (Json, Option<Json>) {
    if stored.starts_with(br#"{"$punctual.types":"#)
        && let Ok(envelope) = serde_json::from_slice::<Envelope>(stored)
        && envelope.result_left_out
    {
        return (envelope.value, Some(envelope.types));
    }
    (Json::from_stored(stored), None)
}
