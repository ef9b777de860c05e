//! Tests the controls of the forms for schedules and channels, the page of a command's run, and the menu.

use serde_json::{Value, json};

use super::Browser;
use super::tenants::TenantFixture;

const NEW: &str = "/do/createSchedule?tenant=billing";
const EDIT: &str = "/do/patchSchedule?tenant=billing&schedule=dump";
const DUMP: &str = "tenants/billing/schedules/dump";

#[test]
fn the_controls_write_a_rule_and_keep_an_untouched_one() {
    let teams = TenantFixture::start();
    let team = teams.member("team", &["operator", "producer"]);
    let rule = || teams.api("GET", DUMP, &Value::Null)["rule"].clone();
    let edit = |[cron, every]: [&str; 2], controls: &[(&str, &str)]| {
        let stored = [
            ("before:/rule/cron", cron),
            ("/rule/cron", cron),
            ("before:/rule/every", every),
            ("/rule/every", every),
        ];
        team.submits(EDIT, &[stored.as_slice(), controls].concat());
        rule()
    };
    let weekend = json!({"cron": "05 9 * * 6,0", "dst_gap": "skip", "jitter": "5m"});
    let before = teams.api("PUT", DUMP, &json!({"rule": weekend}))["rule"].clone();
    let shown = ["\"weekly\" checked", "\"SUN\" checked", "value=\"09:05\""];
    team.shows(EDIT, &shown, &["\"MON\" checked", "no time_zone"]);
    let weekly = [
        ("when", "weekly"),
        ("when_time", "09:05"),
        ("when_day", "SAT"),
        ("when_day", "SUN"),
    ];
    assert_eq!(edit(["05 9 * * 6,0", ""], &weekly), before);

    // Settings that only the earlier kind of rule accepts must not block the change.
    let interval = [
        ("when", "interval"),
        ("when_count", "90"),
        ("when_unit", "m"),
    ];
    assert_eq!(edit(["05 9 * * 6,0", ""], &interval)["every"], "1h30m");
    team.shows("/t/billing/schedules/dump", &["anchor: <time"], &[]);
    let monthly = [
        ("when", "monthly"),
        ("when_time", "23:30"),
        ("when_date", "L"),
    ];
    let after = edit(["", "1h30m"], &monthly);
    assert_eq!(after["cron"], "30 23 L * *");
    assert_eq!(after["jitter"], "5m");

    let tokyo = "CRON_TZ=Asia/Tokyo 30 9 * * *";
    teams.api("PUT", DUMP, &json!({"rule": {"cron": tokyo}}));
    assert_eq!(edit([tokyo, ""], &monthly)["time_zone"], "Asia/Tokyo");
    team.shows(
        "/t/billing/schedules",
        &["At 23:30, on the last day", "(Asia/Tokyo)"],
        &[],
    );
    let once = json!({"at": "2040-01-01T10:00:00", "time_zone": "Asia/Tokyo"});
    teams.api("PUT", DUMP, &json!({"rule": once}));
    team.shows("/t/billing/schedules", &["01:00:00"], &["Asia/Tokyo"]);

    let live = team.post(NEW, &[monthly.as_slice(), &[("try", "rule")]].concat());
    assert!(
        live.body.contains("At 23:30, on the last day") && !live.body.contains("<form"),
        "{}",
        live.body
    );
    assert_eq!(live.body.matches("23:30:00").count(), 3);
    let wrong = team.post(NEW, &weekly[..2]).body;
    assert!(wrong.contains("When</a>: choose at least one"), "{wrong}");
}

#[test]
fn the_form_asks_once_for_a_host_and_knows_the_alerts_of_the_tenant() {
    let teams = TenantFixture::start();
    let team = teams.member("team", &["operator", "producer"]);
    for name in ["ops", "chat"] {
        let channel = json!({"type": "slack", "url": "https://chat.example.com/hook"});
        teams.api("PUT", &format!("tenants/billing/channels/{name}"), &channel);
    }
    team.shows(NEW, &["value=\"ops\"> ops"], &["already cover"]);
    let alerts = json!({"on": ["problems"], "channels": ["ops"]});
    teams.api("PUT", "tenants/billing/notify", &alerts);
    team.shows(NEW, &["already cover this schedule, and go to ops"], &[]);

    let fields = [
        ("/schedule_id", "dump"),
        ("job_type", "command"),
        ("/command/shell", "echo starting; pg_dump shop"),
        ("when", "daily"),
        ("when_time", "02:00"),
        ("/notify/channels", "ops"),
        ("/notify/channels", "chat"),
        ("/notify/channels", ""),
    ];
    let asked = team.post(NEW, &fields);
    assert!(
        asked.body.contains(">Choose a host</a>") && !asked.body.contains("--host"),
        "{}",
        asked.body
    );
    let answer = asked.hidden("asked-for-host");
    let again = [fields.as_slice(), &[("asked-for-host", answer.as_str())]].concat();
    let page = team.submits(NEW, &again);
    let absent = ["--host", "no time_zone", "due at 2"];
    team.shows(&page, &["pg_dump · At 02:00", "choose a Host"], &absent);
    let stored = teams.api("GET", DUMP, &Value::Null);
    assert_eq!(stored["rule"]["cron"], "0 2 * * *");
    assert_eq!(
        stored["notify"]["channels"].as_array().map(Vec::len),
        Some(2)
    );
}

#[test]
fn a_channel_gets_only_the_fields_of_its_type_and_warns_about_its_address() {
    let teams = TenantFixture::start();
    let (admin, form) = (&teams.admin, "/do/putChannel?tenant=default");
    let url = format!("http://{}/hook", admin.listen);
    let fields = [
        ("/channel", "ops"),
        ("/type", "slack"),
        ("/url", url.as_str()),
        ("/from", "left@example.com"),
    ];
    let rejected = admin.post(form, &fields).body;
    assert!(rejected.contains("does not apply"), "{rejected}");
    let fields = [fields.as_slice(), &[("by-type", "1")]].concat();
    let saved = admin.post(form, &fields);
    assert!(
        saved.body.contains("was saved, but") && saved.body.contains("private network"),
        "{}",
        saved.body
    );
    assert_eq!(saved.hidden("saved"), "ops");
    let other = admin.post(form, &fields).body;
    assert!(other.contains("a channel with this name exists"), "{other}");
    let again = [fields.as_slice(), &[("saved", "ops"), ("test", "1")]].concat();
    let tested = admin.post(form, &again).body;
    assert!(tested.contains("but the test failed"), "{tested}");
}

/// The lists of plans and of drift check every managed resource, which is too slow for a menu.
#[test]
fn plans_and_drift_unfold_without_checking_every_resource() {
    let teams = TenantFixture::start();
    let are_folded = || {
        let page = teams.admin.get("/queues").body;
        let (_, folded) = page.split_once("<summary>More").expect("a folded menu");
        [">Plans</a>", ">Drift</a>"].map(|link| folded.contains(link))
    };
    let responses = |route: &str| {
        let headers = format!("authorization: Bearer {}\r\n", teams.token);
        let metrics = Browser::at(&teams.admin.listen).ask("GET", "/metrics", &headers, "");
        let metrics = metrics.expect("a response").body;
        let name = format!("punctual_http_requests_total{{route=\"{route}\",status=\"2xx\"}} ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&name));
        count.expect("a counter").parse::<u64>().expect("a number")
    };
    assert_eq!(are_folded(), [true, true]);
    let manifest =
        json!({"kind": "Schedule", "name": "billing/job", "spec": {"rule": {"cron": "@daily"}}});
    let request = json!({"collection": "one", "manifests": [manifest]});
    let plan = teams.api("POST", "plans", &request);
    assert_eq!(are_folded(), [false, true]);
    let apply = format!("plans/{}:apply", plan["plan_id"].as_str().expect("an id"));
    teams.api("POST", &apply, &json!({"plan_hash": plan["plan_hash"]}));
    let [plans, drift, resources] = ["listPlans", "listDrift", "listResources"].map(responses);
    assert_eq!(are_folded(), [false, false]);
    assert_eq!(
        ["listPlans", "listDrift", "listResources"].map(responses),
        [plans, drift, resources + 1]
    );
}

#[test]
fn a_failed_command_is_shown_as_text_and_unfolds_the_dead_letters() {
    let teams = TenantFixture::start();
    let team = teams.member("team", &["operator", "producer"]);
    let is_folded = |title: &str| {
        let page = team.get("/").body;
        let (_, folded) = page.split_once("<summary>More").expect("a folded menu");
        folded.contains(&format!(">{title}</a>"))
    };
    assert!(is_folded("Dead letters") && is_folded("Batches") && !is_folded("Schedules"));
    let command = json!({"argv": ["ls", "<a b>"], "host": "db1"});
    let run = json!({"execution_id": "run", "command": command});
    teams.api("POST", "tenants/billing/executions", &run);
    let claim = json!({"worker_id": "w", "wait_ms": 30_000, "labels": {"host": "db1", "command-user": "optional"}});
    let worker = teams.team_token("worker", &["worker"]);
    let lease = &teams.api_as(&worker, "POST", "queues/cron-db1/leases:claim", &claim)["leases"][0];
    team.shows("/t/billing/executions", &["so far"], &[]);
    let error = json!({"type": "ExitStatus", "message": "gone", "details": {"exit_code": 3}});
    let item = json!({"execution_id": "run", "attempt": 1, "fencing_token": lease["fencing_token"], "error": error});
    teams.api_as(
        &worker,
        "POST",
        "leases:fail",
        &json!({"worker_id": "w", "leases": [item]}),
    );
    assert!(!is_folded("Dead letters") && is_folded("Batches"));

    let page = team.get("/t/billing/executions/run").body;
    let (plain, technical) = page.split_once("Technical details").expect("details");
    for text in [
        ">ls &#39;&#60;a b&#62;&#39;</pre>",
        "Host</dt><dd>db1",
        "Exit code</dt><dd>3",
    ] {
        assert!(plain.contains(text), "{text}: {plain}");
    }
    for text in ["fencing token", "exit_code", "argv"] {
        assert!(technical.contains(text) && !plain.contains(text), "{text}");
    }
}

#[test]
fn a_queue_outside_the_scope_is_an_error_of_its_field() {
    let teams = TenantFixture::start();
    let spec = json!({"token": "ada", "roles": ["producer"], "queues": ["billing-*"]});
    let created = teams.api("POST", "tokens", &spec);
    let mut ada = Browser::at(&teams.admin.listen);
    ada.sign_in(created["secret"].as_str().expect("a secret"));
    let page = ada.post(NEW, &[("/rule/cron", "@daily")]).body;
    let error = "Queue</a>: you may not use the queue default; enter one of your queues: billing-*";
    assert!(page.contains(error), "{page}");
}

#[test]
fn signing_out_keeps_a_pasted_token() {
    let teams = TenantFixture::start();
    let parent = teams.team_token("ada", &["viewer"]);
    let derived = teams.api_as(&parent, "POST", "tokens:mint", &json!({}));
    let secret = derived["secret"].as_str().expect("a secret");
    let mut browser = Browser::at(&teams.admin.listen);
    let welcome = browser.post("/sign-in", &[("token", secret)]);
    let cookie = welcome.header("set-cookie").expect("a session");
    browser.cookie = cookie.split(';').next().unwrap_or_default().to_owned();
    browser.shows("/t/billing/schedules", &["backup-ledger"], &[]);
    let gone = browser.post("/sign-out", &[]);
    assert!(
        gone.header("set-cookie")
            .is_some_and(|it| it.contains("Max-Age=0"))
    );
    let own = teams.api_as(secret, "GET", "tokens:self", &Value::Null);
    assert_eq!(own["parent"], "ada");
}
