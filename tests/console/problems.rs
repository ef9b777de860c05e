//! Tests the console's list of problems: acknowledging many at once, and the notice of deadlines.

use serde_json::json;

use super::tenants::TenantFixture;

#[test]
fn many_problems_are_acknowledged_within_the_shown_tenant() {
    let teams = TenantFixture::start();
    for (tenant, queue) in [("billing", "mail"), ("billing", "pay"), ("default", "mail")] {
        let job = json!({"kind": format!("{tenant}-{queue}-job"), "queue": queue});
        teams.api("POST", &format!("tenants/{tenant}/executions"), &job);
        let claim = json!({"worker_id": "w", "wait_ms": 30_000});
        let lease =
            &teams.api("POST", &format!("queues/{queue}/leases:claim"), &claim)["leases"][0];
        let item = json!({
            "execution_id": lease["execution_id"], "attempt": 1,
            "fencing_token": lease["fencing_token"], "retryable": false,
        });
        teams.api(
            "POST",
            "leases:fail",
            &json!({"worker_id": "w", "leases": [item]}),
        );
    }
    let (admin, list) = (&teams.admin, "/problems?tenant=billing");
    let page = admin.get(list).body;
    let form = page
        .split('"')
        .find(|it| it.starts_with("/do/acknowledgeProblems"));
    let form = form
        .expect("a button")
        .replace("&amp;", "&")
        .replace("&#38;", "&");
    let unfiltered = admin.post(&form, &[("idempotency-key", "a"), ("/queue", "")]);
    assert!(
        unfiltered
            .body
            .contains("must be true to acknowledge every problem")
    );
    let done = admin.post(&form, &[("idempotency-key", "b"), ("/queue", "mail")]);
    assert!(done.header("location").is_some(), "{}", done.body);
    admin.shows(
        "/problems",
        &["billing-pay-job", "default-mail-job"],
        &["billing-mail-job"],
    );
    let viewer = teams.member("eve", &["viewer"]);
    viewer.shows(list, &["billing-pay-job"], &["Acknowledge many"]);
}

#[test]
fn a_calendar_that_has_run_out_is_a_deadline() {
    let teams = TenantFixture::start();
    let dates = json!({"exclude_dates": ["2020-01-01", "2020-12-25"]});
    teams.api("PUT", "tenants/billing/calendars/bank", &dates);
    let schedule = json!({"rule": {"cron": "@yearly", "calendars": ["bank"]}});
    teams.api("PUT", "tenants/billing/schedules/payroll", &schedule);
    for path in ["/", "/problems", "/t/billing/schedules/payroll"] {
        let notice = "Calendar bank lists no dates after 2020-12-25";
        teams.admin.shows(path, &[notice], &[]);
    }
}
