//! Tests the flags that define HTTP jobs.

use serde_json::json;

use super::{ABSENT, punctual, serve};

#[test]
fn http_flags_define_an_http_job() {
    let server = serve(&[ABSENT, (201, r#"{"schedule_id":"ping"}"#)]);
    let words = [
        "schedule",
        "put",
        "ping",
        "--cron",
        "* * * * *",
        "--post",
        "https://example.com/hook",
        "--body",
        r#"{"a":1.50}"#,
        "--header",
        "Authorization: Bearer ${api_key}",
        "--answer-within",
        "5s",
    ];
    let (code, _, err) = punctual(&server.url, &words);
    assert_eq!(code, 0, "{err}");
    assert!(
        server.text(1).contains(r#""body":{"a":1.50}"#),
        "{}",
        server.text(1)
    );
    let expected = json!({
        "rule": {"cron": "* * * * *"},
        "http": {
            "url": "https://example.com/hook", "method": "POST", "body": {"a": 1.5}, "timeout": "5s",
            "headers": {"Authorization": "Bearer ${api_key}"},
        },
    });
    assert_eq!(server.request(1).1, expected);
}

#[test]
fn an_http_job_can_be_patched_but_a_new_one_needs_a_url() {
    let server = serve(&[ABSENT, (200, r#"{"schedule_id":"ping"}"#)]);
    let words = ["schedule", "set", "ping", "--body", "a text"];
    assert_eq!(punctual(&server.url, &words).0, 0);
    let (_, body) = server.request(1);
    assert_eq!(body, json!({"http": {"body": "a text"}}));
    // Setting a URL removes the schedule's previous kind and payload.
    let server = serve(&[ABSENT, (200, r#"{"schedule_id":"ping"}"#)]);
    let words = ["schedule", "set", "ping", "--get", "https://example.com"];
    assert_eq!(punctual(&server.url, &words).0, 0);
    let call = json!({"url": "https://example.com", "method": "GET"});
    let (_, body) = server.request(1);
    assert_eq!(body, json!({"http": call, "kind": null, "payload": null}));
    for words in [
        &["schedule", "put", "s", "--every", "1m", "--body", "x"][..],
        &["execution", "submit", "--kind", "k", "--sign", "x"],
    ] {
        let (code, _, err) = punctual("http://127.0.0.1:1", words);
        assert_eq!(code, 2, "{words:?}");
        assert!(err.contains("--post URL"), "{err}");
    }
    for words in [
        &["schedule", "set", "s", "--get", "http://a", "--kind", "k"][..],
        &[
            "schedule", "set", "s", "--get", "http://a", "--post", "http://a",
        ],
        &[
            "schedule",
            "set",
            "s",
            "--get",
            "http://a",
            "--payload",
            "1",
        ],
        &["schedule", "set", "s", "--header", "none"],
        &["schedule", "set", "s", "--call", "PUT"],
        &["worker", "-q", "q", "--http", "--", "true"],
        &["worker", "-q", "q", "--allow", "a", "--", "true"],
        &[
            "worker",
            "-q",
            "q",
            "--secrets",
            "a",
            "--run-payload-commands",
        ],
        &["worker", "-q", "q", "--ignore-payload-user", "--", "true"],
    ] {
        assert_eq!(punctual("http://127.0.0.1:1", words).0, 2, "{words:?}");
    }
}
