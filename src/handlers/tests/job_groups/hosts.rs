//! Tests schedules that run on every host, and the list of hosts.

use serde_json::{Value, json};

use super::{ClusterFixture, text};
use crate::testing::each;

fn web(host: &str) -> Value {
    json!({"host": host, "role": "web"})
}

async fn with_three_hosts(seed: u64) -> ClusterFixture {
    let site = ClusterFixture::new(seed).await;
    for labels in [
        web("web-1"),
        web("web-2"),
        json!({"host": "db-1", "role": "db"}),
    ] {
        site.claim(labels).await;
    }
    site.settle().await;
    site
}

#[tokio::test(start_paused = true)]
async fn hosts_are_listed_and_retired() {
    let site = with_three_hosts(3331).await;
    let hosts = site.items("hosts").await;
    assert_eq!(each(&hosts, "host"), ["db-1", "web-1", "web-2"]);
    assert_eq!(
        (&hosts[1]["labels"], &hosts[1]["queues"]),
        (&web("web-1"), &json!(["*"]))
    );
    site.ask("DELETE", "hosts/web-2", Value::Null)
        .await
        .must(204);
    assert_eq!(each(&site.items("hosts").await, "host"), ["db-1", "web-1"]);
    let twice = site.ask("DELETE", "hosts/web-2", Value::Null).await;
    assert_eq!(twice.must(404).code(), "host_not_found");
}

#[tokio::test(start_paused = true)]
async fn an_absent_host_is_missed_and_then_retried_alone() {
    let site = with_three_hosts(3330).await;
    let schedule = json!({"rule": {"cron": "0 0 1 1 *"}, "each": "host", "requires": {"role": "web"}, "timeouts": {"start": "20s"}});
    site.put("rotate", schedule).await;
    site.put(
        "summary",
        json!({"after_schedules": ["rotate"], "run_if": "ended"}),
    )
    .await;
    let run = site.post("schedules/rotate:trigger", json!({})).await["execution_id"].clone();
    let run = text(&run);

    let leases = site.claim(web("web-1")).await;
    assert_eq!(
        (each(&leases, "host"), each(&leases, "batch_id")),
        (vec!["web-1"], vec![run])
    );
    site.complete(&leases[0], Value::Null).await;
    let shown = site.0.execution(run).await;
    assert_eq!(
        (text(&shown["each"]), text(&shown["waiting_for"])),
        ("host", "its hosts")
    );
    let why = site.get(&format!("executions/{run}:explain")).await;
    assert!(
        text(&why["summary"]).starts_with("1 of 2 hosts have not finished"),
        "{why}"
    );
    let early = site
        .ask("POST", &format!("batches/{run}:retry"), Value::Null)
        .await;
    assert_eq!(early.must(409).code(), "not_final");

    site.0.cluster.pass(21_000).await;
    let grid = site.items("batches?schedule=rotate&view=full").await;
    assert_eq!(
        each(grid[0]["hosts"].as_array().unwrap(), "state"),
        ["succeeded", "missed"]
    );
    assert_eq!(
        (&grid[0]["counts"]["missed"], &grid[0]["counts"]["failed"]),
        (&json!(1), &json!(0))
    );
    let summary = site.only("summary").await;
    assert_eq!(summary["parents"][0]["result"]["missed"], 1);
    site.complete(&summary, Value::Null).await;

    let again = site
        .post(&format!("batches/{run}:retry"), Value::Null)
        .await;
    let members = site
        .items(&format!("batches/{}/members", text(&again["batch_id"])))
        .await;
    assert_eq!(each(&members, "state"), ["succeeded", "open"]);

    site.0.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn the_overview_names_a_failed_host_and_the_chain_names_its_run() {
    let site = with_three_hosts(3332).await;
    let schedule =
        json!({"rule": {"cron": "0 0 1 1 *"}, "each": "host", "requires": {"role": "db"}});
    site.put("vacuum", schedule).await;
    site.put("report", json!({"after_schedules": ["vacuum"]}))
        .await;
    site.post("schedules/vacuum:trigger", json!({})).await;
    let leases = site.claim(json!({"host": "db-1", "role": "db"})).await;
    site.fail(&leases[0]).await;
    let overview = site.0.good("GET /v1/overview", &Value::Null).await;
    assert!(overview.to_string().contains("failed: db-1"), "{overview}");
    let report = &site.get("schedules/report/chain").await["schedules"][1];
    assert_eq!(report["reason"], "parent_failed");
    assert_eq!(report["blocked_by"], json!(["vacuum"]));
}
