//! Tests the text output of the `explain` commands.

use super::{punctual, serve};

#[test]
fn an_explanation_shows_the_main_reason_and_then_other_blockers() {
    let explained = r#"{"summary":"queue mail is paused by ann since 2026-03-01T08:00:00.000Z: it moves","state":"ready",
        "since":"2026-03-01T08:05:00Z","at":"2026-03-01T08:07:00Z",
        "waiting_for":{"gate":"queue_pause","passed":false,"until":"2026-03-01T09:00:00Z",
            "detail":"queue mail is paused by ann since 2026-03-01T08:00:00.000Z: it moves"},
        "gates":[{"gate":"due","passed":true},{"gate":"backoff","passed":true},
            {"gate":"queue_pause","passed":false,"detail":"queue mail is paused by ann since 2026-03-01T08:00:00.000Z: it moves"},
            {"gate":"worker","passed":false,"detail":"no worker of queue mail takes kind fax"}],
        "notes":["nobody confirms the clock"]}"#;
    let server = serve(&[(200, explained)]);
    let (code, out, err) = punctual(&server.url, &["execution", "explain", "e"]);
    assert_eq!(code, 0, "{err}");
    let expected = "\
queue mail is paused by ann since 2026-03-01T08:00:00.000Z: it moves (until 2026-03-01T09:00:00Z)
and     no worker of queue mail takes kind fax
state   ready for 2m, since 2026-03-01T08:05:00Z
passed  due, backoff
";
    assert_eq!(out, expected);
    assert_eq!(err, "note: nobody confirms the clock\n");
    let line = server.request(0).0;
    assert_eq!(line, "GET /v1/tenants/default/executions/e:explain");
}

#[test]
fn an_explanation_shows_no_duration_after_the_clock_was_set_back() {
    let explained = r#"{"summary":"it waits","state":"ready","since":"2026-03-08T08:05:00Z","at":"2026-03-01T08:07:00Z"}"#;
    let server = serve(&[(200, explained)]);
    let (_, out, err) = punctual(&server.url, &["execution", "explain", "e"]);
    assert!(
        out.contains("ready since 2026-03-08T08:05:00Z"),
        "{out}{err}"
    );
}

#[test]
fn a_queue_groups_waiting_jobs_by_requirement() {
    let explained = r#"{"summary":"at least 500 ready executions wait: no worker of queue mail takes kind fax","state":"active",
        "gates":[{"gate":"queue_pause","passed":true}],
        "waiting":[{"tenant":"default","kind":"fax","requires":{"line":"2"},"count":500,"at_least":true,
                "since":"2026-03-01T08:05:00Z",
                "waiting_for":{"gate":"worker","detail":"no worker of queue mail takes kind fax"}},
            {"tenant":"default","kind":"mail","concurrency_key":"smtp","count":1,"since":"2026-03-01T08:06:00Z"}]}"#;
    let server = serve(&[(200, explained)]);
    let (code, out, err) = punctual(&server.url, &["queue", "explain", "mail"]);
    assert_eq!(code, 0, "{err}");
    let expected = "\
at least 500 ready executions wait: no worker of queue mail takes kind fax
state   active
passed  queue_pause
COUNT  OF                            SINCE                 WAITING FOR
≥500   default, kind fax, line=2     2026-03-01T08:05:00Z  no worker of queue mail takes kind fax
1      default, kind mail, key smtp  2026-03-01T08:06:00Z  nothing
";
    assert_eq!(out, expected);
}
