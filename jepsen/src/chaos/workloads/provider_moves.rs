//! Implements the `moves` workload, whose plans move cron jobs back and forth between the cluster and an HTTP provider.
//!
//! The provider is part of the harness. It loses, repeats and delays writes, and keeps its own record of runs.
//! `punctual provider run` connects it to the cluster.

use std::fs::{self, File};
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::process::Command;

use super::WorkloadRunner;
use super::runner::retry;
use crate::chaos::client::{Client, Request};
use crate::chaos::run::Phase;
use crate::chaos::seeded_rng::SeededRng;
use crate::chaos::{ChaosResult, JsonFields, require, sleep_ms, wait_for};
use crate::fault_server::{FaultConfig, FaultServer};

/// Each cron job's name and period in seconds. Periods cannot be much shorter, because a job moves between schedulers
/// at least 5 s after a due time, and a third of the period before the next.
const CRONS: [(&str, i64); 6] = [
    ("a", 10),
    ("b", 10),
    ("c", 12),
    ("d", 12),
    ("e", 15),
    ("f", 15),
];
const NATIVE: &str = "native";
const OUTSIDE: &str = "outside";

fn plan(collection: &str, manifest: &Value) -> Request {
    Request::post(
        "/v1/plans",
        json!({"collection": collection, "manifests": [manifest]}),
    )
}

fn apply(plan: &Value) -> Request {
    let hash = plan.text("plan_hash");
    Request::post(
        format!("/v1/plans/{hash}:apply"),
        json!({"plan_hash": hash}),
    )
}

impl WorkloadRunner<'_> {
    pub(super) async fn prepare_provider(&self) -> ChaosResult {
        let (seed, unit) = (self.run.options.seed, Duration::from_millis(200));
        let server = FaultServer::start(
            0,
            FaultConfig {
                seed,
                percent: 25,
                unit,
                ..FaultConfig::default()
            },
        )
        .await?;
        let url = self.provider.get_or_init(|| server).url();
        // Use a short lease. Each election extends leases, so a killed worker's longer lease could outlast the fault
        // phase.
        let config = format!("[{OUTSIDE}]\ntype = \"http\"\nurl = {url:?}\nlease = \"4s\"\n");
        fs::write(self.run.history.dir.join("provider.toml"), config)?;
        // `send_deadline` plus `settle` must cover the slowest write, as the provider contract requires.
        let spec = json!({"type": "http", "scan_every": "10s", "send_deadline": "2s", "settle": "3s", "soak": "1s",
            "max_in_flight": 8, "breaker": {"probe_every": "1s", "ramp": "1s"}});
        let request = plan(
            OUTSIDE,
            &json!({"kind": "Provider", "name": OUTSIDE, "spec": spec}),
        );
        let planned = self.run.servers.retry(&request).await?;
        self.run.servers.retry(&apply(&planned)).await.map(drop)
    }

    /// Keeps the provider's worker running, and restarts it when the `workers` fault kills it.
    async fn run_provider(&self) -> ChaosResult {
        let (run, dir) = (self.run, &self.run.history.dir);
        let log = File::create(dir.join("provider.log"))?;
        while !run.is_over() {
            let mut command = Command::from(crate::cluster::command());
            command
                .args(["provider", "run", "--config"])
                .arg(dir.join("provider.toml"));
            command.env("PUNCTUAL_SERVER", run.servers.urls.join(","));
            let mut child = command
                .stdout(log.try_clone()?)
                .stderr(log.try_clone()?)
                .kill_on_drop(true)
                .spawn()?;
            sleep_ms(1000).await;
            while !run.is_over() && run.mishandled.get().is_none() && child.try_wait()?.is_none() {
                sleep_ms(200).await;
            }
            child.kill().await?;
        }
        Ok(())
    }

    pub(super) async fn run_moves(&self) {
        if self.provider.get().is_none() {
            return;
        }
        let movers = async {
            let all = join_all((0..CRONS.len()).map(|n| Box::pin(self.move_repeatedly(n))));
            tokio::select! { biased; () = self.run.end_of(Phase::Draining) => {}, _ = all => {} }
        };
        self.run
            .record_error(tokio::join!(self.run_provider(), movers).0);
    }

    fn health(&self, id: &str) -> Request {
        Request::get(format!(
            "/v1/resources/Schedule%2F{}%2F{id}/health",
            self.queue
        ))
    }

    fn manifest(&self, id: &str, period: i64, provider: &str) -> Value {
        let (name, cron) = (
            format!("{}/{id}", self.queue),
            format!("*/{period} * * * * *"),
        );
        if provider == OUTSIDE {
            return json!({"kind": "Schedule", "name": name, "provider": provider, "external_name": id, "spec": {"cron": cron}});
        }
        json!({"kind": "Schedule", "name": name, "spec": {
            "rule": {"cron": cron, "time_zone": "UTC"}, "misfire": {"threshold": "1d"},
            "queue": self.queue, "kind": "work", "retry": retry(1000),
        }})
    }

    /// Creates cron job `n`, and moves it between Punctual and the external scheduler until the run winds down. It
    /// waits for the last move to finish, which could otherwise take effect after the final read.
    async fn move_repeatedly(&self, n: usize) {
        let (run, (id, period)) = (self.run, CRONS[n]);
        let (mut client, mut dice) = (
            Client::new(run, &self.name, id),
            SeededRng::new(run.options.seed, id),
        );
        for (round, to) in [NATIVE, OUTSIDE].into_iter().cycle().skip(n).enumerate() {
            let mut value =
                json!({"id": id, "period": period * 1000, "to": to, "start": run.history.now()});
            let request = plan(id, &self.manifest(id, period, to));
            loop {
                let health = client
                    .repeat("health", value.clone(), &self.health(id))
                    .await
                    .response;
                if health["provider"] != to {
                    let planned = client
                        .repeat("plan", value.clone(), &request)
                        .await
                        .response;
                    client.call("move", value.clone(), &apply(&planned)).await;
                } else if health["sync"] == "in_sync" {
                    break;
                }
                sleep_ms(1000).await;
            }
            value["at"] = run.wall_ms().into();
            run.history
                .note(&self.name, if round == 0 { "cron" } else { "moved" }, value);
            run.sleep_during(Phase::Healing, dice.between(0, period * 1000))
                .await;
            if run.phase() > Phase::Healing {
                return self.settled.set(self.settled.get() + 1);
            }
        }
    }

    /// Waits until all moves have ended and all due runs have fired. Then records where each job is, and what the
    /// provider ran.
    pub(super) async fn finish_moves(&self) -> ChaosResult {
        let Some(provider) = self.provider.get() else {
            return Ok(());
        };
        let (servers, history) = (&self.run.servers, &self.run.history);
        wait_for("the end of all moves", async || {
            require(
                self.settled.get() == CRONS.len(),
                "see the last calls of health",
            )
        })
        .await?;
        for (id, _) in CRONS {
            let wanted = wait_for("a cron in sync", async || {
                let health = servers.any(&self.health(id)).await?;
                require(health["sync"] == "in_sync", &format!("{id}: {health}"))?;
                Ok(health["provider"].clone())
            })
            .await?;
            let (until, path) = (
                self.run.wall_ms(),
                format!("{}/schedules/{id}", self.tenant_path),
            );
            let is_native = wait_for("schedules that fire", async || {
                let found = servers.any(&Request::get(&path)).await?;
                require(
                    found.is_null() || found["status"]["next"].int("nominal_at") > until,
                    id,
                )?;
                Ok(!found.is_null())
            })
            .await?;
            if is_native {
                servers
                    .retry(&Request::post(format!("{path}:pause"), json!({})))
                    .await?;
            }
            let found = [
                is_native.then_some(NATIVE),
                provider.jobs().get(id).map(|_| OUTSIDE),
            ];
            let found: Vec<_> = found.into_iter().flatten().collect();
            history.note(
                &self.name,
                "placed",
                json!({"id": id, "until": until, "wanted": [wanted], "found": found}),
            );
        }
        for (id, due) in provider.runs() {
            history.note_from(
                "provider",
                &self.name,
                "ran-outside",
                json!({"schedule_id": id, "nominal_at": due}),
            );
        }
        for problem in provider.violations() {
            history.note_from(
                "provider",
                &self.name,
                "misused",
                json!({"problem": problem}),
            );
        }
        Ok(())
    }
}
