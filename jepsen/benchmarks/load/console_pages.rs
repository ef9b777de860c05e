//! Implements benchmark W11, which measures the web console with many stored rows and many viewers.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::api_requests::{EXECUTIONS, claim};
use crate::bench::idle_schedules::rule;
use crate::bench::load::{post, run_parallel, submit_batches};
use crate::bench::report::{per_item, percentiles};
use crate::bench::workloads::put_schedules;
use crate::cluster::Cluster;
use crate::http::Api;

const VIEWERS: u32 = 300;
/// The refresh interval of the overview page. CPU use is measured over `ROUNDS` intervals.
const REFRESH: Duration = Duration::from_secs(5);
const ROUNDS: u32 = 4;

/// Turns every ready execution in the queue `dead` into a dead letter.
async fn fail_all(api: Api, worker: String) -> Result<(), String> {
    loop {
        let leases = claim(&api, "dead", &worker, 100, 1_000, 60_000).await?;
        if leases.is_empty() {
            return Ok(());
        }
        let item = |l: &Value| {
            json!({
                "execution_id": l["execution_id"], "attempt": l["attempt"], "fencing_token": l["fencing_token"],
                "retryable": false, "error": {"type": "Timeout", "message": "no answer"},
            })
        };
        let items: Vec<Value> = leases.iter().map(item).collect();
        post(
            &api,
            "/v1/leases:fail",
            &json!({"worker_id": worker, "leases": items}),
        )
        .await?;
    }
}

/// Creates `count` each of schedules, ready executions and dead letters. Then measures every page's latency and size,
/// and the CPU cost of open pages.
///
/// # Errors
/// Fails if a request fails.
pub async fn pages(cluster: &Cluster, count: usize) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    put_schedules(&api, "w11", count, rule).await?;
    submit_batches(&api, "dead", count, |_| None).await?;
    let failing = api.clone();
    run_parallel(8, 8, move |n| fail_all(failing.clone(), format!("w{n}"))).await?;
    submit_batches(&api, "ready", count, |_| None).await?;
    sleep(REFRESH * ROUNDS).await;
    let first = async |path: &str, field: &str| {
        let page = api.get(path).await?.success()?;
        Ok::<_, String>(
            page["items"][0][field]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
        )
    };
    let group = first("/v1/tenants/default/dead-letters/groups", "group").await?;
    let execution = first(EXECUTIONS, "execution_id").await?;
    let of_tenant = format!(
        "schedules schedules?prefix=w11-0004 schedules?state=paused schedules/w11-00000007 executions executions?kind=none \
         executions/{execution} dead-letters dead-letters/{group}"
    );
    let others = "/ /queues /queues/ready /tenants /workers /operations /cluster /audit".split(' ');
    let mut pages = Map::new();
    for path in others.map(str::to_owned).chain(
        of_tenant
            .split(' ')
            .map(|rest| format!("/t/default/{rest}")),
    ) {
        let (mut times, mut bytes) = (Vec::new(), None);
        for _ in 0..101 {
            let began = Instant::now();
            let answer = api.get(&path).await?;
            times.push(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX));
            bytes = answer.number("content-length");
            answer
                .success()
                .map_err(|error| format!("{path}: {error}"))?;
        }
        let times = percentiles(times);
        pages.insert(
            path,
            json!({"p50_us": times["p50"], "p99_us": times["p99"], "bytes": bytes}),
        );
    }
    let idle = cpu_percent(cluster, &api, 0).await?;
    let viewed = cpu_percent(cluster, &api, VIEWERS).await?;
    let metrics = json!({"pages": pages, "idle_cpu_percent": idle, "viewers": VIEWERS, "viewed_cpu_percent": viewed});
    Ok((
        format!("W11 the console with {count} schedules, executions and dead letters"),
        metrics,
    ))
}

/// Measures the servers' CPU use, in percent of one core, while `viewers` browsers have the overview open.
async fn cpu_percent(cluster: &Cluster, api: &Api, viewers: u32) -> Result<f64, String> {
    let mut browsers = JoinSet::new();
    for viewer in 0..viewers {
        browsers.spawn(keep_open(api.clone(), REFRESH * viewer / viewers));
    }
    // Wait until all viewers have connected and refresh regularly.
    sleep(REFRESH * 2).await;
    let before = cluster.usage().cpu_ms;
    sleep(REFRESH * ROUNDS).await;
    match browsers.try_join_next() {
        Some(ended) => Err(format!("a viewer got no page: {ended:?}")),
        None => Ok(per_item(
            cluster.usage().cpu_ms - before,
            (REFRESH * ROUNDS).as_secs() * 10,
        )),
    }
}

/// Refreshes the overview repeatedly, as the console's script does.
async fn keep_open(api: Api, mut pause: Duration) -> Result<(), String> {
    loop {
        sleep(pause).await;
        let answer = api
            .at_with(0, Method::GET, "/", None, &[("sec-fetch-dest", "empty")])
            .await?;
        pause = REFRESH.max(Duration::from_millis(
            answer.number("x-refresh-after-ms").unwrap_or(0),
        ));
        answer.success()?;
    }
}
