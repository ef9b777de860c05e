//! Tests the console's pages for chains, batches and hosts, using a token that is limited to one tenant.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::tenants::TenantFixture;
use super::{Browser, TIMEOUT};

const WRITER: &[&str] = &["operator", "producer"];

impl Browser {
    /// Reloads a page until it contains `text`.
    #[track_caller]
    pub(super) fn waits_for(&self, path: &str, text: &str) {
        let began = Instant::now();
        loop {
            let page = self.get(path).body;
            if page.contains(text) {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "{path} lacks {text}: {page}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Submits a form that must succeed, and returns the address that it leads to.
    #[track_caller]
    pub(super) fn submits(&self, form: &str, fields: &[(&str, &str)]) -> String {
        let page = self.post(form, fields);
        let next = page.header("location");
        next.unwrap_or_else(|| panic!("{form}: {}", page.body))
            .to_owned()
    }
}

/// Claims one job as a worker on `host`, and reports it with `verb`. Returns the execution's id.
fn work(teams: &TenantFixture, token: &str, host: &str, verb: &str) -> String {
    let claim = json!({"worker_id": "w", "wait_ms": 30_000, "labels": {"host": host}});
    let lease = &teams.api_as(token, "POST", "queues/pay/leases:claim", &claim)["leases"][0];
    let item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"]});
    teams.api_as(
        token,
        "POST",
        &format!("leases:{verb}"),
        &json!({"worker_id": "w", "leases": [item]}),
    );
    lease["execution_id"].as_str().expect("a lease").to_owned()
}

fn schedule(teams: &TenantFixture, name: &str) -> Value {
    teams.api(
        "GET",
        &format!("tenants/billing/schedules/{name}"),
        &Value::Null,
    )
}

#[test]
fn a_chain_is_created_with_the_form_and_drawn_for_a_chosen_run() {
    let teams = TenantFixture::start();
    let team = teams.member("team", WRITER);
    let form = "/do/createSchedule?tenant=billing";
    let job = [("/queue", "pay"), ("/retry/max_attempts", "1")];
    let extract = [("/schedule_id", "extract"), ("/rule/cron", "@yearly")];
    team.submits(form, &[job, extract].concat());
    let unknown = team
        .post(form, &[("/after_schedules", "extract, nothing")])
        .body;
    assert!(unknown.contains(">Parent schedules</a>: "), "{unknown}");
    let report = [("/schedule_id", "report"), ("/after_schedules", "extract")];
    let preview = team.post(form, &[report[0], report[1], ("try", "1")]).body;
    assert!(
        preview.contains("would run after extract succeeds"),
        "{preview}"
    );
    let page = "/t/billing/schedules/report";
    team.submits(form, &[job, report].concat());
    team.shows("/schedules", &["<code>after extract</code>"], &[]);
    team.shows(page, &["id=\"chain\"", "No runs yet", "Backfill"], &[]);
    team.shows(
        "/t/billing/schedules/backup-ledger",
        &["Backfill"],
        &["id=\"chain\""],
    );

    let worker = teams.team_token("worker", &["worker"]);
    let trigger = "/do/triggerSchedule?tenant=billing&schedule=extract";
    team.submits(trigger, &[]);
    team.waits_for(page, "waiting for extract");
    let first = work(&teams, &worker, "a", "complete");
    let child = work(&teams, &worker, "a", "complete");
    team.submits(trigger, &[]);
    let second = work(&teams, &worker, "a", "fail");
    team.waits_for(page, "</b> skipped</span></span>");
    let [first_link, second_link, child_link] =
        [&first, &second, &child].map(|id| format!("/executions/{id}\""));
    team.shows(page, &[&second_link], &[&first_link]);
    team.shows(
        &format!("{page}?run={first}"),
        &[&first_link, &child_link],
        &[&second_link],
    );
    team.shows(
        &format!("{page}?run=%3Cb%3E"),
        &["That run was not found", &second_link],
        &[],
    );
}

#[test]
fn editing_and_restoring_switch_between_a_rule_and_parents() {
    let teams = TenantFixture::start();
    let team = teams.member("team", WRITER);
    let timed = json!({"rule": {"cron": "@yearly", "time_zone": "Europe/Berlin"}});
    teams.api("PUT", "tenants/billing/schedules/report", &timed);
    let edit = "/do/patchSchedule?tenant=billing&schedule=report";
    let switch = |[old_cron, cron]: [&str; 2], [old_parents, parents]: [&str; 2]| {
        let fields = [
            ("before:/rule/cron", old_cron),
            ("/rule/cron", cron),
            ("before:/after_schedules", old_parents),
            ("/after_schedules", parents),
        ];
        team.submits(edit, &fields);
    };
    switch(["@yearly", ""], ["", "backup-ledger"]);
    team.submits(edit, &[("/run_if", "failed")]);
    team.shows(
        edit,
        &["value=\"backup-ledger\"", "value=\"failed\" selected"],
        &[],
    );
    switch(["", "@monthly"], ["backup-ledger", ""]);
    assert!(schedule(&teams, "report")["after_schedules"].is_null());

    team.shows(
        "/t/billing/schedules/report/versions",
        &["after backup-ledger fails"],
        &[],
    );
    let restore = "/do/putSchedule?tenant=billing&schedule=report&generation=3";
    team.shows(
        restore,
        &["value=\"backup-ledger\"", "value=\"failed\" selected"],
        &[],
    );
}

#[test]
fn a_batch_shows_its_counts_and_is_retried_and_cancelled() {
    let teams = TenantFixture::start();
    let (team, viewer) = (
        teams.member("team", WRITER),
        teams.member("viewer", &["viewer"]),
    );
    teams.api(
        "POST",
        "tenants/default/batches",
        &json!({"description": "of another team"}),
    );
    let spec = json!({"description": "<b>March</b>", "queue": "pay", "labels": {"month": "3"}});
    let batch = teams.api("POST", "tenants/billing/batches", &spec);
    let id = batch["batch_id"].as_str().expect("an id");
    let worker = teams.team_token("worker", &["worker"]);
    let job = json!({"kind": "charge", "retry": {"max_attempts": 1}});
    teams.api(
        "POST",
        &format!("tenants/billing/executions:batch?batch={id}"),
        &json!({"items": [job, job, job]}),
    );
    let (good, bad) = (
        work(&teams, &worker, "a", "complete"),
        work(&teams, &worker, "a", "fail"),
    );

    let page = format!("/t/billing/batches/{id}");
    team.shows(
        "/batches?label=month%3D3",
        &[&page, "March", "2 of 3 finished"],
        &["<b>March"],
    );
    team.shows("/batches", &[&page], &["of another team"]);
    teams
        .admin
        .shows("/batches", &[&page, "of another team"], &[]);
    team.shows(
        &page,
        &["aria-valuenow=\"2\"", "Retry failures", "Cancel batch"],
        &["<b>March"],
    );
    team.shows(&format!("{page}?state=failed"), &[&bad], &[&good]);
    team.shows(
        &format!("/t/billing/executions/{bad}"),
        &[&format!("href=\"{page}\"")],
        &[],
    );
    viewer.shows(&page, &["2 of 3 finished"], &["/do/"]);

    let form = |call: &str| format!("/do/{call}?tenant=billing&batch={id}");
    team.submits(&form("sealBatch"), &[]);
    assert_eq!(
        team.submits(&form("retryBatch"), &[]),
        format!("{page}?done=retryBatch")
    );
    team.waits_for(&page, "1 of 3 finished");
    team.submits(&form("cancelBatch"), &[("reason", "wrong month")]);
    team.waits_for(&page, "<dt>ended</dt>");
    team.shows(&page, &["3 of 3 finished"], &["/do/"]);
}

#[test]
fn a_run_on_every_host_is_a_grid_and_a_host_is_retired() {
    let teams = TenantFixture::start();
    let team = teams.member("team", WRITER);
    let claim = |host: &str| json!({"worker_id": "w", "wait_ms": 0, "labels": {"host": host}});
    let worker = teams.team_token("worker", &["worker"]);
    for host in ["web-1", "<i>db"] {
        teams.api_as(&worker, "POST", "queues/pay/leases:claim", &claim(host));
        team.waits_for("/t/billing/hosts", host.trim_start_matches("<i>"));
    }
    teams.api("POST", "queues/other/leases:claim", &claim("shared-1"));
    team.waits_for("/t/billing/hosts", "shared-1");
    team.shows(
        "/hosts",
        &["host=web-1", "host=%3Ci%3Edb"],
        &["<i>", "host=shared-1"],
    );
    let all = teams.admin.get("/hosts").body;
    assert_eq!(all.matches("host=shared-1").count(), 1, "{all}");

    let fields = [
        ("/schedule_id", "rotate"),
        ("/rule/cron", "@yearly"),
        ("/queue", "pay"),
        ("/each", "host"),
        ("/max_parallel", "2"),
        ("/retry/max_attempts", "1"),
    ];
    team.submits("/do/createSchedule?tenant=billing", &fields);
    assert_eq!(schedule(&teams, "rotate")["max_parallel"], 2);
    team.submits("/do/triggerSchedule?tenant=billing&schedule=rotate", &[]);
    let (good, bad) = (
        work(&teams, &worker, "web-1", "complete"),
        work(&teams, &worker, "<i>db", "fail"),
    );
    let cells = [
        format!("{good}\" aria-label=\"succeeded\""),
        format!("{bad}\" aria-label=\"failed\""),
    ];
    team.shows(
        "/t/billing/schedules/rotate",
        &[&cells[0], &cells[1]],
        &["<i>", "shared-1"],
    );
    team.shows("/executions", &["rotate on web-1"], &["<i>"]);

    team.submits("/do/retireHost?tenant=billing&host=%3Ci%3Edb", &[]);
    team.shows("/hosts", &["web-1"], &["host=%3Ci%3Edb"]);
}

#[test]
fn a_host_shows_its_state_and_its_work() {
    let teams = TenantFixture::start();
    let (admin, page) = (&teams.admin, "/t/billing/hosts");
    let backup = json!({"rule": {"cron": "@yearly"}, "command": {"shell": "id", "host": "db1", "user": "root"}});
    teams.api("PUT", "tenants/billing/schedules/backup", &backup);
    let labels = json!({"host": "db1", "user": "*", "punctual.version": "9.8.7"});
    let claim = json!({"worker_id": "w", "wait_ms": 20_000, "lease_ms": 600_000, "labels": labels});
    let mut last = String::new();
    for verb in ["complete", "fail"] {
        teams.api(
            "POST",
            "tenants/billing/schedules/backup:trigger",
            &json!({}),
        );
        let lease = &teams.api("POST", "queues/cron-db1/leases:claim", &claim)["leases"][0];
        admin.waits_for(page, "state=leased\">1<");
        let mut item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"]});
        if verb == "fail" {
            item["error"] = json!({"message": "no space"});
            last = format!(
                "executions/{}",
                lease["execution_id"].as_str().expect("an id")
            );
        }
        teams.api(
            "POST",
            &format!("leases:{verb}"),
            &json!({"worker_id": "w", "leases": [item]}),
        );
    }
    let shown = [
        "online",
        "9.8.7",
        &last,
        "schedules/backup",
        "schedules?queue=cron-db1",
    ];
    admin.shows(page, &shown, &["user=", "state=leased\">1<"]);
    admin.shows(
        "/t/billing/schedules?queue=cron-db1",
        &["✓</b><b class=\"bad"],
        &[],
    );
    admin.submits("/do/signOffWorker?worker=w", &[]);
    admin.shows(page, &["offline"], &["online"]);
}
