//! Prints the fields that a `put` or `set` command changed, one per line.

use std::collections::{BTreeMap, BTreeSet};

use crate::output::Output;
use punctual_wire::Json;

/// Maximum number of characters to show for a value.
const SHOWN: usize = 60;
/// Number of characters of context to show before the first difference in long values.
const IN_COMMON: usize = 20;

/// Prints the differences between two JSON objects, except in the top-level fields `ignored`.
pub(crate) fn show(before: &str, after: &str, ignored: &[&str], output: &Output) {
    for line in changes(before, after, ignored) {
        output.line(&format!("  {line}"));
    }
}

/// Prints the first line of a write's result, such as "updated mail".
pub(crate) fn headline(outcome: Option<&str>, name: &str, dry_run: bool, output: &Output) {
    let outcome = outcome.unwrap_or("stored");
    let remark = match dry_run {
        true => " (dry run: nothing was changed)",
        false => "",
    };
    output.line(&format!("{outcome} {name}{remark}"));
}

fn changes(before: &str, after: &str, ignored: &[&str]) -> Vec<String> {
    let (mut before, mut after) = (members(before), members(after));
    for name in ignored {
        before.remove(*name);
        after.remove(*name);
    }
    let mut lines = Vec::new();
    compare("", &before, &after, &mut lines);
    lines
}

fn members(object: &str) -> BTreeMap<String, Json> {
    serde_json::from_str(object).unwrap_or_default()
}

fn compare(
    place: &str,
    before: &BTreeMap<String, Json>,
    after: &BTreeMap<String, Json>,
    lines: &mut Vec<String>,
) {
    let nothing = Json::null();
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for name in names {
        let old = before.get(name).unwrap_or(&nothing);
        let new = after.get(name).unwrap_or(&nothing);
        let place = format!("{place}{name}");
        // A payload is compared and shown as raw JSON, not field by field.
        let is_payload = place == "payload";
        if old == new {
            continue;
        }
        let is_object = |json: &&Json| json.is_null() || json.text().starts_with('{');
        if !is_payload && [old, new].iter().all(is_object) {
            let (old, new) = (members(old.text()), members(new.text()));
            compare(&format!("{place}."), &old, &new, lines);
            continue;
        }
        let (old, new) = (readable(old, is_payload), readable(new, is_payload));
        lines.push(format!("{place}: {}", shortened(&old, &new)));
    }
}

fn readable(json: &Json, is_payload: bool) -> String {
    match json.parse::<String>() {
        _ if json.is_null() => "none".to_owned(),
        Ok(text) if !is_payload && !text.is_empty() => text,
        _ => json.text().to_owned(),
    }
}

/// Formats "old → new". Long values are shortened to the part around their first difference.
fn shortened(old: &str, new: &str) -> String {
    let is_long = [old, new].iter().any(|text| text.chars().count() > SHOWN);
    let common = old.chars().zip(new.chars()).take_while(|(a, b)| a == b);
    let skipped = match is_long {
        true => common.count().saturating_sub(IN_COMMON),
        false => 0,
    };
    let part = |text: &str| {
        let ahead = if skipped > 0 { "…" } else { "" };
        let mut rest = text.chars().skip(skipped);
        let shown: String = rest.by_ref().take(SHOWN).collect();
        let behind = if rest.next().is_some() { "…" } else { "" };
        format!("{ahead}{shown}{behind}")
    };
    format!("{} → {}", part(old), part(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_field_is_one_line_and_nothing_else_is() {
        let before = r#"{"queue":"mail","rule":{"cron":"30 2 * * *","end_at":null},"labels":{"a":"1"},"priority":5,
            "payload":{"to":"x"},"generation":1,"status":{"state":"active"}}"#;
        let after = r#"{"queue":"default","rule":{"cron":"0 3 * * *","end_at":"2030-01-01T00:00:00.000Z"},"labels":{},
            "priority":5,"payload":null,"generation":2,"status":{"state":"paused"}}"#;
        assert_eq!(
            changes(before, after, &["generation", "status"]),
            [
                "labels.a: 1 → none",
                "payload: {\"to\":\"x\"} → none",
                "queue: mail → default",
                "rule.cron: 30 2 * * * → 0 3 * * *",
                "rule.end_at: none → 2030-01-01T00:00:00.000Z",
            ]
        );
        assert!(changes(before, before, &[]).is_empty());
        let emptied = changes(r#"{"description":"x"}"#, r#"{"description":""}"#, &[]);
        assert_eq!(emptied, [r#"description: x → """#]);
    }

    #[test]
    fn long_values_are_shortened_to_where_they_differ() {
        let long = |end: &str| format!("[{}{end}]", "é,".repeat(500));
        let line = shortened(&long("1"), &long(&"2".repeat(100)));
        let (old, new) = line.split_once(" → ").unwrap();
        assert!(old.starts_with('…') && old.ends_with(",1]"), "{line}");
        assert!(new.starts_with('…') && new.ends_with("22…"), "{line}");
        assert!(line.chars().count() < 2 * SHOWN + 10, "{line}");
        assert_eq!(shortened("a", "b"), "a → b");
    }
}
