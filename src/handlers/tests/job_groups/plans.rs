//! Tests chained schedules in manifests.

use serde_json::{Value, json};

use super::text;
use crate::testing::each;
use crate::testing::user::{JOBS, TestUser, job, with};

fn after(name: &str, parent: &str) -> Value {
    json!({"kind": "Schedule", "name": format!("default/{name}"), "spec": {"after_schedules": [parent]}})
}

fn order(plan: &Value) -> Vec<&str> {
    let changes = plan["changes"]
        .as_array()
        .unwrap_or_else(|| panic!("{plan:#}"));
    let names = each(changes, "resource").into_iter();
    names
        .map(|name| name.trim_start_matches("Schedule/default/"))
        .collect()
}

#[tokio::test]
async fn parents_come_first_and_an_applied_chain_plans_to_nothing() {
    let admin = TestUser::admin().await;
    let chain = json!([
        after("a", "b"),
        after("b", "c"),
        with(job("c", 3), "spec.each", json!("host"))
    ]);
    assert_eq!(
        order(&admin.apply(chain.clone(), &[]).await),
        ["c", "b", "a"]
    );
    assert_eq!(admin.get(&format!("{JOBS}/c")).await["each"], "host");
    assert!(order(&admin.plan(chain, &[]).await).is_empty());
    let spelled_out = with(after("a", "b"), "spec.run_if", json!("succeeded"));
    assert!(order(&admin.plan(json!([spelled_out]), &[]).await).is_empty());

    // The second set of manifests reverses the chain. If it were applied in name order, its first change would form a
    // cycle.
    admin
        .apply(json!([job("a", 3), after("b", "a"), after("c", "b")]), &[])
        .await;
    admin
        .apply(json!([after("a", "b"), after("b", "c"), job("c", 3)]), &[])
        .await;
}

#[tokio::test]
async fn an_existing_chain_is_adopted_without_a_difference() {
    let admin = TestUser::admin().await;
    let manifests = [job("b", 3), after("a", "b")];
    for (name, manifest) in ["b", "a"].iter().zip(&manifests) {
        admin
            .ask("PUT", &format!("{JOBS}/{name}"), manifest["spec"].clone())
            .await
            .must(201);
    }
    let plan = admin.apply(json!(manifests), &["adopt"]).await;
    assert_eq!(plan["changes"][1]["fields"], json!([]));
}

#[tokio::test]
async fn a_plan_with_a_cycle_or_an_unknown_parent_is_rejected() {
    let admin = TestUser::admin().await;
    let cycle = admin
        .plan(json!([after("a", "b"), after("b", "a")]), &[])
        .await;
    assert!(text(&cycle["detail"]).contains("b -> a -> b"), "{cycle}");
    let unknown = admin
        .plan(json!([job("a", 3), after("b", "typo")]), &[])
        .await;
    assert_eq!(
        unknown["errors"][0]["pointer"],
        "/manifests/1/spec/after_schedules/0"
    );
}

#[tokio::test]
async fn a_plan_warns_of_parents_that_never_meet() {
    let admin = TestUser::admin().await;
    for (hour, is_warned) in [(4, true), (3, false)] {
        let child = with(after("c", "a"), "spec.after_schedules", json!(["a", "b"]));
        let plan = admin
            .plan(json!([job("a", 3), job("b", hour), child]), &[])
            .await;
        assert_eq!(
            plan["warnings"].to_string().contains("parents_never_meet"),
            is_warned
        );
    }
}

#[tokio::test]
async fn min_interval_denies_only_plans_that_shorten_an_inherited_interval() {
    let admin = TestUser::admin().await;
    let every = |name, every: &str| with(job(name, 0), "spec.rule", json!({"every": every}));
    let prod = |name, parent| with(after(name, parent), "class", json!("prod"));
    let chain = json!([
        every("root", "10m"),
        every("fast", "1m"),
        after("middle", "root"),
        prod("bill", "middle")
    ]);
    admin.apply(chain, &[]).await;
    let spec = json!({"scope": {"classes": ["prod"]}, "rules": {"min_interval": "1h"}});
    admin
        .apply(
            json!([{"kind": "Policy", "name": "prod", "spec": spec}]),
            &[],
        )
        .await;
    for (manifest, is_denied) in [
        (every("root", "5m"), true),
        (after("middle", "fast"), true),
        (prod("bill", "fast"), true),
        (prod("new", "fast"), false),
        (every("root", "20m"), false),
        (every("fast", "30s"), false),
        (with(every("root", "10m"), "spec.priority", json!(1)), false),
        (prod("bill", "root"), false),
    ] {
        let plan = admin.plan(json!([manifest]), &[]).await;
        let rules = each(plan["findings"].as_array().unwrap(), "rule");
        assert_eq!(
            rules,
            Vec::from_iter(is_denied.then_some("min_interval")),
            "{manifest}"
        );
    }
}
