//! Tests managing objects with manifests: plan, apply, adopt, force, prune and roll back.

use serde_json::{Value, json};

use punctual_base::time::Millis;
use punctual_handlers::testing::user::{JOBS, TestUser, job, jobs, with};
use punctual_handlers::testing::{TestNode, each};

#[tokio::test]
async fn applied_manifests_give_an_empty_plan_that_writes_nothing() {
    let admin = TestUser::admin().await;
    let manifests = json!([
        {"kind": "Schedule", "name": "t/s", "spec": {"queue": "q", "rule": {"every": "60m"}, "payload": {"b": null, "a": 1}}},
        {"kind": "Schedule", "name": "t/u", "spec": {"rule": {"cron": "@daily"}, "http": {"url": "https://example.com/"}}},
        {"kind": "Queue", "name": "q", "spec": {"max_leased": 3}},
        {"kind": "Tenant", "name": "t"},
    ]);
    let plan = admin.apply(manifests.clone(), &[]).await;
    assert_eq!(
        each(plan["changes"].as_array().unwrap(), "resource"),
        ["Tenant/t", "Queue/q", "Schedule/t/s", "Schedule/t/u"]
    );
    assert_eq!(
        each(plan["changes"][3]["fields"].as_array().unwrap(), "path"),
        ["spec.http.url", "spec.rule.cron"]
    );
    assert_eq!(
        admin.get("/v1/tenants/t/schedules/s").await["payload"],
        json!({"a": 1, "b": null})
    );
    assert_eq!(admin.decide("apply", &plan).await, "succeeded", "a repeat");
    // Equivalent manifests give the same plan, despite different spelling, order, time and cluster.
    let mut same = manifests;
    same[0]["spec"]["rule"] = json!({"every": "1h", "jitter": "0s"});
    same.as_array_mut().unwrap().reverse();
    let other = TestUser::admin().await;
    other.0.wait(Millis::hours(5));
    assert_eq!(
        other.plan(same.clone(), &[]).await["plan_hash"],
        plan["plan_hash"]
    );
    let before = admin.get("/v1/audit").await;
    assert_eq!(admin.plan(same, &["prune"]).await["status"], "empty");
    assert_eq!(admin.get("/v1/audit").await, before);
}

#[tokio::test]
async fn planning_rejects_an_invalid_manifest_with_its_field() {
    let admin = TestUser::admin().await;
    admin
        .ask("PUT", "/v1/tenants/full", json!({"schedules_max": 0}))
        .await
        .must(201);
    for (field, value, place) in [
        ("spec.rule.cron", json!("61 * * * *"), "spec/rule/cron"),
        ("spec.prority", json!(1), "spec/prority"),
        ("spec.revision", json!("1.0"), "spec/revision"),
        (
            "spec.rule.end_at",
            json!("2020-01-01T00:00:00Z"),
            "spec/rule",
        ),
        ("spec.payload", json!("x".repeat(70_000)), "spec"),
        ("spec", json!([]), "spec"),
        ("name", json!("b"), "name"),
        ("name", json!("default/a"), "name"),
        ("name", json!("nobody/b"), "spec"),
        ("name", json!("full/b"), "spec"),
        ("provider", json!("PG"), "provider"),
        ("kind", Value::Null, "kind"),
    ] {
        let problem = admin
            .plan(json!([job("a", 1), with(job("b", 1), field, value)]), &[])
            .await;
        assert_eq!(
            problem["errors"][0]["pointer"],
            format!("/manifests/1/{place}"),
            "{problem:#}"
        );
    }
    assert_eq!(admin.get("/v1/plans").await["items"], json!([]));
}

#[tokio::test]
async fn an_object_is_adopted_only_when_asked_and_is_not_touched() {
    let admin = TestUser::admin().await;
    let spec =
        json!({"rule": {"every": "7m"}, "retry": {"initial_backoff": "2h", "max_backoff": "3h"}});
    let before = admin
        .ask("PUT", &format!("{JOBS}/a"), spec.clone())
        .await
        .must(201)
        .body;
    let manifests = json!([with(job("a", 0), "spec", spec)]);
    assert_eq!(
        admin.plan(manifests.clone(), &[]).await["code"],
        "already_exists"
    );
    assert_eq!(
        admin.apply(manifests.clone(), &["adopt"]).await["changes"][0]["fields"],
        json!([])
    );
    assert_eq!(admin.schedule("a").await["revision"], before["revision"]);
    let theirs = json!({"collection": "other", "manifests": manifests, "adopt": true});
    assert_eq!(
        admin.ask("POST", "/v1/plans", theirs).await.code(),
        "managed_by_manifest"
    );
    let expecting = |version: u64| json!([with(job("a", 1), "expected_version", json!(version))]);
    assert_eq!(admin.plan(expecting(2), &[]).await["code"], "base_moved");
    admin.apply(expecting(1), &[]).await;
}

#[tokio::test]
async fn a_managed_object_is_edited_only_by_force_which_the_next_plan_undoes() {
    let admin = TestUser::admin().await;
    let manifests =
        json!([job("a", 1), {"kind": "Queue", "name": "q"}, {"kind": "Tenant", "name": "t"}]);
    admin.apply(manifests.clone(), &[]).await;
    let (path, operator) = (format!("{JOBS}/a"), admin.add_user("op", "operator").await);
    for (method, target, body) in [
        ("PUT", path.as_str(), job("a", 2)["spec"].clone()),
        ("PATCH", &path, json!({"priority": 9})),
        ("DELETE", &path, Value::Null),
        ("PUT", "/v1/queues/q", json!({"max_leased": 1})),
        ("DELETE", "/v1/queues/q", Value::Null),
        ("PUT", "/v1/tenants/t", json!({"weight": 2})),
    ] {
        let (forced, before) = (format!("{target}?force=true"), admin.get(target).await);
        assert_eq!(
            admin.ask(method, target, body.clone()).await.code(),
            "managed_by_manifest"
        );
        operator.ask(method, &forced, body.clone()).await.must(403);
        assert!(admin.ask(method, &forced, body).await.status < 300);
        assert_eq!(
            admin.resource("a").await["drift"].is_object(),
            target == path
        );
        assert_eq!(
            admin.apply(manifests.clone(), &[]).await["counts"],
            json!({"update": 1})
        );
        let after = admin.get(target).await;
        for field in ["rule", "priority", "queue", "max_leased", "weight"] {
            assert_eq!(after[field], before[field], "{method} {target}");
        }
    }
    // A pause does not count as an edit, and applying a plan does not end it.
    let plan = admin.plan(json!([job("a", 3)]), &[]).await;
    operator
        .ask("POST", &format!("{path}:pause"), Value::Null)
        .await
        .must(200);
    assert_eq!(admin.decide("apply", &plan).await, "succeeded");
    assert_eq!(admin.schedule("a").await["status"]["state"], "paused");
}

#[tokio::test]
async fn a_held_deletion_is_taken_back_by_a_rollback_or_a_manifest() {
    let admin = TestUser::admin().await;
    admin.apply(jobs(4, 1), &[]).await;
    admin
        .ask("POST", &format!("{JOBS}/j0002:pause"), Value::Null)
        .await
        .must(200);
    assert_eq!(
        admin.plan(json!([]), &["prune"]).await["code"],
        "prune_guard"
    );
    let prune = admin.apply(jobs(2, 1), &["prune"]).await;
    assert_eq!(admin.schedule("j0003").await["status"]["state"], "paused");
    admin.0.wait(Millis::hours(23));
    admin.roll_back(json!({"plan": prune["plan_id"]})).await;
    assert_eq!(admin.schedule("j0003").await["status"]["state"], "active");
    assert_eq!(
        admin.schedule("j0002").await["status"]["state"],
        "paused",
        "as it was"
    );
    assert_eq!(admin.plan(jobs(2, 1), &["prune"]).await["code"], "pinned");
    admin.apply(jobs(2, 1), &["prune", "unpin"]).await;
    admin.0.wait(Millis::hours(23));
    admin.apply(jobs(4, 9), &[]).await;
    assert_eq!(
        admin.schedule("j0003").await["status"]["next"]["nominal_at"],
        "2026-03-03T09:00:00.000Z"
    );
}

#[tokio::test(start_paused = true)]
async fn the_leader_deletes_pruned_objects_after_the_hold_unless_they_are_in_use() {
    let admin = TestUser::admin().await;
    let manifests = json!([with(job("a", 1), "spec.queue", json!("q")), job("b", 1), with(job("c", 1), "orphan", json!(true)),
        {"kind": "Queue", "name": "q"}, {"kind": "Calendar", "name": "default/off"}]);
    admin.apply(manifests, &[]).await;
    let prune = admin.apply(json!([]), &["prune", "allow_mass_prune"]).await;
    admin
        .ask("POST", &format!("{JOBS}/b:resume"), Value::Null)
        .await
        .must(200);
    admin.0.wait(Millis::days(1));
    for _ in 0..1_000 {
        if admin.get("/v1/resources").await["items"] == json!([]) {
            break;
        }
        admin.0.wait(Millis::minutes(1));
        admin.0.cluster.pass(1_000).await;
    }
    assert_eq!(
        each(
            admin.get(JOBS).await["items"].as_array().unwrap(),
            "schedule_id"
        ),
        ["b", "c"]
    );
    assert_eq!(admin.get("/v1/queues/q").await["code"], "queue_not_found");
    assert_eq!(
        admin.get("/v1/tenants/default/calendars").await["items"],
        json!([])
    );
    admin.roll_back(json!({"plan": prune["plan_id"]})).await;
    assert_eq!(admin.schedule("a").await["queue"], "q");
}

#[tokio::test]
async fn a_rollback_is_a_new_version_that_pins_the_bad_one() {
    let admin = TestUser::admin().await;
    admin.apply(jobs(1, 0), &[]).await;
    let bad = admin.apply(jobs(1, 1), &[]).await;
    let hash = admin.resource("j0000").await["spec_hash"].clone();
    admin
        .roll_back(json!({"resource": "Schedule/default/j0000"}))
        .await;
    let row = admin.resource("j0000").await;
    assert_eq!(
        (&row["version"], &row["pinned"]),
        (&json!(3), &json!([hash]))
    );
    assert_eq!(admin.schedule("j0000").await["rule"]["cron"], "0 0 * * *");
    assert_eq!(admin.plan(jobs(1, 1), &[]).await["code"], "pinned");
    assert_eq!(
        admin
            .ask(
                "POST",
                "/v1/plans:rollback",
                json!({"plan": bad["plan_id"]})
            )
            .await
            .code(),
        "base_moved"
    );
    for hour in 2..22 {
        admin.apply(jobs(1, hour), &[]).await;
    }
    let history = admin.resource("j0000/history").await["items"].clone();
    assert_eq!(
        json!([history[0]["version"], history[19]["version"], history[20]]),
        json!([23, 4, null])
    );
    admin
        .ask(
            "POST",
            "/v1/plans:rollback",
            json!({"resource": "Schedule/default/j0000", "version": 3}),
        )
        .await
        .must(422);
}

#[tokio::test]
async fn a_large_plan_has_children_and_goes_on_where_it_stopped() {
    let node = TestNode::leading();
    let body = json!({"collection": "c", "manifests": jobs(1_001, 1)}).to_string();
    let plan = node.ask("POST", "/v1/plans", &body).await.must(201).body;
    assert_eq!(plan["children"][1]["change_count"], 1);
    let path = format!("/v1/plans/{}", plan["plan_id"].as_str().unwrap());
    assert_eq!(
        node.pages(&format!("{path}/changes"), 70).await.len(),
        1_001
    );
    let (apply, body) = (
        format!("{path}:apply"),
        json!({"plan_hash": plan["plan_hash"]}).to_string(),
    );
    node.ask("PUT", "/v1/tenants/default", r#"{"schedules_max":150}"#)
        .await
        .must(200);
    assert_eq!(
        node.ask("POST", &apply, &body).await.code(),
        "quota_reached"
    );
    assert_eq!(
        node.pages("/v1/resources?collection=c", 70).await.len(),
        150
    );
    node.ask("PUT", "/v1/tenants/default", "{}").await.must(200);
    while node.ask("POST", &apply, &body).await.must(200).body["status"] == "applying" {}
    assert_eq!(
        node.ask("GET", "/v1/tenants/default/usage", "").await.body["schedules"],
        1_001
    );
}

#[tokio::test]
async fn a_plan_whose_last_base_moved_changes_nothing() {
    let admin = TestUser::admin().await;
    let plan = admin.plan(jobs(101, 1), &[]).await;
    admin
        .ask("PUT", &format!("{JOBS}/j0100"), job("", 2)["spec"].clone())
        .await
        .must(201);
    assert_eq!(admin.decide("apply", &plan).await, "base_moved");
    assert_eq!(admin.get("/v1/resources").await["items"], json!([]));
}

#[tokio::test]
async fn a_plan_gives_a_token_no_right_that_it_lacks() {
    let admin = TestUser::admin().await;
    let producer = admin.add_user("ci", "producer").await;
    for kind in ["Queue", "Tenant", "Policy"] {
        let plan = producer
            .plan(json!([{"kind": kind, "name": "x"}]), &[])
            .await;
        assert_eq!(producer.decide("apply", &plan).await, "forbidden");
    }
    let call = json!({"url": "https://example.com/s3cret"});
    let secret = [
        ("a", "spec.payload"),
        ("b", "spec.http"),
        ("c", "spec.notify.http"),
    ];
    let plan = producer
        .apply(
            json!(secret.map(|(name, field)| with(job(name, 1), field, call.clone()))),
            &[],
        )
        .await;
    assert!(!plan.to_string().contains("s3cret"));
    let changes = format!("/v1/plans/{}/changes", plan["plan_id"].as_str().unwrap());
    for target in [
        &changes,
        "/v1/resources",
        "/v1/resources/Schedule%2Fdefault%2Fa/history",
    ] {
        assert!(admin.get(target).await.to_string().contains("s3cret"));
        assert!(!producer.get(target).await.to_string().contains("s3cret"));
    }
}

#[tokio::test]
async fn a_tenant_is_either_deleted_or_has_managed_resources() {
    let admin = TestUser::admin().await;
    let of = |tenant: &str| json!([with(job("", 1), "name", json!(format!("{tenant}/s")))]);
    admin.apply(of("a-1"), &[]).await;
    let plan = admin.plan(of("b-1"), &[]).await;
    assert_eq!(
        admin
            .ask("DELETE", "/v1/tenants/a-1", Value::Null)
            .await
            .code(),
        "managed_by_manifest"
    );
    assert_eq!(
        admin
            .ask("DELETE", "/v1/tenants/b-1", Value::Null)
            .await
            .code(),
        ""
    );
    assert_eq!(admin.decide("apply", &plan).await, "tenant_deleting");
}

#[tokio::test]
async fn a_calendar_comes_before_the_schedule_that_names_it() {
    let admin = TestUser::admin().await;
    let calendar = json!({"kind": "Calendar", "name": "default/off", "spec": {"exclude_dates": ["2026-03-02", "2026-03-01"]}});
    let schedule = with(job("a", 9), "spec.rule.calendars", json!(["off"]));
    assert_eq!(
        admin.plan(json!([schedule]), &[]).await["errors"][0]["pointer"],
        "/manifests/0/spec/rule/calendars/0"
    );
    admin.apply(json!([schedule, calendar]), &[]).await;
    assert_eq!(
        admin.schedule("a").await["status"]["next"]["nominal_at"],
        "2026-03-03T09:00:00.000Z"
    );
    let path = "/v1/tenants/default/calendars/off";
    assert_eq!(
        admin.ask("PUT", path, json!({})).await.code(),
        "managed_by_manifest"
    );
    admin
        .ask(
            "PUT",
            &format!("{path}?force=true"),
            json!({"description": "x"}),
        )
        .await
        .must(200);
    let plan = admin.apply(json!([schedule, calendar]), &[]).await;
    assert_eq!(
        each(plan["changes"][0]["fields"].as_array().unwrap(), "path"),
        ["spec.description", "spec.exclude_dates"]
    );
}

#[test]
fn the_schema_for_editors_has_all_that_it_refers_to() {
    let schema = punctual_handlers::manifest_schema::json_schema();
    for rest in schema.to_string().split("\"$ref\":\"#").skip(1) {
        assert!(
            schema.pointer(rest.split('"').next().unwrap()).is_some(),
            "{rest}"
        );
    }
    assert_eq!(schema["definitions"]["Rule"]["additionalProperties"], false);
    assert!(
        schema["definitions"]["Approvers"].is_object()
            && schema["definitions"]["ScheduleStatus"].is_null()
    );
}
