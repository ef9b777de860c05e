//! Tests scanning an external scheduler's jobs: the ways in which they can differ from their manifests (drift), and
//! jobs that Punctual does not manage.

use super::*;

impl FakeProvider {
    /// Reports `body` as the result of the next scan of the external scheduler's jobs, and makes the changes that
    /// Punctual then asks for.
    async fn scan_as(&mut self, body: Value) -> Value {
        self.wait(70);
        let answer = self
            .send(
                "scans:report",
                &self.claim("sys.scan").await.expect("a scan"),
                body,
            )
            .await;
        self.work(0).await;
        answer
    }

    pub(super) async fn scan(&mut self) -> Value {
        self.scan_as(json!({"jobs": Vec::from_iter(self.jobs.values())}))
            .await
    }

    pub(super) async fn cause_drift(&mut self, field: &str, value: Value) {
        let job = self.jobs.remove("a").filter(|_| !field.is_empty());
        self.jobs
            .extend(job.map(|job| ("a".to_owned(), with(job, field, value))));
        self.scan().await;
    }
}

#[tokio::test]
async fn drift_is_dealt_with_by_its_class() {
    let (plain, edit) = (
        || ("class", json!("test")),
        || ("spec.sql", json!("edited")),
    );
    for ((setting, set), (field, value), sync, repairs) in [
        (plain(), edit(), "in_sync", 1),
        (plain(), ("enabled", json!(false)), "in_sync", 1),
        (
            plain(),
            ("problem", json!("no final newline")),
            "in_sync",
            1,
        ),
        (plain(), ("", Value::Null), "missing", 0),
        (plain(), ("duplicate", json!(true)), "duplicate", 0),
        (plain(), ("owner", json!("another")), "quarantined", 0),
        (("class", json!("prod-data")), edit(), "drifted", 0),
        (("drift", json!("ignore")), edit(), "drifted", 0),
        (("drift", json!("quarantine")), edit(), "quarantined", 0),
        (("ignore_fields", json!(["sql"])), edit(), "in_sync", 0),
    ] {
        let mut site = FakeProvider::with(json!([with(job("a", "one"), setting, set)])).await;
        site.work(0).await;
        site.cause_drift(field, value).await;
        let health = site.health().await;
        assert!(
            health["sync"] == sync && health["flaps"] == repairs,
            "{setting} {field}: {health:#}"
        );
        assert_eq!(site.scan().await, json!({"complete": true, "suspects": 0}));
        site.steer("repair").await;
        site.work(0).await;
        assert_eq!(
            site.health().await["sync"] == "in_sync",
            field != "duplicate"
        );
    }
}

#[tokio::test]
async fn drift_that_waits_ages_and_is_repaired_by_the_next_plan() {
    let manifests = json!([with(job("a", "one"), "class", json!("prod"))]);
    let mut site = FakeProvider::with(manifests.clone()).await;
    site.work(0).await;
    site.jobs.get_mut("a").unwrap()["enabled"] = json!(false);
    site.steer("reconcile").await;
    site.work(10).await;
    site.wait(100);
    assert!(site.admin.get("/v1/drift:summary").await["drift_age_ms"].as_u64() >= Some(100_000));
    assert_eq!(
        site.admin.get("/v1/drift").await["items"][0]["drift"]["kind"],
        "disabled"
    );
    assert_eq!(
        site.admin.apply(manifests, &[]).await["changes"][0]["fields"][0]["path"],
        "disabled"
    );
    for (action, enabled) in [("pause", false), ("resume", true)] {
        site.steer(action).await;
        site.work(0).await;
        assert_eq!(site.jobs["a"]["enabled"], enabled);
    }
}

#[tokio::test]
async fn repeated_drift_ends_in_quarantine_and_can_be_accepted() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    site.work(0).await;
    for left in ["one", "one", "one", "theirs"] {
        site.cause_drift("spec.sql", json!("theirs")).await;
        assert_eq!(site.jobs["a"]["spec"]["sql"], left);
    }
    assert_eq!(site.health().await["quarantine"], "flapping");
    let plan = site
        .admin
        .ask("POST", &format!("{A}:accept"), Value::Null)
        .await
        .must(201)
        .body;
    site.admin.decide("apply", &plan).await;
    site.work(0).await;
    assert_eq!(site.health().await["sync"], "in_sync");
    assert_eq!(
        site.admin.plan(json!([job("a", "theirs")]), &[]).await["status"],
        "empty"
    );
}

#[tokio::test]
async fn a_partial_scan_makes_the_provider_stale_and_no_job_missing() {
    let mut site =
        FakeProvider::with(json!(["a", "b", "c", "d", "e"].map(|name| job(name, "x")))).await;
    site.work(0).await;
    let all = site.jobs.clone();
    for (body, suspects) in [
        (json!({"error": "page 2"}), 0),
        (json!({"jobs": []}), 5),
        (json!({"jobs": [all["d"], all["e"]]}), 3),
    ] {
        assert_eq!(
            site.scan_as(body).await,
            json!({"complete": false, "suspects": suspects})
        );
        assert_eq!(
            site.admin.get("/v1/providers").await["items"][0]["stale"],
            true
        );
        assert_eq!(site.admin.get("/v1/drift").await["items"], json!([]));
    }
    site.wait(200);
    assert_eq!(
        site.admin.get("/v1/drift:summary").await["resources"]["stale"],
        5
    );
    assert_eq!(
        site.scan_as(json!({"jobs": [all["c"], all["d"], all["e"]]}))
            .await["suspects"],
        2
    );
    assert_eq!(site.admin.get("/v1/drift").await["items"], json!([]));
}

#[tokio::test]
async fn an_unmanaged_job_is_changed_only_when_it_is_adopted() {
    let mut site = FakeProvider::with(json!([job("a", "ours")])).await;
    for name in ["a", "b"] {
        site.jobs.insert(
            name.into(),
            json!({"name": name, "enabled": true, "spec": job(name, "theirs")["spec"]}),
        );
    }
    let before = site.jobs.clone();
    site.scan().await;
    assert_eq!(site.health().await["quarantine"], "conflict");
    site.admin.apply(json!([provider("pg")]), &["prune"]).await;
    site.work(25 * 3_600).await;
    assert_eq!(site.jobs, before);
    site.scan().await;
    assert_eq!(
        each(
            site.admin.get("/v1/providers/pg/unmanaged").await["items"]
                .as_array()
                .unwrap(),
            "name"
        ),
        ["a", "b"]
    );
    assert_eq!(
        site.admin.plan(json!([job("a", "theirs")]), &[]).await["code"],
        "already_exists"
    );
    assert_eq!(
        site.admin
            .apply(json!([job("a", "theirs")]), &["adopt"])
            .await["changes"][0]["fields"],
        json!([])
    );
    site.work(0).await;
    assert!(site.jobs["a"]["owner"].is_string());
}

#[tokio::test]
async fn a_scan_brings_a_cancelled_step_back() {
    let mut site = FakeProvider::with(json!([job("a", "one")])).await;
    let path = format!(
        "/v1/tenants/sys/executions/{}:cancel",
        site.health().await["operation"]["execution_id"]
            .as_str()
            .unwrap()
    );
    site.admin.ask("POST", &path, json!({})).await.must(200);
    assert_eq!(site.scan().await["suspects"], 1);
    assert_eq!(site.health().await["sync"], "in_sync");
}

#[tokio::test]
async fn dry_runs_change_nothing_and_allow_no_provider_write() {
    let mut site = FakeProvider::with(json!([with(job("a", "one"), "class", json!("prod"))])).await;
    let lease = site.claim("sys.step").await.unwrap();
    assert!(
        site.send("steps:report?dry_run", &lease, json!({"absent": true}))
            .await["send"]
            .is_null()
    );
    assert_eq!(site.health().await["operation"]["may_have_applied"], false);
    site.lose_lease(7).await;
    site.work(0).await;
    site.cause_drift("enabled", json!(false)).await;
    site.wait(70);
    let (before, lease) = (site.health().await, site.claim("sys.scan").await.unwrap());
    assert_eq!(
        site.send("scans:report?dry_run", &lease, json!({"jobs": []}))
            .await["suspects"],
        1
    );
    for (verb, body) in [
        ("steer", json!({"action": "repair"})),
        ("accept", Value::Null),
    ] {
        site.admin
            .ask("POST", &format!("{A}:{verb}?dry_run"), body)
            .await
            .must(200);
    }
    assert_eq!(site.health().await, before);
}
