//! Tests schedules that run after other schedules, and the parent results in their leases.

use serde_json::{Value, json};

use super::{ClusterFixture, GUIDE, text};
use crate::testing::each;
use crate::tests::operations::example;

/// Creates the user guide's example chain, in which `report` runs after `extract` and `clean`. Lets those two fire
/// once, and returns their leases.
async fn guide_chain(seed: u64) -> (ClusterFixture, [Value; 2]) {
    let site = ClusterFixture::new(seed).await;
    let rule = json!({"rule": {"every": "1h", "anchor": "2020-01-01T00:00:00Z"}});
    site.put("extract", rule.clone()).await;
    site.put("clean", rule).await;
    site.put("report", example(GUIDE, "or a manifest")).await;
    let due = site.get("schedules/clean").await["status"]["next"]["due_at"].clone();
    let due: punctual_wire::Instant = text(&due).parse().unwrap();
    let now = site.0.apis[0].leader.now().shown();
    site.0.cluster.pass(due.0.since(now).0 + 1_000).await;
    let leases = site.claim(json!({})).await;
    let of = |kind: &str| {
        leases
            .iter()
            .find(|lease| lease["kind"] == kind)
            .unwrap()
            .clone()
    };
    let parents = [of("extract"), of("clean")];
    (site, parents)
}

#[tokio::test(start_paused = true)]
async fn a_child_waits_for_both_parents_and_gets_their_results() {
    let (site, [extract, clean]) = guide_chain(3310).await;
    assert!(extract.get("parents").is_none() && extract.get("batch_id").is_none());
    site.complete(&extract, json!({"rows": 7})).await;
    let why = site.get("schedules/report:explain").await;
    assert_eq!(why["waiting_for"]["gate"], "parents");
    assert_eq!(
        why["waiting_for"]["blockers"],
        json!([clean["execution_id"]])
    );
    assert!(
        text(&why["summary"]).contains("waits for parent clean"),
        "{why}"
    );
    let chain = site.get("schedules/extract/chain").await;
    let nodes = chain["schedules"].as_array().unwrap();
    assert_eq!(chain["nominal_at"], extract["nominal_at"]);
    assert_eq!(each(nodes, "schedule_id"), ["clean", "extract", "report"]);
    assert_eq!(
        each(nodes, "state"),
        ["leased", "succeeded", "awaiting_parents"]
    );
    assert_eq!(
        (&nodes[2]["depth"], &nodes[2]["blocked_by"]),
        (&json!(1), &json!(["clean"]))
    );

    site.complete(&clean, Value::Null).await;
    let report = site.only("report").await;
    assert_eq!(report["nominal_at"], extract["nominal_at"]);
    let parents = report["parents"].as_array().unwrap();
    assert_eq!(each(parents, "schedule_id"), ["extract", "clean"]);
    assert_eq!(parents[0]["result"], json!({"rows": 7}));
    assert_eq!(parents[1]["state"], "succeeded");
    site.0.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_failed_parent_is_named_and_its_replay_continues_the_chain() {
    let (site, [extract, clean]) = guide_chain(3311).await;
    site.complete(&extract, Value::Null).await;
    site.fail(&clean).await;
    let history = site.items("schedules/report/occurrences").await;
    assert_eq!(each(&history, "parent_reason"), ["parent_failed"]);
    assert_eq!(history[0]["parent"], "clean");
    let totals = &site.get("schedules/report").await["status"]["totals"];
    assert_eq!(totals["skipped"], json!({"parent": 1}));
    let failed = text(&clean["execution_id"]);
    let notes = site.get("schedules/report:explain").await["notes"].to_string();
    assert!(
        notes.contains(&format!("replay execution {failed}")),
        "{notes}"
    );
    let chain = site
        .get(&format!("schedules/report/chain?execution={failed}"))
        .await;
    assert_eq!(chain["schedules"][2]["reason"], "parent_failed");

    site.post(&format!("executions/{failed}:replay"), json!({}))
        .await;
    site.complete(&site.only("clean").await, Value::Null).await;
    site.complete(&site.only("report").await, Value::Null).await;
    let history = site.items("schedules/report/occurrences").await;
    assert_eq!(each(&history, "state"), ["succeeded"]);
}

#[tokio::test(start_paused = true)]
async fn a_manual_run_is_shown_and_a_deleted_parent_is_explained() {
    let site = ClusterFixture::new(3312).await;
    site.put("a", json!({"rule": {"cron": "0 0 1 1 *"}})).await;
    site.put("b", json!({"after_schedules": ["a"]})).await;
    let started = site.post("schedules/a:trigger", json!({})).await;
    site.complete(&site.only("a").await, Value::Null).await;
    let chain = site.get("schedules/b/chain").await;
    assert_eq!(chain["started_by"], started["execution_id"]);
    assert_eq!(
        each(chain["schedules"].as_array().unwrap(), "state"),
        ["succeeded", "ready"]
    );

    site.ask("DELETE", "schedules/a", Value::Null)
        .await
        .must(204);
    let notes = site.get("schedules/b:explain").await["notes"].to_string();
    assert!(notes.contains("parent a does not exist"), "{notes}");
    assert_eq!(
        site.get("schedules/b/chain").await["schedules"][0]["schedule_state"],
        "missing"
    );
    site.ask("PATCH", "schedules/b", json!({"priority": 1}))
        .await
        .must(200);
}

#[tokio::test(start_paused = true)]
async fn every_response_keeps_the_added_fields_and_can_be_written_back() {
    let site = ClusterFixture::new(3313).await;
    let child = json!({"schedule_id": "b", "after_schedules": ["a"], "run_if": "ended", "each": "host", "max_parallel": 2});
    let items = json!({"items": [child, {"schedule_id": "a", "rule": {"every": "1d"}}]});
    let written = site.post("schedules:batch", items).await;
    assert_eq!(
        each(written["items"].as_array().unwrap(), "outcome"),
        ["created"; 2]
    );
    let stored = site.get("schedules/b").await;
    let again = site
        .ask("PUT", "schedules/b", stored.clone())
        .await
        .must(200);
    assert_eq!(again.header("x-outcome"), "unchanged");
    for shown in [
        stored,
        site.ask("PATCH", "schedules/b", json!({"priority": 1}))
            .await
            .must(200)
            .body,
        site.post("schedules/b:pause", json!({})).await,
        site.post("schedules/b:resume", json!({})).await["schedule"].clone(),
        site.items("schedules").await[1].clone(),
        site.items("schedules/b/generations").await[1]["schedule"].clone(),
    ] {
        for field in ["after_schedules", "run_if", "each", "max_parallel"] {
            assert_eq!(shown[field], child[field], "{field} of {shown}");
        }
    }
    assert_eq!(site.get("schedules/b/next").await["exhausted"], false);
    let timed = json!({"after_schedules": null, "run_if": null, "rule": {"every": "1h"}});
    let timed = site.ask("PATCH", "schedules/b", timed).await.must(200).body;
    assert!(timed.get("after_schedules").is_none() && timed["status"]["next"].is_object());
    let chained = json!({"after_schedules": ["a"], "rule": null});
    let chained = site
        .ask("PATCH", "schedules/b", chained)
        .await
        .must(200)
        .body;
    assert_eq!(
        (&chained["status"]["state"], &chained["status"]["next"]),
        (&json!("active"), &Value::Null)
    );
}

#[tokio::test(start_paused = true)]
async fn invalid_definitions_get_an_error_that_names_the_fix() {
    let site = ClusterFixture::new(3314).await;
    site.put("a", json!({"rule": {"every": "1d"}})).await;
    let daily = json!({"every": "1d"});
    for (body, pointer, words) in [
        (
            json!({"after_schedules": ["a", "nope"]}),
            "/after_schedules/1",
            "create it first",
        ),
        (
            json!({"after_schedules": ["a", "a"]}),
            "/after_schedules/1",
            "remove one",
        ),
        (
            json!({"after_schedules": ["a"], "rule": daily}),
            "/rule/every",
            "from its parents",
        ),
        (
            json!({"after_schedule": ["a"]}),
            "/after_schedule",
            "after_schedules",
        ),
        (
            json!({"after_schedules": "a"}),
            "/after_schedules",
            "expected",
        ),
        (
            json!({"rule": daily, "run_if": "ended"}),
            "/run_if",
            "remove run_if",
        ),
        (
            json!({"rule": daily, "each": "zone"}),
            "/each",
            "use \"host\"",
        ),
        (
            json!({"rule": daily, "parents_within": "1h"}),
            "/parents_within",
            "only with after_schedules",
        ),
        (
            json!({"after_schedules": ["a"], "include_upstream": true}),
            "/include_upstream",
            "needs run_if",
        ),
        (
            json!({"rule": daily, "max_parallel": 2}),
            "/max_parallel",
            "remove max_parallel",
        ),
        (
            json!({"rule": daily, "each": "host", "requires": {"host": "x"}}),
            "/requires/host",
            "another label",
        ),
    ] {
        let response = site.ask("PUT", "schedules/c", body).await.must(422);
        assert_eq!(response.pointer(), pointer);
        assert!(
            text(&response.body["detail"]).contains(words),
            "{}",
            response.body
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cycle_and_the_backfill_of_a_child_are_rejected() {
    let site = ClusterFixture::new(3316).await;
    site.put("a", json!({"rule": {"every": "1d"}})).await;
    site.put("b", json!({"after_schedules": ["a"]})).await;
    for (name, parent, path) in [("a", "b", "a -> b -> a"), ("c", "c", "c -> c")] {
        let body = json!({"after_schedules": [parent]});
        let response = site
            .ask("PUT", &format!("schedules/{name}"), body)
            .await
            .must(422);
        assert_eq!(response.code(), "schedule_cycle");
        assert!(
            text(&response.body["detail"]).contains(path),
            "{}",
            response.body
        );
    }
    let range = json!({"from": "2020-01-01T00:00:00Z", "to": "2020-01-02T00:00:00Z"});
    let response = site
        .ask("POST", "schedules/b:backfill", range)
        .await
        .must(422);
    assert!(text(&response.body["detail"]).contains("runs after a"));
}

#[tokio::test(start_paused = true)]
async fn results_of_dependencies_are_limited_in_a_lease_and_in_a_claim() {
    let site = ClusterFixture::new(3315).await;
    let ids = ["p0", "p1", "p2", "p3", "p4", "q0", "q1", "q2", "q3", "q4"];
    let parents = ids.map(|id| json!({"execution_id": id, "kind": "parent"}));
    site.post("executions:batch", json!({"items": parents}))
        .await;
    for after in ids.chunks(5) {
        let children = vec![json!({"kind": "child", "after": after}); 20];
        site.post("executions:batch", json!({"items": children}))
            .await;
    }
    for lease in site.claim(json!({})).await {
        site.complete(&lease, json!("x".repeat(60_000))).await;
    }
    let leases = site.claim(json!({})).await;
    let carried = |lease: &Value| {
        let parents = lease["parents"].as_array().unwrap();
        assert_eq!(parents.len(), 5);
        assert!(
            parents
                .iter()
                .all(|parent| parent["truncated"] == parent["result"].is_null())
        );
        parents
            .iter()
            .filter(|parent| parent["result"].is_string())
            .count()
    };
    assert_eq!((leases.len(), carried(&leases[0])), (40, 4));
    assert_eq!(
        leases.iter().map(carried).sum::<usize>(),
        8 * 1024 * 1024 / 60_002
    );
}
