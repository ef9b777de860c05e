//! Tests that the console shows a schedule group as one row, and finds a schedule by its key.

use serde_json::json;

use super::tenants::TenantFixture;

#[test]
fn a_group_is_one_row_and_a_key_leads_to_its_schedule() {
    let teams = TenantFixture::start();
    let (id, rule) = (
        "send-digest-9a82f7b0-989bd3c1a4d89650ace98279cef45eb5",
        json!({"cron": "@yearly"}),
    );
    let items = json!([
        {"schedule_id": id, "schedule_group": "send_digest", "schedule_key": "user:42", "rule": rule},
        {"schedule_id": "second-member", "schedule_group": "send_digest", "rule": rule},
        {"schedule_id": "payroll", "rule": rule},
    ]);
    teams.api(
        "POST",
        "tenants/billing/schedules:batch",
        &json!({"items": items}),
    );
    let admin = &teams.admin;
    for list in ["/schedules", "/t/billing/schedules"] {
        let shown = ["?schedule_group=send_digest", "\"Schedules\">2<", "payroll"];
        admin.shows(list, &shown, &["user:42", "second-member"]);
    }
    admin.shows(
        "/t/billing/schedules?schedule_group=send_digest",
        &["user:42", "second-member"],
        &["payroll"],
    );
    admin.shows(
        "/schedules?schedule_key=user%3A42",
        &[id],
        &["second-member"],
    );
    let page = format!("/t/billing/schedules/{id}");
    let found = admin.get("/find?q=user%3A42");
    assert_eq!(found.header("location"), Some(page.as_str()));
    let list = "/t/billing/schedules?schedule_group=send_digest";
    assert_eq!(
        admin.get("/find?q=send_digest").header("location"),
        Some(list)
    );
    admin.shows(&page, &["<h1>user:42</h1>"], &[]);
}

#[test]
fn a_bulk_pause_has_a_button_that_resumes_only_its_schedules() {
    let teams = TenantFixture::start();
    for key in ["own", "plain"] {
        let path = format!("tenants/billing/schedules/digest={key}");
        teams.api("PUT", &path, &json!({"rule": {"cron": "@yearly"}}));
    }
    teams.api(
        "POST",
        "tenants/billing/schedules/digest=own:pause",
        &json!({}),
    );
    let all = json!({"action": "pause_schedules", "tenant": "billing", "filter": {}, "schedule_group": "digest"});
    let started = teams.api("POST", "operations", &all);
    let id = started["operation"].as_str().expect("an id");
    let page = format!("/operations/{id}");
    teams.admin.waits_for(&page, "Resume these schedules");
    let body = teams.admin.get(&page).body;
    let form = body
        .split('"')
        .find(|it| it.starts_with("/do/createOperation"));
    let form = form
        .expect("the button")
        .replace("&#38;", "&")
        .replace("&amp;", "&");
    let resume = teams.admin.submits(&form, &[]);
    teams.admin.waits_for(&resume, "1 done, 0 remaining");
    for (key, state) in [("own", "paused"), ("plain", "active")] {
        let path = format!("tenants/billing/schedules/digest={key}");
        assert_eq!(
            teams.api("GET", &path, &json!(null))["status"]["state"],
            state
        );
    }
}

#[test]
fn a_pending_plan_shows_that_an_old_job_would_run() {
    let teams = TenantFixture::start();
    let manifest = json!({"kind": "Schedule", "name": "billing/once", "spec": {"rule": {"at": "2020-01-01T00:00:00Z"}}});
    let plan = teams.api(
        "POST",
        "plans",
        &json!({"collection": "c", "manifests": [manifest]}),
    );
    let page = format!("/plans/{}", plan["plan_id"].as_str().expect("an id"));
    teams
        .admin
        .shows(&page, &["billing/once: rule.at", "the job runs now"], &[]);
}
