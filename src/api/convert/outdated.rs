//! Values that an earlier version stored in a schedule, and that a request may no longer introduce.
//!
//! Callers: `actions::schedules`. Invariant: such a value passes only where it is the stored one, so the schedule's other
//! fields can still be changed.

use super::json::is_readable;
use super::schedule::Definition;
use punctual_model::schedule::JobTemplate;
use punctual_wire as wire;

/// What was kept out of a body while it is checked.
#[derive(Default)]
pub(crate) struct Outdated {
    payload: Option<Vec<u8>>,
    concurrency_key: Option<String>,
}

impl Outdated {
    pub(crate) fn take(body: &mut wire::Schedule, stored: Option<&JobTemplate>) -> Self {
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
            // A valid key stands in, because `key_slots` requires one.
            concurrency_key: key.map(|key| std::mem::replace(key, "key".into())),
        }
    }

    pub(crate) fn put_back(self, mut definition: Definition) -> Definition {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::manifest::Checker;
    use punctual_base::time::Timestamp;
    use punctual_calendar::ZoneData;
    use punctual_model::control::{ResourceKind, ResourceName};

    #[test]
    fn a_stored_value_passes_and_a_new_one_does_not() {
        let checker = Checker::new(ZoneData::bundled(), Timestamp::EPOCH).unwrap();
        let name = ResourceName::new(ResourceKind::Schedule, "default/old");
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        let plain = checker.definition(&name, r#"{"rule":{"cron":"@daily"}}"#);
        let mut stored = plain.unwrap().spec.template;
        (stored.payload, stored.concurrency_key) = (deep.clone().into(), Some(".".into()));
        let write = |payload: &str, key: &str| {
            let text = format!(
                r#"{{"rule":{{"cron":"@daily"}},"priority":1,"payload":{payload},"concurrency_key":"{key}"}}"#
            );
            let mut body: wire::Schedule = serde_json::from_str(&text).unwrap();
            let outdated = Outdated::take(&mut body, Some(&stored));
            let found = checker.definition(&name, &serde_json::to_string(&body).unwrap());
            found.map(|found| outdated.put_back(found).spec.template)
        };
        let expected = JobTemplate {
            priority: 1,
            ..stored.clone()
        };
        assert_eq!(write(&deep, ".").unwrap(), expected);
        assert!(write(&format!("[{deep}]"), ".").is_err());
        assert!(write(&deep, "..").is_err());
    }
}
