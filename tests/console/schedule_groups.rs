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
