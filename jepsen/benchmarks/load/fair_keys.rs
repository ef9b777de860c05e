//! Compares the throughput of a queue with and without `fair_keys`, with more active keys than fit in memory.

use std::time::Duration;

use serde_json::{Value, json};

use crate::api_requests::EXECUTIONS;
use crate::bench::drain::drain;
use crate::bench::load::{check_batch, item, post};
use crate::bench::workloads::{BATCHED, UsageMeter};
use crate::cluster::Cluster;
use crate::procfs;

const MEMORY_MIB: u64 = 256;
const BATCH: usize = 500;
const ROUNDS: usize = 3;
/// The required throughput with the option, as a percentage of the throughput without it.
const PERCENT_MIN: u64 = 70;

/// The order in which jobs are submitted. There are three times as many jobs as keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrival {
    Interleaved,
    KeyByKey,
    /// Two keys have a third of the jobs each, and every later job has its own key.
    BehindTwoBacklogs,
}

impl Arrival {
    const fn key_of(self, job: usize, keys: usize) -> usize {
        match self {
            Self::Interleaved => job % keys,
            Self::KeyByKey => job / 3,
            Self::BehindTwoBacklogs if job < 2 * keys => job / keys,
            Self::BehindTwoBacklogs => job,
        }
    }
}

/// Alternates runs with and without the option, and prints the median runs for each order of arrival.
///
/// # Errors
/// Fails if the option is too slow, a key starves, a node exceeds its memory limit, or a request fails.
pub async fn compare(
    nodes: usize,
    keys: usize,
    mut print: impl FnMut((String, Value)),
) -> Result<(), String> {
    let settings = format!("memory_limit = \"{MEMORY_MIB}MiB\"\n");
    let rate = |run: &Value| run["per_second"].as_u64().unwrap_or(0);
    let mut result = Ok(());
    for arrival in [
        Arrival::Interleaved,
        Arrival::KeyByKey,
        Arrival::BehindTwoBacklogs,
    ] {
        let mut runs = [Vec::new(), Vec::new()];
        for is_fair in [false, true].repeat(ROUNDS) {
            let cluster = Cluster::start_exact(nodes, &settings).await?;
            runs[usize::from(is_fair)].push(measure(&cluster, arrival, keys, is_fair).await?);
        }
        let [without, with] = runs.map(|mut runs| {
            runs.sort_by_key(rate);
            runs.swap_remove(ROUNDS / 2)
        });
        let percent = 100 * rate(&with) / rate(&without).max(1);
        let name = format!("fair_keys with {keys} keys at {MEMORY_MIB} MiB, {arrival:?}");
        if percent < PERCENT_MIN {
            result = Err(format!("{name}: throughput is only {percent}%"));
        }
        print((
            name,
            json!({"throughput_percent": percent, "with": with, "without": without}),
        ));
    }
    result
}

async fn measure(
    cluster: &Cluster,
    arrival: Arrival,
    keys: usize,
    is_fair: bool,
) -> Result<Value, String> {
    let (api, jobs) = (cluster.api()?, 3 * keys);
    let job = |i: usize| {
        let mut job = item("keys", i, None);
        job["concurrency_key"] = json!(format!("customer-{}", arrival.key_of(i, keys)));
        if i + 1 == jobs {
            job["execution_id"] = json!("last");
        }
        job
    };
    api.put("/v1/queues/keys", &json!({"fair_keys": is_fair}))
        .await?
        .success()?;
    let path = format!("{EXECUTIONS}:batch");
    for first in (0..jobs).step_by(BATCH) {
        let items: Vec<_> = (first..jobs).take(BATCH).map(job).collect();
        check_batch(
            &post(&api, &path, &json!({"items": items})).await?,
            items.len(),
        )?;
    }
    // Some jobs are left, so that the time includes no waiting on an empty queue.
    let meter = UsageMeter::start(cluster);
    let (seen, _) = drain(
        &api,
        "keys",
        jobs / 4 * 3,
        BATCHED,
        Duration::from_secs(600),
    )
    .await?;
    let mut metrics = meter.metrics(seen.completed);
    let pids = (0..cluster.size()).filter_map(|node| cluster.pid(node));
    let memory = pids.filter_map(procfs::anonymous_bytes).max().unwrap_or(0) >> 20;
    if memory > MEMORY_MIB {
        return Err(format!("a node uses {memory} MiB"));
    }
    metrics["anonymous_mib"] = json!(memory);
    let last = api.get(&format!("{EXECUTIONS}/last")).await?.success()?;
    if is_fair && arrival == Arrival::BehindTwoBacklogs && last["state"] != "succeeded" {
        return Err("the last key still waits behind the backlogs".to_owned());
    }
    Ok(metrics)
}
