//! Tests that the CLI and the console show a burst, and that the command they print spreads it.

use std::process::Command;

use serde_json::{Value, json};

use super::outcomes::call;
use super::started;
use crate::processes::PATIENT;

/// Runs a command line in a shell, and returns all that it printed.
fn shell(line: &str) -> String {
    let script = format!("punctual() {{ \"$0\" \"$@\"; }}; {line} 2>&1");
    let done = Command::new("sh")
        .args(["-c", &script, env!("CARGO_BIN_EXE_punctual")])
        .envs(PATIENT)
        .output()
        .expect("a shell");
    let text = String::from_utf8_lossy(&done.stdout).into_owned();
    assert!(done.status.success(), "{line}: {text}");
    text
}

#[test]
fn the_command_that_the_forecast_prints_spreads_the_burst() {
    const AT: &str = "2100-01-25T03:00:00Z";
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let rule = json!({"every": "1h", "anchor": AT, "start_at": AT});
    let item = |n| json!({"schedule_id": format!("s{n}"), "rule": rule});
    let batch = json!({"items": (0..1_000).map(item).collect::<Vec<_>>()});
    for tenant in 0..51 {
        call(&browser, "PUT", &format!("tenants/t{tenant}"), &json!({}));
        let path = format!("tenants/t{tenant}/schedules:batch");
        call(&browser, "POST", &path, &batch);
    }
    // This schedule comes last, beyond the rows that one request examines.
    let owned = "tenants/t50/schedules/z";
    let body = json!({"rule": rule, "labels": {"punctual.app": "shop"}});
    call(&browser, "PUT", owned, &body);
    let jitter = || call(&browser, "GET", owned, &Value::Null)["rule"]["jitter"].take();

    let server = &browser.origin;
    let forecast =
        format!("punctual --server {server} forecast --all-tenants --start {AT} --minutes 1");
    let before = shell(&forecast);
    assert!(
        before.contains("PEAK PER SECOND") && before.contains("51001 runs are due"),
        "{before}"
    );
    let page = browser.get(&format!("/forecast?at={AT}")).body;
    let start = "punctual operation start update-schedules --all-tenants";
    assert!(
        page.contains("51,001 in one second") && page.contains(start),
        "{page}"
    );

    let command = before
        .lines()
        .find(|line| line.contains(start))
        .expect("a command");
    let preview = shell(&format!("{command} --dry-run"));
    assert!(
        preview.contains("51001 would be affected") && preview.contains("Schedules: t50/z"),
        "{preview}"
    );
    assert_eq!(jitter(), "0s");
    let progress = shell(&format!("{command} --wait"));
    assert!(!progress.contains("at least"), "{progress}");
    assert_eq!(jitter(), "20s");

    let after = call(
        &browser,
        "GET",
        &format!("forecast?start={AT}&minutes=1"),
        &Value::Null,
    );
    assert_eq!(
        (&after["minutes"], &after["bursts"]),
        (&json!([51_001]), &json!(0))
    );
    assert!(
        after["peaks_per_second"][0].as_u64() < Some(3_000),
        "{after}"
    );
}

#[test]
fn the_chart_shows_the_peak_per_second() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let body = json!({"rule": {"every": "20s"}});
    call(&browser, "PUT", "tenants/default/schedules/s", &body);
    let page = browser.get("/forecast?by=second").body;
    assert!(
        page.contains(": 1/s\"") && page.contains("<td>3</td><td>1</td>"),
        "{page}"
    );
}
