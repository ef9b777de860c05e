//! Tests the console with several tenants: single-tenant tokens, searching across tenants, filters and the schedule
//! form.

use serde_json::{Value, json};

use super::{Browser, Process, started};

/// A node with the tenants `default` and `billing`, and an admin who is signed in.
pub(super) struct TenantFixture {
    _node: Process,
    _data: tempfile::TempDir,
    pub(super) admin: Browser,
    pub(super) token: String,
}

impl TenantFixture {
    pub(super) fn start() -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let token = format!("punctual_{}", "7".repeat(64));
        let (file, config) = (data.path().join("token"), data.path().join("node.toml"));
        std::fs::write(&file, &token).expect("a file");
        std::fs::write(&config, format!("admin_token_file = {file:?}\n")).expect("a file");
        let (node, mut admin) = started(&data, &["--config", config.to_str().expect("a path")]);
        admin.sign_in(&token);
        let teams = Self {
            _node: node,
            _data: data,
            admin,
            token,
        };
        teams.api("PUT", "tenants/billing", &json!({}));
        for (tenant, name) in [("default", "db-backup"), ("billing", "backup-ledger")] {
            let schedule = json!({"rule": {"cron": "@yearly"}});
            teams.api(
                "PUT",
                &format!("tenants/{tenant}/schedules/{name}"),
                &schedule,
            );
        }
        teams
    }

    pub(super) fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        self.api_as(&self.token, method, path, body)
    }

    pub(super) fn api_as(&self, token: &str, method: &str, path: &str, body: &Value) -> Value {
        let headers = format!("authorization: Bearer {token}\r\n");
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let page =
            Browser::at(&self.admin.listen).ask(method, &format!("/v1/{path}"), &headers, &body);
        let page = page.expect("a response");
        assert!(page.status < 300, "{path}: {}", page.body);
        serde_json::from_str(&page.body).expect("JSON")
    }

    /// A new token for the tenant `billing` alone.
    pub(super) fn team_token(&self, name: &str, roles: &[&str]) -> String {
        let spec = json!({"token": name, "roles": roles, "tenants": ["billing"], "payloads": true});
        let created = self.api("POST", "tokens", &spec);
        created["secret"].as_str().expect("a secret").to_owned()
    }

    /// Returns a browser signed in with a new token for the tenant `billing`.
    pub(super) fn member(&self, name: &str, roles: &[&str]) -> Browser {
        let mut browser = Browser::at(&self.admin.listen);
        browser.sign_in(&self.team_token(name, roles));
        browser
    }

    fn submit(&self, tenant: &str, id: &str, customer: &str) {
        let job = json!({"execution_id": id, "kind": "charge", "queue": "pay", "labels": {"customer": customer}, "retry": {"max_attempts": 1}});
        self.api("POST", &format!("tenants/{tenant}/executions"), &job);
    }
}

impl Browser {
    /// Follows redirects, and checks that the page has everything in `present` and nothing in `absent`.
    #[track_caller]
    pub(super) fn shows(&self, path: &str, present: &[&str], absent: &[&str]) {
        let page = self.get(path);
        if let Some(next) = page.header("location") {
            return self.shows(next, present, absent);
        }
        assert_eq!(page.status, 200, "{path}: {}", page.body);
        for text in present {
            assert!(
                page.body.contains(text),
                "{path} lacks {text}: {}",
                page.body
            );
        }
        for text in absent {
            assert!(
                !page.body.contains(text),
                "{path} has {text}: {}",
                page.body
            );
        }
    }
}

#[test]
fn a_tenant_bound_token_opens_in_its_tenant_and_an_admin_sees_all() {
    let teams = TenantFixture::start();
    let team = teams.member("team", &["operator"]);
    let own = [
        "\"/t/billing/schedules\"",
        "\"/t/billing/executions\"",
        "\"/t/billing/dead-letters\"",
    ];
    for path in ["/", "/queues", "/schedules", "/executions", "/dead-letters"] {
        team.shows(path, &own, &["/t/default/", "All tenants"]);
    }
    team.shows("/find?q=backup", &["backup-ledger"], &["db-backup"]);

    let admin = &teams.admin;
    admin.shows("/", &["<a href=\"/schedules\">2</a>"], &[]);
    admin.shows(
        "/schedules",
        &["db-backup", "backup-ledger", "in all tenants"],
        &[],
    );
    admin.shows(
        "/find?q=BACKUP&tenant=default",
        &["db-backup", "backup-ledger"],
        &[],
    );
    admin.shows(
        "/find?q=ledger&tenant=default",
        &["backup-ledger"],
        &["db-backup"],
    );
    let switch = ["/t/default/schedules?state=active", "in tenant billing"];
    admin.shows("/t/billing/schedules?state=active", &switch, &["db-backup"]);
    admin.shows("/queues?tenant=billing", &own, &[]);
}

#[test]
fn executions_are_found_by_label_and_time_and_failures_are_readable() {
    let teams = TenantFixture::start();
    let admin = &teams.admin;
    teams.submit("billing", "run-a", "42");
    let claim = teams.api(
        "POST",
        "queues/pay/leases:claim",
        &json!({"worker_id": "w", "wait_ms": 30_000}),
    );
    let lease = &claim["leases"][0];
    let error =
        json!({"type": "Declined", "message": "card 4242", "details": {"stack": "at <a>\nat b"}});
    let item = json!({"execution_id": "run-a", "attempt": 1, "fencing_token": lease["fencing_token"], "error": error});
    teams.api(
        "POST",
        "leases:fail",
        &json!({"worker_id": "w", "leases": [item]}),
    );
    teams.submit("default", "run-b", "42");
    teams.submit("default", "run-c", "7");

    admin.shows("/", &["charge failed: Declined: card 4242"], &[]);
    admin.shows("/dead-letters", &["/t/billing/dead-letters/"], &[]);
    admin.shows("/find?q=run-a&tenant=default", &["at &lt;a&gt;\nat b"], &[]);
    let found = ["run-a", "run-b", "name=\"label\" value=\"customer=42\""];
    admin.shows("/find?q=customer%3D42", &found, &["run-c"]);
    admin.shows("/executions?state=failed", &["run-a"], &["run-b"]);
    admin.shows("/executions?due_from=24h", &["run-a", "value=\"24h\""], &[]);
    admin.shows(
        "/executions?due_to=2001-02-03+04:05",
        &["No matches"],
        &["run-a"],
    );
    admin.shows(
        "/executions?due_to=soon",
        &["role=\"alert\"", "value=\"soon\""],
        &[],
    );

    // The list's bulk cancel action uses exactly the list's current filters.
    admin.shows(
        "/t/default/executions?state=ready&label=customer%3D7",
        &["/filter/state=ready"],
        &[],
    );
    admin.shows(
        "/t/default/executions?state=succeeded&queue=pay",
        &[],
        &["Cancel all"],
    );
    let form = "/do/createOperation?/action=cancel&/tenant=default&/filter/state=waiting,ready&/filter/label=customer%3D7";
    let preview = admin.post(form, &[("try", "1")]).body;
    assert!(
        preview.contains("<h1>Cancel executions")
            && preview.contains("affect 1 item, starting with run-c"),
        "{preview}"
    );
}

#[test]
fn the_schedule_form_marks_every_invalid_field_and_replaces_labels_and_headers() {
    let teams = TenantFixture::start();
    let (admin, form) = (&teams.admin, "/do/createSchedule?tenant=billing");
    let wrong = [
        ("/schedule_id", "Not a name"),
        ("/labels", "no separator"),
        ("/rule/cron", "61 * * * *"),
        ("/rule/time_zone", "Europe/Nowhere"),
        ("/payload", "{"),
        ("/priority", "12"),
        ("/timeouts/attempt", "soon"),
    ];
    let page = admin.post(form, &wrong).body;
    assert_eq!(
        page.matches("class=\"wrong\"").count(),
        wrong.len(),
        "{page}"
    );

    let fields = [
        ("/schedule_id", "ping"),
        ("/labels", "team=a\r\ncustomer = 42"),
        ("/rule/cron", "@yearly"),
        ("/http/url", "https://example.com/"),
        ("/http/method", "PUT"),
        ("/http/expect", "200, 404"),
        ("/http/headers", "x-a: 1\r\nx-b: http://b"),
    ];
    assert_eq!(admin.post(form, &fields).status, 303);
    let edit = [("/labels", "customer=43"), ("/http/headers", "x-b: 2")];
    let saved = admin.post("/do/patchSchedule?tenant=billing&schedule=ping", &edit);
    assert_eq!(saved.status, 303, "{}", saved.body);
    let schedule = teams.api("GET", "tenants/billing/schedules/ping", &Value::Null);
    assert_eq!(schedule["labels"], json!({"customer": "43"}));
    assert_eq!(schedule["http"]["headers"], json!({"x-b": "2"}));
    assert_eq!(schedule["http"]["method"], "PUT");
    assert_eq!(schedule["http"]["expect"], json!([200, 404]));
    let form = "/do/patchSchedule?tenant=billing&schedule=ping";
    admin.shows(form, &["value=\"200, 404\""], &[]);

    // Clearing one recipient keeps the other, and clearing the last one ends the notifications.
    let url = "https://example.com/hook";
    let channel = json!({"type": "webhook", "url": url});
    teams.api("PUT", "tenants/billing/channels/ops", &channel);
    let notify = |[url_before, url]: [&str; 2], [before, channels]: [&str; 2]| {
        let fields = [
            ("before:/notify/http/url", url_before),
            ("/notify/http/url", url),
            ("before:/notify/channels", before),
            ("/notify/channels", channels),
        ];
        let saved = admin.post(form, &fields);
        assert_eq!(saved.status, 303, "{}", saved.body);
        teams.api("GET", "tenants/billing/schedules/ping", &Value::Null)["notify"].clone()
    };
    assert_eq!(notify(["", url], ["", "ops"])["http"]["url"], url);
    let left = notify([url, ""], ["ops", "ops"]);
    assert!(left["channels"] == json!(["ops"]) && left["http"].is_null());
    assert_eq!(notify(["", ""], ["ops", ""]), json!({}));
}

#[test]
fn a_selection_across_tenants_does_only_the_steps_that_were_confirmed() {
    let teams = TenantFixture::start();
    let admin = &teams.admin;
    teams.submit("billing", "run-a", "42");
    teams.submit("default", "run-b", "42");
    admin.shows("/find?q=CHARG", &["run-a", "run-b"], &["db-backup"]);
    admin.shows("/?tenant=billing", &["backup-ledger"], &["db-backup"]);
    let selected = [
        ("item", "billing/run-a"),
        ("item", "default/run-b"),
        ("item", "default/gone"),
    ];
    let plan = admin.post(
        "/do/selected",
        &[selected.as_slice(), &[("verb", "Cancel")]].concat(),
    );
    assert!(plan.body.contains("Cancel 2 executions"), "{}", plan.body);
    admin.shows("/executions?state=ready", &["run-a", "run-b"], &[]);

    let confirm = |item: &str| {
        let fields = [
            ("idempotency-key", "k"),
            ("item", item),
            ("reason", "a duplicate"),
        ];
        admin.post("/do/selected", &fields).body
    };
    assert!(confirm(&plan.hidden("item")).contains("succeeded for 1 of 1"));
    admin.shows("/executions?state=cancelled", &["run-a"], &["run-b"]);
    admin.shows(
        "/t/billing/executions/run-a",
        &["a duplicate", "Run again"],
        &[],
    );
    // Starting the execution fails, because it finished after the confirmation page was shown.
    assert!(confirm("start/billing/run-a").contains("succeeded for 0 of 1"));
    // A second click creates no second execution.
    for _ in 0..2 {
        let page = confirm("rerun/billing/run-a");
        assert!(page.contains("Started again as"), "{page}");
    }
    let open = teams.api(
        "GET",
        "tenants/billing/executions?state=ready",
        &Value::Null,
    );
    assert_eq!(open["items"].as_array().map(Vec::len), Some(1));
    assert_eq!(open["items"][0]["replay_of"], "run-a");
}

#[test]
fn a_refreshed_page_is_not_shared_between_tokens_with_different_collections() {
    let fixture = TenantFixture::start();
    let [owner, other] = ["one", "two"].map(|name| {
        let spec = json!({"token": name, "roles": ["producer"], "tenants": ["billing"], "collections": [name], "payloads": true});
        let created = fixture.api("POST", "tokens", &spec);
        created["secret"].as_str().expect("a secret").to_owned()
    });
    let manifest =
        json!({"kind": "Schedule", "name": "billing/job", "spec": {"rule": {"cron": "@daily"}}});
    let request = json!({"collection": "one", "manifests": [manifest]});
    let plan = fixture.api_as(&owner, "POST", "plans", &request);
    let path = format!("/plans/{}", plan["plan_id"].as_str().expect("an id"));
    for (token, status) in [(owner, 200), (other, 404)] {
        let mut browser = Browser::at(&fixture.admin.listen);
        browser.sign_in(&token);
        let page = browser.ask("GET", &path, "sec-fetch-dest: empty\r\n", "");
        assert_eq!(page.expect("a response").status, status);
    }
}

#[test]
fn a_team_sees_the_drift_of_its_own_collection() {
    let fixture = TenantFixture::start();
    for name in ["ours", "theirs"] {
        let manifest = json!({"kind": "Schedule", "name": format!("billing/{name}"), "spec": {"rule": {"cron": "@daily"}}});
        let request = json!({"collection": name, "manifests": [manifest]});
        let plan = fixture.api("POST", "plans", &request);
        let apply = format!("plans/{}:apply", plan["plan_id"].as_str().expect("an id"));
        fixture.api("POST", &apply, &json!({"plan_hash": plan["plan_hash"]}));
    }
    let spec = json!({"token": "team", "roles": ["operator"], "tenants": ["billing"], "collections": ["ours"]});
    let created = fixture.api("POST", "tokens", &spec);
    let mut browser = Browser::at(&fixture.admin.listen);
    browser.sign_in(created["secret"].as_str().expect("a secret"));
    let page = browser.get("/drift").body;
    assert!(page.contains("in others may still need"), "{page}");
    let page = browser.get("/drift?sync=all").body;
    assert!(page.contains("Schedule/billing/ours"), "{page}");
    assert!(!page.contains("theirs"), "{page}");
}
