//! Lets a schedule keep values that an earlier release accepted but that are now invalid.
//!
//! Invariant: such a value is accepted only if it equals the stored one. So the schedule's other fields can still be
//! changed, but no request can introduce the value.

use super::json::is_readable;
use super::schedule::ValidatedSchedule;
use punctual_model::schedule::JobTemplate;
use punctual_wire::{self as wire, v1};

/// Legacy values that are removed from a request during validation, and restored afterwards.
#[derive(Default)]
pub struct LegacyValues {
    payload: Option<Vec<u8>>,
    concurrency_key: Option<String>,
}

impl LegacyValues {
    pub fn take(body: &mut v1::Schedule, stored: Option<&JobTemplate>) -> Self {
        let Some(stored) = stored else {
            return Self::default();
        };
        let is_outdated = |payload: &mut wire::Json| {
            payload.text().as_bytes() == stored.payload && !is_readable(payload)
        };
        let payload = body
            .payload
            .take_if(|it| body.http.is_none() && is_outdated(it));
        let key = body.concurrency_key.as_mut().filter(|key| {
            matches!(key.as_str(), "." | "..")
                && stored.concurrency_key.as_deref() == Some(key.as_str())
        });
        Self {
            payload: payload.map(|_| stored.payload.clone()),
            // Substitute a valid key, because `key_slots` requires one.
            concurrency_key: key.map(|key| std::mem::replace(key, "key".into())),
        }
    }

    pub fn put_back(self, mut definition: ValidatedSchedule) -> ValidatedSchedule {
        let template = &mut definition.spec.template;
        if let Some(payload) = self.payload {
            template.payload = payload;
        }
        if self.concurrency_key.is_some() {
            template.concurrency_key = self.concurrency_key;
        }
        definition
    }
}
