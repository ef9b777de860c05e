//! Derives the name of a schedule from its group and key.

use punctual_base::ids::{Kind, ScheduleId};

/// The name of the schedule that has `key` in the schedule group `group`, which is usually a task's name. The libraries
/// for Python, TypeScript and Go use the same name. Returns `None` if `group` is not a valid job kind, or if `key` does
/// not have 1 to 512 bytes.
///
/// To write that schedule, also set its `schedule_group` and `schedule_key`.
#[must_use]
pub fn schedule_id(group: &str, key: &str) -> Option<String> {
    let fits = (1..=crate::limits::SCHEDULE_KEY_BYTES.longest()).contains(&key.len());
    let group = Kind::new(group).ok().filter(|_| fits)?;
    Some(ScheduleId::of_key(&group, key).to_string())
}

#[cfg(test)]
mod tests {
    use super::schedule_id;

    #[test]
    fn keys_give_the_same_names_as_in_the_other_libraries() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../clients/tests/schedule_ids.json"
        );
        let cases: Vec<serde_json::Value> =
            serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert!(!cases.is_empty());
        for case in cases {
            let [group, key, id] = ["group", "key", "id"].map(|name| case[name].as_str().unwrap());
            assert_eq!(schedule_id(group, key).as_deref(), Some(id));
        }
        for (group, key) in [("a b", "k"), ("a", ""), ("a", &"k".repeat(513))] {
            assert_eq!(schedule_id(group, key), None);
        }
    }
}
