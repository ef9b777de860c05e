//! Runs one workload: creates its objects, runs its clients and workers, and finally reads its data from every node.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};

use super::Workload;
use crate::chaos::check::{BACKOFF_MAX_MS, BACKOFF_MS, MISFIRE_THRESHOLD_MS, is_final};
use crate::chaos::client::Request;
use crate::chaos::nemesis::name;
use crate::chaos::run::{ChaosRun, Phase};
use crate::chaos::{ChaosResult, JsonFields, require, wait_for};
use crate::fault_server::FaultServer;

pub(in crate::chaos) struct WorkloadRunner<'a> {
    pub(super) run: &'a ChaosRun,
    pub(in crate::chaos) workload: Workload,
    pub(super) name: String,
    /// The name of the workload's queue, and also of its tenant.
    pub(in crate::chaos) queue: String,
    /// The API path of the workload's tenant.
    pub(super) tenant_path: String,
    /// Total number of client actions so far. Keys are derived from it, so that clients contend on the same keys even
    /// if some were delayed.
    pub(super) turns: Cell<i64>,
    /// The change feed's position before anything was submitted.
    feed_start: RefCell<String>,
    /// Simulates an external resource protected by fencing: the highest token seen for each execution.
    pub(super) fence: RefCell<BTreeMap<String, i64>>,
    /// The fake HTTP provider. Only the `moves` workload has one.
    pub(super) provider: OnceCell<FaultServer>,
    /// Number of cron jobs that have finished their last move between Punctual and the external scheduler.
    pub(super) settled: Cell<usize>,
}

pub(super) fn retry(max_attempts: i64) -> Value {
    json!({
        "max_attempts": max_attempts, "max_lease_losses": 1000, "multiplier": 2, "jitter": 0.2,
        "initial_backoff": format!("{BACKOFF_MS}ms"), "max_backoff": format!("{BACKOFF_MAX_MS}ms"),
    })
}

impl<'a> WorkloadRunner<'a> {
    pub(in crate::chaos) fn new(run: &'a ChaosRun, workload: Workload) -> Self {
        let name = name(&workload);
        let queue = format!("chaos-{:x}-{name}", run.epoch_ms);
        let home = format!("/v1/tenants/{queue}");
        Self {
            run,
            workload,
            name,
            queue,
            tenant_path: home,
            turns: Cell::new(0),
            fence: RefCell::default(),
            provider: OnceCell::new(),
            settled: Cell::new(0),
            feed_start: RefCell::default(),
        }
    }

    /// The workload's firing schedules. Each has a name, a period in seconds, and the number of missed runs that its
    /// misfire policy catches up.
    const fn schedules(&self) -> &'static [(&'static str, i64, Option<i64>)] {
        match self.workload {
            Workload::Targets | Workload::Failover | Workload::Upgrade => &[
                ("every-1s", 1, None),
                ("every-2s", 2, None),
                ("cron-3s", 3, None),
            ],
            Workload::Races => &[("paused", 1, None)],
            Workload::Misfire => &[
                ("skip", 1, Some(0)),
                ("fire_latest", 1, Some(1)),
                ("fire_all", 1, Some(2)),
            ],
            _ => &[],
        }
    }

    fn tenant_paths(&self) -> Vec<String> {
        let loud = (self.workload == Workload::Noisy).then(|| format!("{}-loud", self.tenant_path));
        [self.tenant_path.clone()].into_iter().chain(loud).collect()
    }

    pub(in crate::chaos) async fn prepare(&self) -> ChaosResult {
        let put =
            async |path: String, body| self.run.servers.retry(&Request::put(path, body)).await;
        let note = |f, value| self.run.history.note(&self.name, f, value);
        let (tenant, queue) = match self.workload {
            Workload::Limits => (
                json!({"open_executions_max": 8}),
                json!({"max_leased": 2, "rate": {"count": 4, "per": "1s"}}),
            ),
            Workload::Noisy => (json!({"open_executions_max": 40}), json!({})),
            // Keep history for longer, because the clocks jump by more than the default retention.
            Workload::Misfire => (json!({}), json!({"retention": {"succeeded": "30d"}})),
            _ => (json!({}), json!({})),
        };
        for home in self.tenant_paths() {
            put(home, tenant.clone()).await?;
        }
        put(format!("/v1/queues/{}", self.queue), queue).await?;
        if self.workload == Workload::Limits {
            put(
                format!("{}/keys/narrow", self.tenant_path),
                json!({"max_leased": 1}),
            )
            .await?;
            note(
                "limits",
                json!({"open": 8, "queue": 2, "key": 1, "grant_every_ms": 250}),
            );
        }
        if self.workload == Workload::Moves {
            self.prepare_provider().await?;
        }
        if self.workload == Workload::Sequences {
            self.prepare_sequences().await?;
        }
        if self.workload == Workload::Feed {
            // The change feed has a cost for every tenant, so enable it only in a cluster that this run started.
            if self.run.nodes.is_some() {
                put("/v1/feed".to_owned(), json!({"retention": "1d"})).await?;
            }
            let now = self
                .run
                .servers
                .retry(&self.events_after(Some("now"), 0))
                .await?;
            self.feed_start.replace(now.text("next").to_owned());
        }
        for (id, period, keeps) in self.schedules() {
            let rule = if id.starts_with("cron") {
                json!({"cron": format!("*/{period} * * * * *"), "time_zone": "UTC"})
            } else {
                json!({"every": format!("{period}s"), "anchor": "2020-01-01T00:00:00Z"})
            };
            let threshold = format!("{MISFIRE_THRESHOLD_MS}ms");
            let misfire = match keeps {
                None => json!({"threshold": "1d"}),
                Some(0 | 1) => json!({"policy": id, "threshold": threshold}),
                Some(max) => json!({"policy": id, "threshold": threshold, "catch_up_max": max}),
            };
            let body = json!({"rule": rule, "misfire": misfire, "queue": self.queue, "kind": "work", "retry": retry(1000)});
            let made = put(format!("{}/schedules/{id}", self.tenant_path), body).await?;
            let since = &made["status"]["created_at"];
            note(
                "schedule",
                json!({"id": id, "period": period * 1000, "keeps": keeps, "since": since}),
            );
        }
        Ok(())
    }

    pub(in crate::chaos) async fn run_clients(&self) {
        let (clients, pause_ms, workers) = self.workload.concurrency();
        let clients = async {
            let all = join_all((0..clients).map(|n| Box::pin(self.run_client(n, pause_ms))));
            // Abandon requests in flight, leaving their outcomes unknown, so that none is acknowledged after the final
            // reads.
            tokio::select! { biased; () = self.run.end_of(Phase::Healing) => {}, _ = all => {} }
        };
        tokio::join!(
            clients,
            self.run_moves(),
            Box::pin(self.run_sequences()),
            join_all((0..workers).map(|n| Box::pin(self.work(n))))
        );
    }

    pub(super) fn events_after(&self, position: Option<&str>, wait_ms: i64) -> Request {
        let start = self.feed_start.borrow();
        let after = position.unwrap_or(&start);
        Request::get(format!(
            "/v1/events:poll?tenant={}&after={after}&wait_ms={wait_ms}",
            self.queue
        ))
    }

    async fn schedule_action(&self, id: &str, verb: &str) -> ChaosResult<Value> {
        let request = Request::post(
            format!("{}/schedules/{id}:{verb}", self.tenant_path),
            json!({}),
        );
        self.run.servers.any(&request).await
    }

    /// Reads all of this workload's data from one node.
    async fn read_state(&self, node: usize, query: &str) -> ChaosResult<Value> {
        let list = async |path: String| -> ChaosResult<Vec<Value>> {
            let request = Request::list(format!("{path}page_size=200{query}"));
            Ok(self
                .run
                .servers
                .at(node, &request)
                .await?
                .list("items")
                .to_vec())
        };
        let mut executions = Vec::new();
        for home in self.tenant_paths() {
            executions.extend(list(format!("{home}/executions?view=full&")).await?);
        }
        let mut occurrences = json!({});
        for (id, ..) in self.schedules() {
            occurrences[id] = list(format!("{}/schedules/{id}/occurrences?", self.tenant_path))
                .await?
                .into();
        }
        let (mut events, mut page) = (Vec::new(), json!({"more": self.workload == Workload::Feed}));
        while page["more"] == true {
            page = self
                .run
                .servers
                .at(node, &self.events_after(page["next"].as_str(), 0))
                .await?;
            events.extend_from_slice(page.list("events"));
        }
        Ok(json!({
            "executions": executions, "events": events, "occurrences": occurrences,
            "schedules": list(format!("{}/schedules?view=full&", self.tenant_path)).await?,
            "dead_letters": list(format!("{}/dead-letters?", self.tenant_path)).await?,
            "audit": list(format!("/v1/audit?tenant={}&", self.queue)).await?,
        }))
    }

    /// Reads the final state from every node. Fails if executions are still open, or a delayed request changes the
    /// state meanwhile.
    async fn final_reads(&self) -> ChaosResult<Vec<Value>> {
        let servers = &self.run.servers;
        self.run.settle().await?;
        for (id, ..) in self.schedules() {
            self.schedule_action(id, "pause").await?;
        }
        for home in self.tenant_paths() {
            let open = servers
                .any(&Request::get(format!("{home}/usage")))
                .await?
                .int("open_executions");
            require(open == 0, &format!("{open} executions are open in {home}"))?;
        }
        let before = self.read_state(0, "").await?;
        require(
            before.list("executions").iter().all(is_final),
            "an execution is open",
        )?;
        let cluster = servers.at(0, &Request::get("/v1/cluster")).await?;
        require(
            cluster["joint"] == false,
            "a change of members is unfinished",
        )?;
        let own = format!("&consistency=stale&min_index={}", cluster["applied_index"]);
        let mut all = vec![before];
        for node in 1..servers.urls.len() {
            all.push(self.read_state(node, &own).await?);
        }
        if all.iter().any(|one| *one != all[0]) {
            require(
                self.read_state(0, "").await? == all[0],
                "the state still changes",
            )?;
        }
        Ok(all)
    }

    /// Submits a probe execution, pauses the schedules, waits until all executions have ended, and records every node's
    /// state.
    pub(in crate::chaos) async fn finish(&self) -> ChaosResult {
        let (servers, history) = (&self.run.servers, &self.run.history);
        self.finish_moves().await?;
        if self.workload.concurrency().2 > 0 {
            let probe = Request::post(
                format!("{}/executions", self.tenant_path),
                self.job("probe"),
            );
            history.note(&self.name, "submit", json!({"payload": "probe"}));
            servers
                .retry(&probe.with("idempotency-key", "probe"))
                .await?;
        }
        let horizon = servers
            .retry(&Request::get("/v1/cluster"))
            .await?
            .int("log_time");
        for (id, ..) in self.schedules() {
            wait_for("schedules that fire", async || {
                let found = servers
                    .any(&Request::get(format!(
                        "{}/schedules/{id}",
                        self.tenant_path
                    )))
                    .await?;
                if found["status"]["state"] == "paused" {
                    self.schedule_action(id, "resume").await?;
                }
                require(found["status"]["next"].int("nominal_at") > horizon, id)
            })
            .await?;
        }
        for mut held in wait_for("a drained queue", async || self.final_reads().await).await? {
            held["horizon"] = horizon.into();
            history.note(&self.name, "final", held);
        }
        Ok(())
    }

    /// Deletes the workload's schedules and queue from a cluster that outlives the run.
    pub(in crate::chaos) async fn remove(&self) -> ChaosResult {
        let (servers, path) = (&self.run.servers, format!("{}/schedules", self.tenant_path));
        for schedule in servers
            .retry(&Request::list(format!("{path}?page_size=200")))
            .await?
            .list("items")
        {
            servers
                .retry(&Request::delete(format!(
                    "{path}/{}",
                    schedule.text("schedule_id")
                )))
                .await?;
        }
        servers
            .retry(&Request::delete(format!("/v1/queues/{}", self.queue)))
            .await
            .map(drop)
    }
}
