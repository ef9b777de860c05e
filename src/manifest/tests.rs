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

#[test]
fn a_spec_with_too_many_values_is_rejected_before_it_is_parsed() {
    let spec = |text: String| super::parsed(&punctual_wire::Json::from_stored(text.as_bytes()));
    let objects = |count: usize| format!("[{}0]", r#"{"":0},"#.repeat(count));
    assert!(spec(objects(9_000)).is_ok());
    assert_eq!(
        spec(objects(70_000)).unwrap_err().errors[0].code,
        "too_long"
    );
    assert!(spec(format!(r#"["\"{}"]"#, "{},".repeat(70_000))).is_ok());
}
