//! Tests the console's pages for a sequence: its order, the blocker of a job, and continuing after a failure.

use serde_json::json;

use super::tenants::TenantFixture;

#[test]
fn a_held_sequence_is_listed_in_order_and_continues_when_its_dead_letter_is_discarded() {
    let teams = TenantFixture::start();
    let ids = ["event-9", "event-10", "event-11"];
    let member = |id: &str| json!({"execution_id": id, "kind": "apply", "queue": "pay", "sequence": {"key": "<a&b> "}});
    let items = json!({"items": ids.map(member)});
    teams.api("POST", "tenants/billing/executions:batch", &items);
    let (team, viewer) = (
        teams.member("team", &["operator"]),
        teams.member("eve", &["viewer"]),
    );
    let list = "/t/billing/executions?sequence=%3Ca%26b%3E%20";
    let (first, last) = (
        "/t/billing/executions/event-9",
        "/t/billing/executions/event-11",
    );
    team.shows(
        last,
        &[list, "waits behind", first],
        &["<a&b>", "is held", "Retry now"],
    );

    let claim = json!({"worker_id": "w", "wait_ms": 30_000});
    let lease = &teams.api("POST", "queues/pay/leases:claim", &claim)["leases"][0];
    let item = json!({"execution_id": "event-9", "attempt": 1, "fencing_token": lease["fencing_token"], "retryable": false});
    teams.api(
        "POST",
        "leases:fail",
        &json!({"worker_id": "w", "leases": [item]}),
    );
    let buttons = ["Replay it", "Discard it"];
    for page in [list, first, last] {
        team.shows(page, &buttons, &["Cancel all that match"]);
        viewer.shows(page, &["The sequence is held"], &buttons);
    }
    team.shows(
        "/problems",
        &["/do/rerunProblem?", "state=dead_lettered"],
        &[],
    );
    let page = team.get(list).body;
    let rows = ids.map(|id| page.find(&format!("<code>{id}</code>")).expect("a row"));
    assert!(rows.is_sorted(), "{page}");

    let discard = "/do/deleteExecution?tenant=billing&execution=event-9";
    assert!(page.contains("/do/deleteExecution?"), "{page}");
    team.submits(discard, &[("idempotency-key", "k")]);
    team.shows(list, &["event-10"], &["event-9", "is held"]);
}
