//! Benchmarks searching many executions by an indexed label.

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::api_requests::EXECUTIONS;
use crate::bench::load::{check_batch, post, run_parallel};
use crate::bench::report::percentiles;
use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

const INDEXED: &str = "/v1/tenants/default/indexed-labels";
const RUNS_OF_A_CUSTOMER: usize = 100;
const BATCH: usize = 1_000;
const SEARCHES: usize = 100;

/// Submits `count` executions, and measures how long it takes to list all those of one customer.
///
/// # Errors
/// The first failed request, or an incomplete result.
pub async fn search(cluster: &Cluster, count: usize) -> Result<(String, Value), String> {
    let (api, customers) = (cluster.api()?, count / RUNS_OF_A_CUSTOMER);
    let indexed = json!({"labels": ["customer"]});
    api.put(INDEXED, &indexed).await?.success()?;
    // Wait until the label index is built, because a search would otherwise scan all executions.
    let is_built = || async {
        let labels = api.get(INDEXED).await.ok()?.success().ok()?;
        (labels["building"] == json!([])).then_some(())
    };
    wait::until("the label index", TIMEOUT, is_built).await?;
    let loader = api.clone();
    run_parallel(count / BATCH, 2, move |batch| {
        let api = loader.clone();
        async move {
            let item = |i: usize| json!({"kind": "bench", "labels": {"customer": (i % customers).to_string()}});
            let items: Vec<_> = (batch * BATCH..).take(BATCH).map(item).collect();
            let path = format!("{EXECUTIONS}:batch");
            check_batch(&post(&api, &path, &json!({"items": items})).await?, BATCH)
        }
    })
    .await?;
    let mut times = Vec::new();
    for customer in (0..customers).step_by(customers / SEARCHES) {
        let path = format!("{EXECUTIONS}?label=customer={customer}&page_size=200");
        let began = Instant::now();
        let page = api.get(&path).await?.success()?;
        times.push(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX));
        let found = page["items"].as_array().map_or(0, Vec::len);
        if found != RUNS_OF_A_CUSTOMER {
            return Err(format!("{path} listed {found} executions"));
        }
    }
    Ok((
        format!("search by label among {count} executions"),
        json!({"search_ms": percentiles(times)}),
    ))
}
