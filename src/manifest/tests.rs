//! Tests that a schedule can still be edited if it has stored values that are no longer valid.

use crate::ManifestChecker;
use punctual_base::time::Timestamp;
use punctual_calendar::ZoneData;
use punctual_model::control::{ResourceKind, ResourceName};
use punctual_model::schedule::JobTemplate;
use punctual_validate::convert::legacy_values::LegacyValues;
use punctual_wire::v1;

#[test]
fn a_stored_value_passes_and_a_new_one_does_not() {
    let checker = ManifestChecker::new(ZoneData::bundled(), Timestamp::EPOCH).unwrap();
    let name = ResourceName::new(ResourceKind::Schedule, "default/old");
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    let plain = checker.definition(&name, r#"{"rule":{"cron":"@daily"}}"#);
    let mut stored = plain.unwrap().spec.template;
    (stored.payload, stored.concurrency_key) = (deep.clone().into(), Some(".".into()));
    let write = |payload: &str, key: &str| {
        let text = format!(
            r#"{{"rule":{{"cron":"@daily"}},"priority":1,"payload":{payload},"concurrency_key":"{key}"}}"#
        );
        let mut body: v1::Schedule = serde_json::from_str(&text).unwrap();
        let outdated = LegacyValues::take(&mut body, Some(&stored));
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
