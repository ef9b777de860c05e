//! Tests converting iCalendar files and date lists to the days of a calendar.

use super::NOW;
use crate::holidays::{self, Filters, Holidays};

fn read(text: &str) -> Result<Holidays, String> {
    holidays::read(text, Filters::default(), NOW)
}

fn calendar(events: &[&str]) -> Result<Holidays, String> {
    read(&file(events))
}

/// Builds an iCalendar file. Each event is given as its lines, separated by `|`.
fn file(events: &[&str]) -> String {
    let mut text = "BEGIN:VCALENDAR\nVERSION:2.0\n".to_owned();
    for event in events {
        text += &format!("BEGIN:VEVENT\n{}\nEND:VEVENT\n", event.replace('|', "\n"));
    }
    text + "END:VCALENDAR\n\n"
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
fn only_endless_events_without_exceptions_become_rules() {
    let found = calendar(&[
        "DTSTART:19001225|DTEND:19001227|RRULE:FREQ=YEARLY|EXDATE;VALUE=DATE:20301225",
        "UID:a|DTSTART:20271125|RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH",
        "UID:a|RECURRENCE-ID;VALUE=DATE:20281123|DTSTART:20281124",
        "DTSTART:20200101|RRULE:FREQ=YEARLY",
        "DTSTART:20300704|RRULE:FREQ=YEARLY;UNTIL=20310704",
    ])
    .unwrap();
    assert_eq!(found.exclude_rules, ["1 JAN *"]);
    assert!(found.include_dates.is_empty());
    let has = |day: &str| found.exclude_dates.iter().any(|it| it == day);
    assert_eq!(
        ["2027-11-25", "2028-11-24", "2031-07-04", "2199-12-26"].map(has),
        [true; 4]
    );
    assert_eq!(
        ["2026-11-26", "2028-11-23", "2030-12-25", "2030-12-26"].map(has),
        [false; 4]
    );
}

#[test]
fn a_higher_sequence_replaces_only_the_same_event() {
    let found = calendar(&[
        "UID:a|DTSTART:20310501",
        "UID:a|DTSTART:20310503|SEQUENCE:1",
        "UID:a|SUMMARY:Other|DTSTART:20310601",
        "UID:b|DTSTART:20310701",
        "UID:b|DTSTART:20310701|SEQUENCE:1|STATUS:CANCELLED",
    ])
    .unwrap();
    assert_eq!(found.exclude_dates, ["2031-05-03", "2031-06-01"]);
}

#[test]
fn long_events_and_a_lack_of_upcoming_holidays_are_reported() {
    let found = calendar(&["DTSTART:20271224|DTEND:20281227"]).unwrap();
    assert!(found.events[0].ends_with("(369 days: 2027-12-24 to 2028-12-26)"));
    assert!(read("2020-01-01").unwrap().notes[0].contains("no upcoming holiday"));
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
        let found = read(text).unwrap();
        assert_eq!(
            found.exclude_dates,
            ["2032-01-01", "2032-05-01", "2032-12-24"]
        );
    }
}

#[test]
fn errors_name_the_place_and_the_cause() {
    for (found, expected) in [
        (read("2032-01-01\n01/02/2032"), "line 2: \"01/02/2032\""),
        (read("2032-02-30"), "not a valid date"),
        (read("2032-01-01\nMay Day"), "line 2: has no date"),
        (read("2032-12-24,2032-12-26"), "several dates"),
        (read(""), "iCalendar file or a list"),
        (read("BEGIN:VCALENDAR\nBEGIN:VEVENT"), "incomplete"),
        (read(&"BEGIN:A\n".repeat(10_000)), "nested"),
        (calendar(&[]), "no all-day event"),
        (
            calendar(&["DTSTART:20320102|RRULE:FREQ=YEARLY;UNTIL=20330102"; 501]),
            "more than 500 events repeat",
        ),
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

/// `tests/holidays` compares many more recurrences with python-dateutil.
#[test]
fn recurrences_follow_their_zone_and_their_overrides() {
    let berlin =
        "UID:a|DTSTART;TZID=Europe/Berlin:20310101T000000|DTEND:20310101T230000Z|RRULE:FREQ=DAILY";
    let next = "END:VEVENT|BEGIN:VEVENT|UID:a|RECURRENCE-ID";
    for (event, days) in [
        (
            "DTSTART:20310101|RRULE:FREQ=DAILY;UNTIL=20310102T220000Z|EXDATE:20310101T220000Z"
                .to_owned(),
            "01 03",
        ),
        (
            format!("UID:a|DTSTART:20310102|{next}:20310101T220000Z|DTSTART:20310105"),
            "05",
        ),
        (
            "DTSTART:20310101T230000Z|DTEND:20310102T230000Z|X-WR-TIMEZONE:Europe/Berlin".into(),
            "02",
        ),
        (format!("{berlin};UNTIL=20310102T230000Z"), "01 02 03"),
        (format!("{berlin};UNTIL=20310102T225959Z"), "01 02"),
        (format!("{berlin};COUNT=3|EXDATE:20310101T230000Z"), "01 03"),
        (format!("{berlin};COUNT=2|EXDATE:20310101T120000Z"), "01 02"),
        (
            format!("{berlin};COUNT=4|EXRULE:FREQ=DAILY;INTERVAL=2;COUNT=2"),
            "02 04",
        ),
        (
            format!("{berlin};COUNT=1|RDATE;VALUE=PERIOD:20310104T230000Z/P2D"),
            "01 05 06",
        ),
        (
            format!(
                "{berlin};COUNT=3|{next};RANGE=THISANDFUTURE:20310101T230000Z|DTSTART:20310110"
            ),
            "01 10 11",
        ),
        (
            format!("{berlin}|{next};RANGE=THISANDFUTURE:20310102T230000Z|STATUS:CANCELLED"),
            "01 02",
        ),
        (
            format!("{berlin};COUNT=2|{next}:2015919|DTSTART:20150920"),
            "01 02",
        ),
        (
            "DTSTART:20310101|RRULE:FREQ=DAILY;UNTIL=20310101T230000Z|X-WR-TIMEZONE:Europe/Berlin"
                .into(),
            "01 02",
        ),
        (
            "DTSTART:19310105|RRULE:FREQ=YEARLY;INTERVAL=100;COUNT=2".into(),
            "05",
        ),
        (
            "DTSTART;VALUE=DATE:20310104|DTEND:20310104T040001Z".into(),
            "04",
        ),
        (
            "DTSTART;VALUE=DATE:20310104|DTEND:20310106T050000Z".into(),
            "04 05",
        ),
    ] {
        let found = calendar(&[&event]).unwrap();
        let dates = found.exclude_dates.join(" ");
        assert_eq!(dates.replace("2031-01-", ""), days, "{event}");
        assert!(found.exclude_rules.is_empty(), "{event}");
    }
}

#[test]
fn a_broken_event_rejects_the_file_only_if_it_could_affect_the_future() {
    for (event, is_past) in [
        ("DTSTART:20150918|DTEND:2015919", true),
        ("DTSTART:20150231", true),
        ("DTSTART;VALUE=DATE20150918", true),
        ("DTSTART:20260202|DTEND:20260201", true),
        (
            "DTSTART:20150918|DURATION:long|RRULE:FREQ=YEARLY;COUNT=3",
            true,
        ),
        ("DTSTART:20150918|RRULE:FREQ=OFTEN;UNTIL=20200101", true),
        (
            "DTSTART:20150918|DURATION:long|RRULE:FREQ=YEARLY;COUNT=30",
            false,
        ),
        ("DTSTART:20150918|RRULE:FREQ=OFTEN", false),
        ("DTSTART:20150918|DTEND:2035919", false),
        ("DTSTART:20150918|DTEND:2015919|RDATE:20320101", false),
        (
            "DTSTART:2015919|RECURRENCE-ID;RANGE=THISANDFUTURE:20150918",
            false,
        ),
        ("DTSTART:20122032", false),
        ("DTSTART:2026111", false),
        (
            "DTSTART;TZID=Nowhere:20320101T000000|DTEND:20320101T230000Z",
            false,
        ),
        ("UID:a", false),
        ("DTSTART:190427", false),
    ] {
        let text = file(&[&format!("SUMMARY:Fair|{event}"), "DTSTART:20321011"]);
        let found = read(&text);
        assert_eq!(found.is_ok(), is_past, "{event}: {found:?}");
        let message = found.map_or_else(|error| error, |it| it.notes.concat());
        assert!(message.contains("\"Fair\""), "{event}: {message}");
        let skipped = holidays::read(&text, filters("", "fair", ""), NOW).unwrap();
        assert_eq!(skipped.exclude_dates, ["2032-10-11"]);
    }
}

#[test]
fn an_event_may_lack_its_end_line() {
    let text = file(&["UID:a|DTSTART:20150918", "DTSTART:20321011"]).replace("END:VEVENT\n", "");
    assert_eq!(
        read(&text).unwrap().exclude_dates,
        ["2015-09-18", "2032-10-11"]
    );
}

fn filters(only: &str, skip: &str, workdays: &str) -> Filters {
    let [only, skip, workdays] =
        [only, skip, workdays].map(|list| list.split_terminator('|').map(str::to_owned).collect());
    Filters {
        only,
        skip,
        workdays,
    }
}

#[test]
fn filters_choose_events_and_the_report_lists_them() {
    let text = file(&[
        "UID:a|SUMMARY:Harvest\\, late|CATEGORIES:Bank|DTSTART:20321011|RRULE:FREQ=YEARLY;COUNT=2",
        "UID:a|RECURRENCE-ID:20331011|DTSTART:20331012",
        "SUMMARY:Bank Fair|DESCRIPTION:Observance\\nMore|DTSTART:20320210|RRULE:FREQ=YEARLY",
        "SUMMARY:Make-up day|CATEGORIES:Bank|DTSTART:20321016",
    ]);
    for filters in [
        filters("category=bank", "", "name=make-up"),
        filters("bank", "description=OBSERVANCE", "make-up"),
    ] {
        let found = holidays::read(&text, filters, NOW).unwrap();
        assert_eq!(found.exclude_dates, ["2032-10-11", "2033-10-12"]);
        assert_eq!(found.include_dates, ["2032-10-16"]);
        assert!(found.exclude_rules.is_empty());
        assert_eq!(
            found.events,
            [
                "holiday  2032-10-11  Harvest, late  category=Bank  (2 days: 2032-10-11, 2033-10-12)",
                "workday  2032-10-16  Make-up day  category=Bank",
                "skipped              Bank Fair  description=Observance",
            ]
        );
    }
    for (skip, expected) in [
        ("fair|name=observance", "no event matches"),
        ("name=", "is empty"),
        ("bank", "no day is left"),
    ] {
        let error = holidays::read(&text, filters("", skip, ""), NOW).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(holidays::decode(b"F\xC3\r\n \xAAte\r\n"), "F\u{ea}te\n");
}

#[test]
fn names_may_be_json_values_or_quoted_fields() {
    for text in [
        r#"{"2032-01-01": "New Year", "2032-02-10": "Fair", "2032-12-24": "For 2032-12-25"}"#,
        "date,name\n2032-01-01,\"New \"\"Year\"\"\n(closed)\"\n2032-02-10,\"A\nFair\"\n2032-12-24,Eve",
        "\"Day #1\nof the year\";2032-01-01\nFair;2032-02-10 # a,\"b\nEve;2032-12-24",
        "2032-01-01,\"New Year\n2032-02-10,Fair\n2032-12-24,Eve",
    ] {
        assert!(!holidays::is_json_calendar(text));
        let found = holidays::read(text, filters("", "fair", ""), NOW).unwrap();
        assert_eq!(found.exclude_dates, ["2032-01-01", "2032-12-24"], "{text}");
    }
    assert!(holidays::is_json_calendar(r#"{"exclude_dates": []}"#));
    assert!(
        read(r#"{"2032-01-01": false}"#)
            .unwrap_err()
            .contains("2032-01-01")
    );
}

#[test]
fn a_date_that_may_not_be_a_holiday_is_rejected() {
    for (text, expected) in [
        (
            "kind: Calendar\nspec:\n  include_dates: [2032-01-03]",
            "line 1: this is a manifest",
        ),
        ("include_dates = [2032-01-03]", "include_dates"),
        ("workdays:\n- 2032-01-03", "workdays"),
        ("# a\n{\"include_dates\": [\"2032-01-03\"]}", "line 2"),
        ("Saved 2031-05-05\n[\"2032-01-03\"]", "JSON begins"),
        ("date,is_holiday\n2032-01-02,false", "working day"),
        ("Name;Date;Open\n\"a;b\";2032-01-02;Yes", "working day"),
        (
            "date,public_holiday,Is Working Day\n2032-01-02,no,yes",
            "working day",
        ),
        ("date,holiday,open\n2032-01-02,yes,yes", "working day"),
        ("date,isOffDay\n2032-01-02,false", "working day"),
        ("2032-01-02: false", "working day"),
        (r#"[{"date": "2032-01-02", "holiday": 0}]"#, "working day"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn comments_other_columns_and_filtered_rows_are_no_obstacle() {
    for (text, skip) in [
        ("// saved 2031-05-05\n[\"2032-01-01\"]", ""),
        ("date,country,fixed\n2032-01-01,NO,false", ""),
        ("date,holiday,closed\n2032-01-01,no,yes", ""),
        ("date,is_workday\n2032-01-01,false", ""),
        ("date,holiday\n2032-01-01,true\n2032-01-02,false", "false"),
        ("holidays:\n  - 2032-01-01", ""),
    ] {
        let found = holidays::read(text, filters("", skip, ""), NOW).unwrap();
        assert_eq!(found.exclude_dates, ["2032-01-01"], "{text}");
    }
}

#[test]
fn an_ambiguous_column_gives_one_warning_and_every_date_is_loaded() {
    for (title, value) in [
        ("public_holiday", "no"),
        ("is bank holiday", "0"),
        ("warehouse_open", "yes"),
        ("network_freeze", "no"),
        ("paid", "false"),
    ] {
        let found = read(&format!(
            "date,{title}\n2032-12-24,{value}\n2032-12-31,{value}"
        ))
        .unwrap();
        assert_eq!(found.exclude_dates, ["2032-12-24", "2032-12-31"]);
        let warnings = found.notes.iter().filter(|it| it.contains(title));
        assert_eq!(warnings.count(), 1, "{title}");
    }
}
