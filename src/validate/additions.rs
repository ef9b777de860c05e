//! Reads a request body that has the fields of a released type and the fields that were added to it.
//!
//! Callers: policies and tokens. Invariant: it is as strict as [`body::read`], so a field that neither type has is an error.

use serde::de::DeserializeOwned;

use crate::body;
use crate::problem::{Code, Error};
use punctual_wire::FieldError;

fn mistakes<T: DeserializeOwned>(bytes: &[u8]) -> Result<Vec<FieldError>, Error> {
    match body::read::<T>(bytes) {
        Ok(_) => Ok(Vec::new()),
        Err(error) if error.errors.is_empty() => Err(error),
        Err(error) => Ok(error.errors),
    }
}

/// `added` has the JSON pointers of the fields of `Added`.
pub fn read<Released: DeserializeOwned, Added: DeserializeOwned>(
    bytes: &[u8],
    added: &[&str],
) -> Result<(Released, Added), Error> {
    let is_added = |error: &FieldError| {
        let mut rests = added
            .iter()
            .filter_map(|field| error.pointer.strip_prefix(field));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mut errors = mistakes::<Released>(bytes)?;
    errors.retain(|error| !is_added(error));
    errors.extend(mistakes::<Added>(bytes)?.into_iter().filter(is_added));
    if !errors.is_empty() {
        return Err(Error::fields(errors));
    }
    let unreadable = |why: serde_json::Error| Error::new(Code::InvalidRequest, why.to_string());
    Ok((
        serde_json::from_slice(bytes).map_err(unreadable)?,
        serde_json::from_slice(bytes).map_err(unreadable)?,
    ))
}
