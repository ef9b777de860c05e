//! Tests the flags for schedule groups and cron dialects.

use super::{punctual, serve};

#[test]
fn a_group_is_listed_with_its_keys() {
    let page = r#"{"items":[{"schedule_id":"s","schedule_key":"user:42","rule":{"every":"1h"}}],"next_cursor":null}"#;
    let server = serve(&[(200, page)]);
    let (code, out, err) = punctual(
        &server.url,
        &["schedule", "list", "--schedule-group", "digest"],
    );
    assert!(
        code == 0 && out.contains("KEY") && out.contains("user:42"),
        "{out}{err}"
    );
    assert!(server.seen.lock()[0].contains("schedule_group=digest"));
}

#[test]
fn a_preview_sends_its_dialect() {
    let server = serve(&[(200, r#"{"occurrences":[]}"#)]);
    punctual(
        &server.url,
        &[
            "preview",
            "--cron",
            "0 0 12 1/1 * ? *",
            "--dialect",
            "quartz",
        ],
    );
    assert!(server.seen.lock()[0].contains(r#""dialect":"quartz""#));
}

#[test]
fn an_export_leaves_out_the_schedules_that_have_a_key() {
    let page = |items: &str| format!(r#"{{"items":[{items}],"next_cursor":null}}"#);
    let (none, tenants) = (page(""), page(r#"{"tenant":"default"}"#));
    let schedules = page(
        r#"{"schedule_id":"s","schedule_key":"k"},{"schedule_id":"own","rule":{"cron":"0 8 * * *"}}"#,
    );
    let mut answers = vec![(200, none.as_str()); 12];
    // The resources and the queues are listed first.
    (answers[2].1, answers[3].1) = (tenants.as_str(), schedules.as_str());
    let (server, dir) = (serve(&answers), tempfile::tempdir().unwrap());
    let (_, out, err) = punctual(
        &server.url,
        &[
            "export",
            dir.path().to_str().unwrap(),
            "--prefix",
            "Schedule/",
        ],
    );
    assert!(
        out.contains("own.yaml") && out.lines().count() == 1,
        "{out}{err}"
    );
    assert!(err.contains("left out 1 schedule that has a key"), "{err}");
}
