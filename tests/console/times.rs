//! Tests that forms, sentences and the calendar use the chosen time zone and the console's format.

use serde_json::{Value, json};

use super::outcomes::call;
use super::started;

const PATH: &str = "tenants/default/schedules/a";
const PAGE: &str = "/t/default/schedules/a";
const EDIT: &str = "/do/patchSchedule?tenant=default&schedule=a";
const PAUSE: &str = "/do/pauseSchedule?tenant=default&schedule=a";

#[test]
fn forms_read_and_show_times_in_the_format_of_the_console() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let stored = || call(&browser, "GET", PATH, &Value::Null);
    // The second 02:30 of that night in Berlin.
    let rule = json!({"at": "2040-10-28T01:30:00Z", "time_zone": "Europe/Berlin"});
    call(&browser, "PUT", PATH, &json!({"rule": rule}));
    browser.shows(PAGE, &["Once, at <time"], &[]);
    browser.shows("/find?contains=a", &["<code>at <time"], &[]);
    let edit = |at: Option<&str>, zone: &str| {
        let form = browser.get(EDIT);
        let [before, old_zone] =
            ["before:/rule/at", "before:/rule/time_zone"].map(|it| form.hidden(it));
        let fields = [
            ("before:/rule/at", before.as_str()),
            ("/rule/at", at.unwrap_or(before.as_str())),
            ("before:/rule/time_zone", old_zone.as_str()),
            ("/rule/time_zone", zone),
        ];
        browser.submits(EDIT, &fields);
        stored()["rule"]["at"].clone()
    };
    assert_eq!(edit(None, "Europe/Berlin"), "2040-10-28T01:30:00.000Z");
    assert_eq!(stored()["generation"], 1);
    let skipped = Some("2040-03-25 02:30");
    assert_eq!(edit(skipped, "Europe/Berlin"), "2040-03-25T01:30:00.000Z");
    browser.shows(EDIT, &["value=\"2040-03-25 03:30:00\""], &[]);
    assert_eq!(edit(None, "Asia/Tokyo"), "2040-03-24T18:30:00.000Z");
    assert_eq!(edit(None, ""), "2040-03-25T03:30:00.000Z");
    let exact = Some("2040-01-01T10:00:00+02:00");
    assert_eq!(edit(exact, "Asia/Tokyo"), "2040-01-01T08:00:00.000Z");

    browser.shows(
        PAUSE,
        &["Pause until (<span", "class=\"when\""],
        &["03-01T09"],
    );
    let past = browser.post(PAUSE, &[("/until", "2020-01-01T09:00:00.000Z")]);
    for text in ["value=\"2020-01-01 09:00:00\"", "the past: it is <time"] {
        assert!(past.body.contains(text), "{text}: {}", past.body);
    }
    let wrong = browser.post(PAUSE, &[("/until", "2039-02-30 09:00")]).body;
    assert!(wrong.contains("enter a date and time"), "{wrong}");
    for until in ["2039-03-01 09:00", "2039-03-01T10:00:00+01:00"] {
        browser.submits(PAUSE, &[("/until", until)]);
        let paused = stored()["status"]["paused"].clone();
        assert_eq!(paused["until"], "2039-03-01T09:00:00.000Z");
        call(&browser, "POST", &format!("{PATH}:resume"), &json!({}));
    }

    call(
        &browser,
        "PUT",
        PATH,
        &json!({"rule": {"cron": "0 9 * * *"}}),
    );
    let range = [
        ("/from", "2020-01-01"),
        ("/to", "2020-01-01 12:00"),
        ("try", "1"),
    ];
    let tried = browser.post("/do/backfillSchedule?tenant=default&schedule=a", &range);
    assert!(
        tried.body.contains(">2020-01-01 09:00:00</time>"),
        "{}",
        tried.body
    );
}

#[test]
fn the_calendar_counts_a_run_on_its_local_day() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, mut browser) = started(&data, &["--dev", "--clock", "manual"]);
    call(&browser, "PUT", PATH, &json!({"rule": {"every": "365d"}}));
    let run = call(&browser, "POST", &format!("{PATH}:trigger"), &json!({}));
    let id = run["execution_id"].as_str().expect("a run");
    browser.shows(
        &format!("/t/default/executions/{id}"),
        &["triggered manually"],
        &[],
    );
    let cancel = format!("tenants/default/executions/{id}:cancel");
    call(&browser, "POST", &cancel, &json!({}));
    let stored = call(
        &browser,
        "GET",
        &format!("tenants/default/executions/{id}"),
        &Value::Null,
    );
    let due = stored["due_at"].as_str().expect("a time");
    let due: jiff::Timestamp = due.parse().expect("a timestamp");
    // At any time, the date of one of these zones differs from that of UTC.
    for (zone, hours) in [("Pacific/Kiritimati", 14), ("Pacific/Pago_Pago", -11)] {
        let date = jiff::tz::offset(hours).to_datetime(due).date();
        let cell = format!("{date}: 0 succeeded, 0 failed, 1 cancelled");
        browser.cookie = format!("punctual-zone={zone}");
        browser.shows(PAGE, &[&format!("days, {zone}</h2>"), &cell], &[]);
    }
    browser.cookie = "punctual-zone=Nowhere".to_owned();
    browser.shows(PAGE, &["Last 35 days, UTC", "1 cancelled"], &[]);
}
