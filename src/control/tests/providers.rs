//! Tests managing jobs in external schedulers (providers), using a fake provider and worker. This file covers plans,
//! their steps (single changes at a provider), and the conditions that block steps.

mod drift;
mod health;
mod health_under_faults;
mod job_migration;
mod made_good;
mod outage;
mod policy_checks;
mod tenant_tokens;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use punctual_base::time::Millis;
use punctual_handlers::testing::each;
use punctual_handlers::testing::user::{TestUser, with};

const A: &str = "/v1/resources/Schedule%2Fdefault%2Fa";

fn provider(name: &str) -> Value {
    json!({"kind": "Provider", "name": name, "region": "eu", "spec": {"type": "pg_cron", "cluster": "one", "scan_every": "1m", "soak": "2m"}})
}

fn job(name: &str, sql: &str) -> Value {
    json!({"kind": "Schedule", "name": format!("default/{name}"), "provider": "pg", "external_name": name, "spec": {"cron": "* * * * *", "sql": sql}})
}

fn policy(rules: Value) -> Value {
    with(json!({"kind": "Policy", "name": "p"}), "spec.rules", rules)
}

/// An in-memory external scheduler, and the worker that applies Punctual's changes to it.
struct FakeProvider {
    admin: TestUser,
    name: &'static str,
    jobs: BTreeMap<String, Value>,
}

impl Drop for FakeProvider {
    fn drop(&mut self) {
        let report =
            punctual_state::verify::verify(self.admin.0.api.replica.view().0.as_ref()).unwrap();
        assert!(
            std::thread::panicking() || report.problems.is_empty(),
            "{report:?}"
        );
    }
}

impl FakeProvider {
    async fn of(admin: TestUser, name: &'static str) -> Self {
        admin.apply(json!([provider(name)]), &[]).await;
        Self {
            admin,
            name,
            jobs: BTreeMap::new(),
        }
    }

    /// Creates a fake external scheduler and applies these manifests. Its worker has not yet made any of the resulting
    /// changes.
    async fn with(manifests: Value) -> Self {
        let site = Self::of(TestUser::admin().await, "pg").await;
        site.admin.apply(manifests, &[]).await;
        site
    }

    fn now(&self) -> String {
        self.admin.0.api.leader.now().to_rfc3339()
    }

    fn wait(&self, seconds: u64) {
        self.admin.0.wait(Millis::secs(seconds));
    }

    async fn post(&self, call: &str, body: Value) -> Value {
        let path = format!("/v1/queues/sys.provider.{}/{call}", self.name);
        self.admin
            .ask("POST", &path, with(body, "worker_id", json!("w")))
            .await
            .must(200)
            .body
    }

    async fn claim(&self, kind: &str) -> Option<Value> {
        let claimed = self
            .post(
                "leases:claim",
                json!({"kinds": [kind], "max": 1, "wait_ms": 0, "lease_ms": 5_000}),
            )
            .await;
        claimed["leases"].get(0).cloned()
    }

    async fn send(&self, call: &str, lease: &Value, mut body: Value) -> Value {
        for field in ["execution_id", "attempt", "fencing_token"] {
            body["lease"][field] = lease[field].clone();
        }
        self.post(call, body).await
    }

    /// Reports the job's state in the external scheduler to Punctual. Returns the write that the worker should send to
    /// that scheduler.
    async fn report(&self, lease: &Value, sent: Value) -> Value {
        let job = self.jobs.get(lease["payload"]["name"].as_str().unwrap());
        self.send(
            "steps:report",
            lease,
            json!({"job": job, "absent": job.is_none(), "sent": sent}),
        )
        .await["send"]
            .take()
    }

    /// Claims the next pending change to the external scheduler. Returns its lease, and the write to send to that
    /// scheduler.
    async fn begin(&self) -> (Value, Value) {
        let lease = self.claim("sys.step").await.expect("a step");
        let call = self.report(&lease, Value::Null).await;
        (lease, call)
    }

    fn write(&mut self, call: &Value) {
        let (name, mut job) = (
            call["name"].as_str().unwrap(),
            json!({"changed_at": self.now()}),
        );
        for field in ["name", "spec", "enabled", "owner", "fence"] {
            job[field] = call[field].clone();
        }
        self.jobs.remove(name);
        self.jobs
            .extend((call["delete"] == false).then(|| (name.to_owned(), job)));
    }

    async fn step(&mut self) -> bool {
        let Some(lease) = self.claim("sys.step").await else {
            return false;
        };
        let call = self.report(&lease, Value::Null).await;
        if !call.is_null() {
            self.write(&call);
            assert!(
                self.report(&lease, json!({"outcome": "applied"}))
                    .await
                    .is_null()
            );
        }
        true
    }

    /// Advances the clock by `seconds`, then makes every change to the external scheduler that is due.
    async fn work(&mut self, seconds: u64) {
        self.wait(seconds);
        while self.step().await {}
    }

    /// Advances the clock so that a crashed worker's lease expires, and its job can be claimed again.
    async fn lose_lease(&self, seconds: u64) {
        self.wait(seconds - 1);
        self.admin.0.settled().await;
        self.wait(1);
    }

    async fn health(&self) -> Value {
        self.admin.get(&format!("{A}/health")).await
    }

    async fn steer(&self, action: &str) {
        self.admin
            .ask("POST", &format!("{A}:steer"), json!({"action": action}))
            .await
            .must(200);
    }

    async fn evidence(&self) -> String {
        self.admin
            .get("/v1/audit?tenant=default&object=step,move")
            .await
            .to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_counts_as_created_changed_held_or_deleted_only_once_observed() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    assert_eq!(site.health().await["sync"], "pending");
    site.work(0).await;
    assert_eq!(site.health().await["sync"], "in_sync");
    assert_eq!(
        site.admin
            .plan(json!([provider("pg"), job("a", "one")]), &[])
            .await["status"],
        "empty"
    );
    site.admin
        .apply(
            json!([
                with(provider("pg"), "spec.scan_every", json!("1h")),
                job("a", "two")
            ]),
            &[],
        )
        .await;
    site.work(0).await;
    assert_eq!(site.jobs["a"]["spec"]["sql"], "two");
    assert_eq!(
        site.admin
            .ask("DELETE", "/v1/tenants/sys", Value::Null)
            .await
            .code(),
        "managed_by_manifest"
    );
    site.admin
        .apply(json!([]), &["prune", "allow_mass_prune"])
        .await;
    site.work(0).await;
    assert_eq!(site.jobs["a"]["enabled"], false);
    site.wait(25 * 3_600);
    assert_eq!(site.health().await["sync"], "deleting");
    site.work(0).await;
    assert!(site.jobs.is_empty());
    assert_eq!(site.health().await["code"], "resource_not_found");
    for _ in 0..1_000 {
        if site.admin.get("/v1/resources").await["items"] == json!([]) {
            break;
        }
        site.wait(60);
        site.admin.0.cluster.pass(1_000).await;
    }
    assert_eq!(site.admin.get("/v1/providers").await["items"], json!([]));
    assert_eq!(
        site.admin.get("/v1/queues/sys.provider.pg").await["code"],
        "queue_not_found"
    );
}

#[tokio::test]
async fn planning_rejects_what_a_provider_does_not_support() {
    let site = FakeProvider::with(json!([
        job("b", "x"),
        policy(json!({"denied_commands": ["drop*"]}))
    ]))
    .await;
    for (field, value, hint) in [
        (
            "spec.cron",
            json!("*/5 * * * * *"),
            "run it on this scheduler",
        ),
        ("spec.cron", json!("0 0 L * *"), "five fields"),
        ("spec.cron", json!("0 0 * * fri-sun"), "write 5-7"),
        ("spec.cron", json!("@yearly"), "never run it"),
        ("spec.cron", json!("0 0 30 2 *"), "/spec/cron"),
        ("spec.time_zone", json!("Europe/Berlin"), "no time zone"),
        ("spec.sql", Value::Null, "is required"),
        ("spec.sql", json!("drop table t"), "denied_commands"),
        ("provider", json!("other"), "kind Provider"),
        ("name", json!("nobody/a"), "kind Tenant"),
        ("name", json!("default/b"), "cannot change"),
        ("external_name", json!("x".repeat(64)), "63 bytes"),
    ] {
        let answer = site
            .admin
            .plan(json!([with(job("a", "x"), field, value)]), &[])
            .await
            .to_string();
        assert!(answer.contains(hint), "{field}: {answer}");
    }
}

#[tokio::test]
async fn a_lost_write_is_resent_with_its_token_and_a_lost_response_is_resolved_by_reading() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    let (late, first) = site.begin().await;
    site.lose_lease(7).await;
    assert_eq!(site.health().await["sync"], "unknown");
    assert!(site.begin().await.1.is_null(), "the first may still arrive");
    site.wait(10);
    assert!(site.report(&late, Value::Null).await.is_null());
    let (_, second) = site.begin().await;
    assert_eq!(second, first);
    site.write(&second);
    site.lose_lease(7).await;
    assert!(site.begin().await.1.is_null());
    assert_eq!(site.health().await["sync"], "in_sync");
    assert!(
        site.evidence()
            .await
            .contains("answer lost, effect observed")
    );
}

#[tokio::test]
async fn a_newer_version_replaces_a_step_but_waits_for_a_write_in_progress() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    let old = site.claim("sys.step").await.unwrap();
    site.admin.apply(json!([job("a", "two")]), &[]).await;
    assert!(site.report(&old, Value::Null).await.is_null());
    let (lease, call) = site.begin().await;
    site.admin.apply(json!([job("a", "three")]), &[]).await;
    assert!(!site.step().await);
    site.write(&call);
    site.report(&lease, json!({"outcome": "applied"})).await;
    site.work(1).await;
    assert_eq!(site.jobs["a"]["spec"]["sql"], "three");
    assert!(site.jobs["a"]["fence"].as_u64() > call["fence"].as_u64());
}

#[tokio::test]
async fn a_step_that_stays_unknown_or_outlives_its_token_is_quarantined() {
    for seen in [json!({"error": "down"}), json!({"absent": true})] {
        let mut site = FakeProvider::with(json!([
            with(provider("pg"), "spec.token_ttl", json!("1m")),
            job("a", "one")
        ]))
        .await;
        site.begin().await;
        site.lose_lease(1_900).await;
        site.send("steps:report", &site.claim("sys.step").await.unwrap(), seen)
            .await;
        site.work(60).await;
        assert_eq!(site.health().await["quarantine"], "unresolved");
        site.steer("repair").await;
        site.work(0).await;
        assert_eq!(site.health().await["sync"], "in_sync");
    }
}

#[tokio::test]
async fn a_throttled_provider_rests_and_a_rejected_step_can_be_replayed() {
    let mut site = FakeProvider::with(json!([job("a", "one"), job("b", "one")])).await;
    site.report(
        &site.begin().await.0,
        json!({"outcome": "throttled", "retry_after_ms": 3_000}),
    )
    .await;
    assert!(!site.step().await);
    site.wait(4);
    assert!(site.step().await);
    let (lease, _) = site.begin().await;
    site.report(&lease, json!({"outcome": "rejected", "detail": "secret"}))
        .await;
    assert_eq!(site.health().await["operation"]["last_error"], "secret");
    assert!(site.evidence().await.contains("secret"));
    let path = format!(
        "/v1/tenants/sys/executions/{}:replay",
        lease["execution_id"].as_str().unwrap()
    );
    site.admin.ask("POST", &path, json!({})).await.must(201);
    site.work(0).await;
    assert_eq!(site.health().await["sync"], "in_sync");
}

#[tokio::test]
async fn a_job_whose_newest_version_was_rejected_is_pruned_as_it_is() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    site.work(0).await;
    let before = site.jobs["a"]["spec"].clone();
    site.admin.apply(json!([job("a", "two")]), &[]).await;
    site.report(&site.begin().await.0, json!({"outcome": "rejected"}))
        .await;
    site.admin
        .apply(json!([]), &["prune", "allow_mass_prune"])
        .await;
    site.work(0).await;
    assert_eq!(site.jobs["a"]["enabled"], false);
    assert!(before.is_object() && site.jobs["a"]["spec"] == before);
}

#[tokio::test]
async fn a_policy_added_after_planning_is_checked_before_the_write() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    for (rules, blocked) in [
        (json!({"min_interval": "5m"}), "policy_recheck"),
        (json!({"approvers": {}}), "approval"),
    ] {
        site.admin.apply(json!([policy(rules)]), &[]).await;
        site.work(60).await;
        assert_eq!(site.health().await["operation"]["blocked"], blocked);
    }
    assert!(
        site.jobs.is_empty()
            && site
                .evidence()
                .await
                .contains("denied by policy p version 1, rule min_interval")
    );
    let (path, approve) = (format!("{A}:steer"), json!({"action": "approve"}));
    assert_eq!(
        site.admin.ask("POST", &path, approve.clone()).await.code(),
        "approval_self"
    );
    site.approver("ada")
        .await
        .ask("POST", &path, approve)
        .await
        .must(200);
    site.work(0).await;
    assert_eq!(site.health().await["sync"], "in_sync");
}

#[tokio::test]
async fn a_cap_spans_providers_and_outlasts_a_lease() {
    for dimension in punctual_state::desired_state::steps::DIMENSIONS {
        let site =
            FakeProvider::with(json!([policy(json!({"max_in_flight": {dimension: 1}}))])).await;
        let mut other = FakeProvider::of(site.admin.clone(), "other").await;
        let both = [
            with(job("a", "x"), "provider", json!("other")),
            job("b", "x"),
        ];
        site.admin
            .apply(json!(both.map(|job| with(job, "class", json!("etl")))), &[])
            .await;
        site.begin().await;
        other.work(10).await;
        assert_eq!(
            site.health().await["operation"]["blocked"],
            "limit",
            "{dimension}"
        );
        other.work(10).await;
        assert_eq!(site.health().await["sync"], "in_sync");
    }
}

#[tokio::test]
async fn many_resources_that_fail_engage_the_breaker_and_one_does_not() {
    for (count, state) in [(1, "released"), (12, "engaged")] {
        let site =
            FakeProvider::with((0..count).map(|i| job(&format!("j{i}"), "x")).collect()).await;
        for _ in 0..12 {
            site.send(
                "steps:report",
                &site.claim("sys.step").await.unwrap(),
                json!({"error": "down"}),
            )
            .await;
            site.wait(40);
        }
        assert_eq!(
            site.admin.get("/v1/providers").await["items"][0]["breaker"],
            state
        );
    }
}

#[tokio::test]
async fn step_audit_records_need_tenant_access_and_definitions_need_payload_access() {
    let mut site =
        FakeProvider::with(json!([{"kind": "Tenant", "name": "b"}, job("a", "one")])).await;
    site.work(0).await;
    for (tenant, actions) in [
        (
            "default",
            vec!["step.verified", "step.sent", "step.sending"],
        ),
        ("b", vec![]),
    ] {
        let body = json!({"token": tenant, "roles": ["viewer"], "tenants": [tenant]}).to_string();
        let viewer = TestUser(
            site.admin.0.clone(),
            punctual_handlers::testing::user::created(&site.admin.0, &site.admin.1, &body).await,
        );
        assert_eq!(
            each(
                viewer.get("/v1/audit?object=step").await["items"]
                    .as_array()
                    .unwrap(),
                "action"
            ),
            actions
        );
    }
    let plan = site
        .admin
        .add_user("ci", "producer")
        .await
        .plan(json!([job("a", "two")]), &[])
        .await;
    assert_eq!(
        plan["changes"][0]["fields"],
        json!([{"path": "spec.sql", "before": null, "after": null, "hidden": true}])
    );
}

#[tokio::test]
async fn a_later_cluster_gets_past_the_fences_of_an_earlier_one() {
    let (earlier, later) = (
        FakeProvider::with(json!([job("a", "x")])).await,
        TestUser::admin().await,
    );
    later.0.wait(Millis::hours(1));
    later
        .apply(json!([provider("pg"), job("a", "x")]), &[])
        .await;
    let later = FakeProvider {
        admin: later,
        name: "pg",
        jobs: BTreeMap::new(),
    };
    assert!(later.begin().await.1["fence"].as_u64() > earlier.begin().await.1["fence"].as_u64());
}
