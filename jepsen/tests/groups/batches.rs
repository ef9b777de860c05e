//! Tests a batch of 100,000 executions. Leaders are killed while it is filled, while it runs, and as it ends.

use std::time::Duration;

use futures::future::{join, join_all, join3};
use jepsen::api_requests::EXECUTIONS;
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use serde_json::{Value, json};

use super::{BATCHES, claim, get, kill_leader, list, post, post_once, report, text};

/// Number of jobs that one request adds to the batch, including one that the request's first job adds while it runs.
const REQUEST_ITEMS: u64 = 500;
/// Timeout for each stage of the batch, allowing for a busy machine.
const DEADLINE: Duration = Duration::from_secs(300);

/// The number of jobs in the batch. Set `BATCH_SIZE` to use fewer with an unoptimised binary.
fn size() -> u64 {
    let size = std::env::var_os("BATCH_SIZE");
    size.map_or(100_000, |n| n.to_string_lossy().parse().expect("a number"))
}

/// Adds jobs to the batch, retrying until all are accepted. They have fixed ids, so a retry adds none twice.
async fn add(api: &Api, batch: &str, ids: &[String], by: Option<&str>) {
    let item = |id| json!({"execution_id": id, "kind": "part"});
    let body = json!({"items": ids.iter().map(item).collect::<Vec<_>>()});
    let id = batch.rsplit('/').next().expect("an id");
    let by = by.map(|by| format!("&added_by={by}")).unwrap_or_default();
    let path = format!("{EXECUTIONS}:batch?batch={id}{by}");
    let accepted = || async {
        let response = post(api, &path, &body).await;
        let items = response["items"].as_array().expect("items");
        assert_eq!(items.len(), ids.len());
        let status = |item: &Value| item["result"]["status"].as_u64().expect("a status");
        let rejected = items.iter().find(|item| matches!(status(item), 400..429));
        assert_eq!(rejected, None);
        items.iter().all(|item| status(item) < 300).then_some(())
    };
    wait::until("members", TIMEOUT, accepted)
        .await
        .expect("added");
}

async fn fill(api: &Api, batch: &str) {
    for request in 0..size() / REQUEST_ITEMS {
        let others = (2..REQUEST_ITEMS).map(|n| format!("part-{request}-{n}"));
        let ids: Vec<_> = [format!("parent-{request}")]
            .into_iter()
            .chain(others)
            .collect();
        add(api, batch, &ids, None).await;
    }
    post_once(api, &format!("{batch}:seal"), None).await;
}

/// Runs the batch's jobs until the batch has ended. Returns how many it ran.
async fn work(api: &Api, batch: &str) -> u64 {
    let mut ran = 0;
    loop {
        let leases = claim(api, 500).await;
        if leases.is_empty() {
            if !get(api, batch).await["ended_at"].is_null() {
                return ran;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        }
        for lease in &leases {
            assert!(batch.ends_with(text(&lease["batch_id"])), "{lease}");
            let id = text(&lease["execution_id"]);
            if let Some(request) = id.strip_prefix("parent-") {
                add(api, batch, &[format!("child-{request}")], Some(id)).await;
            }
        }
        report(api, "complete", &leases, &json!({})).await;
        ran += leases.len() as u64;
    }
}

async fn kill_leaders(cluster: &mut Cluster, api: &Api, batch: &str) {
    for (count, least) in [
        ("total", size() / 5),
        ("succeeded", size() / 2),
        ("succeeded", size()),
    ] {
        let reached = || async {
            let counted = get(api, batch).await["counts"][count].as_u64();
            (counted >= Some(least)).then_some(())
        };
        wait::until(count, DEADLINE, reached)
            .await
            .expect("progress");
        kill_leader(cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_batch_submits_exactly_one_follow_up_while_leaders_are_killed() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster");
    let api = cluster.api().expect("a client");
    let body = json!({
        "on_success": {"kind": "celebrate", "queue": "after"},
        "on_failure": {"kind": "apologise", "queue": "after"},
    });
    let id = post_once(&api, BATCHES, Some(&body)).await["batch_id"].clone();
    let batch = format!("{BATCHES}/{}", text(&id));
    let workers = join_all((0..2).map(|_| work(&api, &batch)));
    let killer = kill_leaders(&mut cluster, &api, &batch);
    let all = join3(fill(&api, &batch), workers, killer);
    let ((), ran, ()) = tokio::time::timeout(DEADLINE, all).await.expect("the end");
    assert_eq!(ran.iter().sum::<u64>(), size());

    let follow_ups = format!("{EXECUTIONS}?queue=after");
    let (ended, follow_ups) = join(get(&api, &batch), list(&api, &follow_ups)).await;
    assert_eq!(ended["state"], "succeeded", "{ended}");
    assert_eq!(ended["counts"]["total"], size(), "{ended}");
    assert_eq!(ended["counts"]["succeeded"], size(), "{ended}");
    let [follow_up] = &follow_ups[..] else {
        panic!("not one follow-up: {follow_ups:?}");
    };
    assert_eq!(follow_up["kind"], "celebrate");
    assert_eq!(follow_up["follow_up_of"], id);
}
