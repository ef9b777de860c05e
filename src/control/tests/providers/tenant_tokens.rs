//! Tests managing resources through manifests with tokens that are limited to a tenant. Also tests bulk repairs and
//! renaming.

use super::policy_checks::many;
use super::*;

fn of_team(name: &str) -> Value {
    with(job(name, "x"), "name", json!(format!("team/{name}")))
}

async fn team(site: &FakeProvider) -> TestUser {
    site.admin
        .ask("PUT", "/v1/tenants/team", json!({}))
        .await
        .must(201);
    site.token(json!({
        "token": "team", "roles": ["operator"], "payloads": true,
        "tenants": ["team"], "queues": ["team-*"], "collections": ["c"], "providers": ["pg"],
    }))
    .await
}

#[tokio::test]
async fn a_team_plans_only_for_its_tenant_collections_providers_and_queues() {
    let site = FakeProvider::with_jobs(1).await;
    FakeProvider::of(site.admin.clone(), "other").await;
    let team = team(&site).await;
    let native =
        json!({"kind": "Schedule", "name": "team/n", "spec": {"rule": {"cron": "@daily"}}});
    for manifest in [
        job("b", "x"),
        with(of_team("b"), "provider", json!("other")),
        with(of_team("b"), "external_name", json!("j0")),
        json!({"kind": "Tenant", "name": "team"}),
        json!({"kind": "Queue", "name": "team-q"}),
        policy(json!({})),
        native.clone(),
    ] {
        let refused = team.plan(json!([manifest]), &["adopt"]).await;
        assert_eq!(refused["code"], "forbidden", "{manifest}");
        assert!(!refused.to_string().contains("default/j0"));
    }
    let elsewhere = json!({"collection": "d", "manifests": [of_team("b")]});
    team.ask("POST", "/v1/plans", elsewhere).await.must(403);
    team.ask("POST", "/v1/drift:fix", json!({"collection": "d"}))
        .await
        .must(403);
    let own = json!([of_team("b"), with(native, "spec.queue", json!("team-q"))]);
    let plan = team.apply(own, &["prune"]).await;
    assert_eq!(
        (&plan["counts"], &plan["kept"]),
        (&json!({"create": 2}), &json!([]))
    );
}

#[tokio::test]
async fn a_team_sees_only_its_own_resources_plans_and_providers() {
    let site = FakeProvider::with_jobs(3).await;
    FakeProvider::of(site.admin.clone(), "other").await;
    let team = team(&site).await;
    let own = team.apply(json!([of_team("b")]), &[]).await;
    let shared = site
        .admin
        .plan(json!([of_team("c"), job("e", "x")]), &[])
        .await;
    for (path, field, only) in [
        ("/v1/drift?sync=all", "resource", "Schedule/team/b"),
        ("/v1/resources?page_size=1", "resource", "Schedule/team/b"),
        ("/v1/providers", "name", "pg"),
        ("/v1/plans", "plan_id", own["plan_id"].as_str().unwrap()),
    ] {
        let listed = team.get(path).await;
        assert_eq!(each(listed["items"].as_array().unwrap(), field), [only]);
    }
    for verb in ["approve", "reject", "reopen", "apply"] {
        assert_eq!(team.decide(verb, &shared).await, "plan_not_found");
    }
    let theirs = "/v1/resources/Schedule%2Fdefault%2Fj0";
    for (method, path, body) in [
        ("GET", theirs.to_owned(), Value::Null),
        ("GET", format!("{theirs}/health"), Value::Null),
        ("GET", format!("{theirs}/history"), Value::Null),
        ("GET", format!("{theirs}/operations"), Value::Null),
        ("POST", format!("{theirs}:accept"), Value::Null),
        (
            "POST",
            format!("{theirs}:steer"),
            json!({"action": "pause"}),
        ),
        (
            "POST",
            "/v1/plans:rollback".to_owned(),
            json!({"resource": "Schedule/default/j0"}),
        ),
        (
            "POST",
            "/v1/plans:rollback".to_owned(),
            json!({"plan": shared["plan_id"]}),
        ),
    ] {
        team.ask(method, &path, body).await.must(404);
    }
    for path in [
        "/v1/drift:summary",
        "/v1/policies",
        "/v1/providers/pg/unmanaged",
    ] {
        team.ask("GET", path, Value::Null).await.must(403);
    }
    let plan = team.plan(json!([of_team("d")]), &[]).await;
    site.admin.decide("reject", &plan).await;
    assert_eq!(team.decide("reopen", &plan).await, "forbidden");
}

#[tokio::test]
async fn grants_need_a_tenant_and_a_derived_token_gets_no_more_of_them() {
    let site = FakeProvider::with_jobs(1).await;
    let team = team(&site).await;
    let whole = json!({"token": "t", "roles": ["viewer"], "collections": ["c"]});
    let refused = site.admin.ask("POST", "/v1/tokens", whole).await.body;
    assert_eq!(refused["errors"][0]["pointer"], "/collections");
    let generated = team
        .ask("POST", "/v1/tokens:mint", Value::Null)
        .await
        .must(201)
        .body;
    assert_eq!(generated["token"]["providers"], json!(["pg"]));
    for field in ["collections", "providers"] {
        team.ask("POST", "/v1/tokens:mint", json!({field: ["d"]}))
            .await
            .must(403);
    }
}

#[tokio::test]
async fn one_plan_repairs_a_collection_or_its_jobs_at_one_provider() {
    let manifests = many(4, "one").as_array().unwrap().clone().into_iter();
    let classes = ["approval", "approval", "ignore", "quarantine"];
    let manifests = manifests
        .zip(classes)
        .map(|(job, class)| with(job, "drift", json!(class)));
    let mut site = FakeProvider::with(manifests.collect()).await;
    site.work(0).await;
    site.disable(0..4).await;
    let fix = |provider| {
        site.admin.ask(
            "POST",
            "/v1/drift:fix",
            json!({"collection": "c", "provider": provider}),
        )
    };
    assert_eq!(fix("native").await.body["status"], "empty");
    let plan = fix("pg").await.must(201).body;
    assert_eq!(site.admin.decide("apply", &plan).await, "succeeded");
    site.work(0).await;
    let enabled = Vec::from_iter(site.jobs.values().map(|job| job["enabled"] == true));
    assert_eq!(enabled, [true, true, false, false]);
}

#[tokio::test]
async fn a_new_name_for_the_same_job_renames_the_resource_without_a_write() {
    const NEW: &str = "/v1/resources/Schedule%2Fdefault%2Fnew";
    let mut site = FakeProvider::with_jobs(1).await;
    let renamed = with(job("j0", "one"), "name", json!("default/new"));
    let both = site
        .admin
        .plan(json!([job("j0", "one"), renamed]), &[])
        .await;
    assert_eq!(both["code"], "resource_busy");
    let before = site.jobs.clone();
    let plan = site
        .admin
        .apply(json!([provider("pg"), renamed]), &["prune"])
        .await;
    assert_eq!(plan["change_count"], 1);
    let name =
        json!({"path": "name", "before": "default/j0", "after": "default/new", "hidden": false});
    assert_eq!(plan["changes"][0]["fields"], json!([name]));
    site.work(0).await;
    assert_eq!(
        site.admin.get(&format!("{NEW}/health")).await["sync"],
        "in_sync"
    );
    let history = site.admin.get(&format!("{NEW}/history")).await;
    assert_eq!(history["items"].as_array().unwrap().len(), 2);
    site.admin.roll_back(json!({"plan": plan["plan_id"]})).await;
    site.work(0).await;
    assert_eq!(site.admin.get(NEW).await["code"], "resource_not_found");
    assert_eq!(site.jobs, before);
}

#[tokio::test]
async fn a_plain_viewer_sees_exactly_the_problems_of_their_tenant() {
    let mut site = FakeProvider::with_jobs(4).await;
    FakeProvider::of(site.admin.clone(), "unused").await;
    team(&site).await;
    let native =
        |name| json!({"kind": "Schedule", "name": name, "spec": {"rule": {"cron": "@daily"}}});
    site.admin
        .apply(
            json!([of_team("b"), native("team/n"), native("default/n")]),
            &[],
        )
        .await;
    site.work(0).await;
    site.jobs.retain(|name, _| name != "b" && name != "j0");
    site.scan().await;
    site.admin
        .apply(json!([policy(json!({"approvers": {"count": 1}}))]), &[])
        .await;
    for tenant in ["team", "default"] {
        site.admin
            .ask(
                "POST",
                &format!("/v1/tenants/{tenant}/schedules/n:pause"),
                json!({}),
            )
            .await
            .must(200);
    }
    let own = site.admin.plan(json!([native("team/m")]), &[]).await;
    site.admin
        .plan(json!([native("team/m"), native("default/m")]), &[])
        .await;
    let viewer = site
        .token(json!({"token": "v", "roles": ["viewer"], "tenants": ["team"]}))
        .await;
    let seen = || {
        let api = &viewer.0.api;
        let rights = api
            .rights_of(&punctual_api::access::hash(&viewer.1))
            .unwrap();
        let all = crate::concerns::concerns(api, &rights).unwrap();
        Vec::from_iter(all.into_iter().map(|it| {
            let names = if it.names.is_empty() {
                it.id
            } else {
                it.names.join(", ")
            };
            let tenant = it.tenant.unwrap_or_default();
            format!(
                "{tenant} {} {} {:?}: {names}",
                it.condition, it.count, it.object
            )
        }))
    };
    site.wait(1);
    let mut expected = vec![
        "team missing 1 Resources: Schedule/team/b".to_owned(),
        "team paused 1 Resources: Schedule/team/n".to_owned(),
        format!(
            "team awaiting_approval 1 Plans: {}",
            own["plan_id"].as_str().unwrap()
        ),
    ];
    assert_eq!(seen(), expected);
    site.wait(3_600);
    expected.push(" stale 0 Provider: pg".to_owned());
    assert_eq!(seen(), expected);
}

#[tokio::test]
async fn a_repeat_gets_the_outcome_of_abandoning_a_deletion() {
    let mut site = FakeProvider::with_jobs(1).await;
    let team = team(&site).await;
    team.apply(json!([of_team("b")]), &[]).await;
    site.work(0).await;
    team.apply(json!([]), &["prune", "allow_mass_prune"]).await;
    let stranger = json!({"token": "other", "roles": ["operator"], "tenants": ["default"], "collections": ["c"]});
    let stranger = site.token(stranger).await;
    let abandon = async |user: &TestUser, key: &str| {
        let bearer = format!("Bearer {}", user.1);
        let headers = [("authorization", bearer.as_str()), ("idempotency-key", key)];
        user.0
            .ask_with(
                "POST",
                "/v1/resources/Schedule%2Fteam%2Fb:steer",
                r#"{"action": "abandon"}"#,
                &headers,
            )
            .await
    };
    let first = abandon(&team, "k").await.must(200);
    assert_eq!(abandon(&team, "k").await.must(200).body, first.body);
    abandon(&team, "new").await.must(404);
    abandon(&stranger, "k").await.must(404);
}
