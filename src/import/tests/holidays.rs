//! Tests converting iCalendar files and date lists to the days of a calendar.

use super::NOW;
use crate::holidays::{Holidays, read};

/// Builds and parses an iCalendar file. Each event is given as its lines, separated by `|`.
fn calendar(events: &[&str]) -> Result<Holidays, String> {
    let mut text = "BEGIN:VCALENDAR\nVERSION:2.0\n".to_owned();
    for event in events {
        text += &format!("BEGIN:VEVENT\n{}\nEND:VEVENT\n", event.replace('|', "\n"));
    }
    read(&(text + "END:VCALENDAR\n\n"), NOW)
}

#[test]
fn all_day_events_end_before_their_dtend() {
    let found = calendar(&[
        "DTSTART;VALUE=DATE:2032|\t1224|DTEND;VALUE=DATE:20321227|DESCRIPTION:a|broken line",
        "dtstart:20320101|BEGIN:VALARM|DURATION:PT5M|END:VALARM",
        "DTSTART;VALUE=DATE:20320228|DURATION:P2D",
        "DTSTART;TZID=\"W. Europe\":20320501T000000|DTEND;TZID=\"W. Europe\":20320502T000000",
        "DTSTART:20320601|STATUS:CANCELLED",
        "DTSTART:20320602T090000Z|DTEND:20320602T100000Z|SUMMARY:Meeting",
    ])
    .unwrap();
    assert_eq!(
        found.exclude_dates.join(" "),
        "2032-01-01 2032-02-28 2032-02-29 2032-05-01 2032-12-24 2032-12-25 2032-12-26"
    );
    assert!(found.notes[0].contains("Meeting"), "{found:?}");
}

#[test]
fn endless_yearly_events_become_rules_with_their_exceptions() {
    let found = calendar(&[
        "DTSTART:19001225|DTEND:19001227|RRULE:FREQ=YEARLY|EXDATE;VALUE=DATE:20301225",
        "UID:a|DTSTART:20271125|RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH",
        "UID:a|RECURRENCE-ID;VALUE=DATE:20281123|DTSTART:20281124",
        "DTSTART:20300704|RRULE:FREQ=YEARLY;UNTIL=20310704",
    ])
    .unwrap();
    assert_eq!(found.exclude_rules, ["22-28 NOV THU", "25-26 DEC *"]);
    assert_eq!(
        found.exclude_dates,
        ["2028-11-24", "2030-07-04", "2031-07-04"]
    );
    assert_eq!(
        found.include_dates,
        ["2026-11-26", "2028-11-23", "2030-12-25", "2030-12-26"]
    );
}

#[test]
fn a_rule_that_a_calendar_cannot_express_becomes_dates_up_to_the_limit() {
    let found = calendar(&["DTSTART:20260102|RRULE:FREQ=WEEKLY;INTERVAL=2"]).unwrap();
    assert_eq!(found.exclude_dates[..2], ["2026-01-02", "2026-01-16"]);
    assert!(found.exclude_rules.is_empty() && found.notes[0].contains("from 2064-"));
}

#[test]
fn a_list_may_have_a_heading_names_and_comments() {
    let text =
        "Date;Name\n# days off\n\"2032-01-01\";New Year\n;;\n2032/5/1 May Day\nEve,20321224\n\n";
    for text in [text, r#"["2032-01-01", "2032-05-01", "2032-12-24"]"#] {
        let found = read(text, NOW).unwrap();
        assert_eq!(
            found.exclude_dates,
            ["2032-01-01", "2032-05-01", "2032-12-24"]
        );
    }
}

#[test]
fn errors_name_the_place_and_the_cause() {
    for (found, expected) in [
        (
            read("2032-01-01\n01/02/2032", NOW),
            "line 2: \"01/02/2032\"",
        ),
        (read("2032-02-30", NOW), "not a valid date"),
        (read("2032-01-01\nMay Day", NOW), "line 2: has no date"),
        (read("2032-12-24,2032-12-26", NOW), "several dates"),
        (read("", NOW), "iCalendar file or a list"),
        (read("BEGIN:VCALENDAR\nBEGIN:VEVENT", NOW), "incomplete"),
        (read(&"BEGIN:A\n".repeat(10_000), NOW), "nested"),
        (calendar(&[]), "no all-day event"),
        (
            calendar(&["SUMMARY:A|DTSTART:20320102|DTEND:20320101"]),
            "\"A\": DTEND is before",
        ),
        (
            calendar(&["DTSTART:20260101|DTEND:20300101"]),
            "too many dates",
        ),
        (
            calendar(&["DTSTART:20260101|DTEND:99990101"]),
            "cover more than",
        ),
    ] {
        let error = found.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
