//! Tests that the console tells the truth about failed, skipped and deleted runs.

use serde_json::{Value, json};

use super::{Browser, started};

pub(super) fn call(browser: &Browser, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let page = browser
        .ask(method, &format!("/v1/{path}"), "", &body)
        .expect("a response");
    assert!(page.status < 300, "{path}: {}", page.body);
    serde_json::from_str(&page.body).unwrap_or_default()
}

#[test]
fn a_problem_shows_the_text_of_users_as_written() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |method, path: &str, body| call(&browser, method, path, &body);
    let (path, message) = (
        "tenants/default/schedules/a",
        "no row at 2027-01-02T03:04:05.678Z",
    );
    api(
        "PUT",
        path,
        json!({"rule": {"at": "2090-01-01T00:00:00Z"}, "queue": "q"}),
    );
    api("POST", &format!("{path}:trigger"), json!({}));
    let claim = api(
        "POST",
        "queues/q/leases:claim",
        json!({"worker_id": "w", "wait_ms": 30_000}),
    );
    let lease = &claim["leases"][0];
    let item = json!({
        "execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"],
        "error": {"type": "Missing", "message": message}, "retryable": false,
    });
    api(
        "POST",
        "leases:fail",
        json!({"worker_id": "w", "leases": [item]}),
    );
    api(
        "PUT",
        "tenants/default/keys/a%60b%60c%60",
        json!({"max_leased": 1}),
    );
    api("POST", "tenants/default/keys/a%60b%60c%60:pause", json!({}));
    let job = json!({"kind": "k", "queue": "held", "concurrency_key": "a`b`c`"});
    api("POST", "tenants/default/executions", job);
    api("POST", "dev/clock:advance", json!({"by": "10m"}));
    browser.shows(
        "/problems",
        &[message, "resume key a`b`c`; press “See why”"],
        &[],
    );
}

#[test]
fn deleted_and_skipped_runs_still_count() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |method, path: &str, body| call(&browser, method, path, &body);
    let next_day = || api("POST", "dev/clock:advance", json!({"by": "1d"}));
    let path = "tenants/default/schedules/nightly";
    api(
        "PUT",
        path,
        json!({"rule": {"every": "24h"}, "queue": "q", "overlap": {"policy": "skip"}}),
    );
    next_day();
    let claim = api(
        "POST",
        "queues/q/leases:claim",
        json!({"worker_id": "w", "wait_ms": 30_000}),
    );
    let lease = &claim["leases"][0];
    let id = lease["execution_id"].as_str().expect("a run");
    let item = json!({"execution_id": id, "attempt": 1, "fencing_token": lease["fencing_token"]});
    api(
        "POST",
        "leases:complete",
        json!({"worker_id": "w", "leases": [item]}),
    );
    api(
        "DELETE",
        &format!("tenants/default/executions/{id}"),
        Value::Null,
    );
    // No worker takes the next run, so the two after it are skipped.
    for _ in 0..3 {
        next_day();
    }
    let address = "/t/default/schedules/nightly";
    browser.shows(
        address,
        &[
            "1 of 3 since",
            "succeeded, no duration",
            "this list has gaps",
        ],
        &["</b> active"],
    );
    let page = browser.get(address).body;
    assert_eq!(
        page.matches("<li class=\"late\" title").count(),
        2,
        "{page}"
    );
    assert_eq!(page.matches("<a class=\"late\">").count(), 2, "{page}");
    let skips = api(
        "GET",
        &format!("{path}/occurrences?skipped=true"),
        Value::Null,
    );
    let skips = skips["items"].as_array().expect("records");
    assert!(skips.iter().all(|it| it["kind"] == "skipped"), "{skips:?}");
}

#[test]
fn schedules_that_a_shared_problem_does_not_name_are_not_green() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |method, path: &str, body| call(&browser, method, path, &body);
    let next_day = || api("POST", "dev/clock:advance", json!({"by": "1d"}));
    let path = "tenants/default/schedules/nightly";
    for number in 0..40 {
        api(
            "PUT",
            &format!("{path}-{number}"),
            json!({"rule": {"every": "24h"}, "queue": "q"}),
        );
    }
    next_day();
    next_day();
    browser.shows(
        "/t/default/schedules",
        &["nightly-39"],
        &["</b> active", "not checked"],
    );
    browser.shows(
        "/schedules",
        &["nightly-11"],
        &["</b> active", "not checked"],
    );
    // The lookups run concurrently, and each row must get its own result.
    let yearly = json!({"rule": {"every": "365d"}, "queue": "q"});
    api("PUT", &format!("{path}-35-yearly"), yearly);
    let page = browser.get("/t/default/schedules").body;
    let green = page.split("<tr").filter(|row| row.contains("</b> active"));
    let is_yearly = Vec::from_iter(green.map(|row| row.contains("nightly-35-yearly")));
    assert_eq!(is_yearly, [true], "{page}");
}
