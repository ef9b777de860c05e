//! Tests the importers against the expected results in `tests/fixtures/import/cases.jsonl`.
//!
//! Each case is a fixture file with at most one edit. It lists all rejected lines, and the relevant schedule fields by
//! JSON pointer.

mod fuzz;
mod holidays;
mod systemd_analyze;
mod yaml;

use serde_json::json;

use super::*;

/// 2026-03-01T00:00:00Z, a Sunday.
const NOW: Timestamp = Timestamp::from_millis(1_772_323_200_000);

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!(
        "{}/../../tests/fixtures/{name}",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

fn rows(name: &str) -> Vec<Value> {
    fixture(name)
        .lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect()
}

fn text_of(case: &Value) -> String {
    let text = fixture(&format!("import/{}", case["file"].as_str().unwrap()));
    let [old, new] = [0, 1].map(|n| case["edit"][n].as_str().unwrap_or_default());
    assert!(text.contains(old), "{case}");
    text.replacen(old, new, 1)
}

/// Parses `bytes` in the format that the extension of `name` indicates.
fn read_as(name: &str, bytes: &[u8], user: Option<&str>, zones: &ZoneData) -> Reading {
    let format = match name.rsplit('.').next() {
        Some("yaml") => Format::Kubernetes,
        Some("json") => Format::Eventbridge,
        _ => Format::Systemd,
    };
    let context = Context {
        path: Some(name),
        origin: "here",
        queue: "q",
        time_zone: "UTC",
        user,
        wait_for_worker: Millis::minutes(1),
        names_cronjobs: false,
        zones,
        now: NOW,
    };
    read(format, bytes, context, &mut BTreeSet::new())
}

fn differences(case: &Value, reading: &Reading, zones: &ZoneData) -> Vec<String> {
    let shown = |entry: &Entry| {
        let mut schedule = entry.schedule.clone();
        let next = entry.compile(zones, NOW).unwrap().next(NOW);
        schedule["next"] = json!(next.map(|fire| punctual_wire::Instant(fire.nominal)));
        schedule["paused"] = json!(entry.paused);
        schedule
    };
    let schedules: Value = reading.entries.iter().map(shown).collect();
    let mut wrong = Vec::new();
    for (pointer, wanted) in case["has"].as_object().into_iter().flatten() {
        let found = schedules.pointer(pointer).unwrap_or(&Value::Null);
        wrong.extend((found != wanted).then(|| format!("{pointer} is {found}")));
    }
    for (name, found) in [
        (
            "left_out",
            reading.left_out.iter().map(|l| l.line).collect(),
        ),
        (
            "account",
            json!([Fate::Taken, Fate::Refused, Fate::Ignored].map(|f| reading.count(f))),
        ),
    ] {
        wrong.extend(
            case.get(name)
                .filter(|w| **w != found)
                .map(|_| format!("{name} is {found}")),
        );
    }
    let refused = case["refused"].as_array().cloned().unwrap_or_default();
    let fits = |(found, wanted): (&Refusal, &Value)| {
        wanted[0] == found.line && found.reason.contains(wanted[1].as_str().unwrap())
    };
    if refused.len() != reading.refusals.len() || !reading.refusals.iter().zip(&refused).all(fits) {
        wrong.push(format!("refused are {:?}", reading.refusals));
    }
    wrong
}

#[test]
fn every_fixture_parses_as_expected_with_any_line_ending() {
    let zones = ZoneData::bundled();
    let mut wrong = BTreeSet::new();
    for case in rows("import/cases.jsonl") {
        let text = text_of(&case);
        for text in [
            format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n")),
            text,
        ] {
            let reading = read_as(
                case["file"].as_str().unwrap(),
                text.as_bytes(),
                case["user"].as_str(),
                &zones,
            );
            wrong.extend(
                differences(&case, &reading, &zones)
                    .iter()
                    .map(|d| format!("{}: {d}", case["id"])),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_eventbridge_rule_fires_in_the_first_pass_of_a_repeated_hour() {
    let zones = ZoneData::bundled();
    for times in ["*/30 1", "0/30 1", "0,30 *"] {
        let file = json!({
            "Name": "a", "Target": {"Arn": "b"},
            "ScheduleExpression": format!("cron({times} * * ? *)"),
            "ScheduleExpressionTimezone": "America/New_York",
        });
        let reading = read_as("a.json", file.to_string().as_bytes(), None, &zones);
        let rule = reading.entries[0].compile(&zones, NOW).unwrap();
        let at = |time| Timestamp::parse_rfc3339(&format!("2032-11-07T{time}Z")).unwrap();
        assert_eq!(rule.next(at("05:00")).unwrap().nominal, at("05:30"));
        assert!(rule.next(at("05:30")).unwrap().nominal >= at("07:00"));
    }
}

#[test]
fn utf_16_is_read_with_a_bom_and_reported_without_one() {
    let zones = ZoneData::bundled();
    let text = fixture("import/chart.yaml");
    let read = |bytes: &[u8]| read_as("a.yaml", bytes, None, &zones);
    let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(
        read(&utf16(&format!("\u{feff}{text}"))),
        read(text.as_bytes())
    );
    assert!(read(&utf16(&text)).refusals[0].reason.contains("UTF-16"));
}

#[test]
fn the_job_past_the_limit_rejects_the_import() {
    assert!(crate::crontabs::check_job_limit(10_000).is_ok());
    assert!(crate::crontabs::check_job_limit(10_001).is_err());
}
