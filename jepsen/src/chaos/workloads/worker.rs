//! Simulates correct and misbehaving workers, and the fenced resource that they write to. Both keep records that are
//! independent of the cluster's.

use serde_json::{Value, json};

use super::{Workload, WorkloadRunner};
use crate::chaos::client::{Client, Request};
use crate::chaos::run::Phase;
use crate::chaos::seeded_rng::SeededRng;
use crate::chaos::{JsonFields, sleep_ms};

#[derive(Clone, Copy, PartialEq, Eq)]
enum WorkerBehaviour {
    Good,
    /// The worker stalls until another worker has taken over its execution, and then continues as if it still held the
    /// lease.
    Stalls,
    Vanishes,
    Releases,
    ReportsTwice,
    RenewsInBursts,
}

struct Worker<'a> {
    stage: &'a WorkloadRunner<'a>,
    client: Client<'a>,
    id: String,
    rng: SeededRng,
}

impl WorkloadRunner<'_> {
    pub(super) async fn work(&self, number: usize) {
        let id = format!("{}-{}", self.name, number + 1);
        let (client, dice) = (
            Client::new(self.run, &self.name, &id),
            SeededRng::new(self.run.options.seed, &id),
        );
        let mut worker = Worker {
            stage: self,
            client,
            id,
            rng: dice,
        };
        let mut claims = 0;
        while !self.run.is_over() {
            claims += 1;
            let is_slow = matches!(
                self.workload,
                Workload::Lease | Workload::Limits | Workload::Noisy
            );
            let max = if is_slow { 1 } else { 3 };
            let lease_ms = match self.workload {
                // While the remaining jobs are finished at the end of the run, leases must be long enough for the
                // slowest machine.
                _ if self.run.phase() >= Phase::Draining => 20_000,
                Workload::Lease => 1500,
                _ => 4000,
            };
            let body = json!({
                "worker_id": worker.full_id(), "request_id": format!("{}-{claims:016}", worker.full_id()),
                "max": max, "lease_ms": lease_ms, "wait_ms": 1500,
            });
            let request = Request::post(format!("/v1/queues/{}/leases:claim", self.queue), body);
            let claim = worker
                .client
                .repeat("claim", json!({"worker": worker.id}), &request)
                .await;
            for lease in claim.response.list("leases") {
                worker.handle(lease).await;
            }
            if claim.response.list("leases").is_empty() {
                sleep_ms(100).await;
            }
        }
    }

    /// Writes to the fenced resource, which rejects a token lower than the highest that it has seen.
    fn write_fenced(&self, lease: &Value) {
        let (id, token) = (lease.text("execution_id"), lease.int("fencing_token"));
        let mut fence = self.fence.borrow_mut();
        let highest = fence.entry(id.to_owned()).or_default();
        *highest = token.max(*highest);
        let write = json!({"execution_id": id, "fencing_token": token, "attempt": lease["attempt"], "accepted": token == *highest});
        self.run
            .history
            .note_from("resource", &self.name, "fence", write);
    }

    fn is_overtaken(&self, lease: &Value) -> bool {
        self.fence.borrow().get(lease.text("execution_id")) > Some(&lease.int("fencing_token"))
    }
}

impl Worker<'_> {
    fn full_id(&self) -> String {
        format!("chaos-{:x}-{}", self.stage.run.epoch_ms, self.id)
    }

    fn pick_behaviour(&mut self) -> WorkerBehaviour {
        use WorkerBehaviour::{Good, Releases, RenewsInBursts, ReportsTwice, Stalls, Vanishes};
        let bad = self.rng.pick(&[
            Stalls,
            Stalls,
            Stalls,
            Vanishes,
            Releases,
            ReportsTwice,
            RenewsInBursts,
        ]);
        let (run, is_tempted) = (self.stage.run, self.rng.below(2) == 0);
        if let Some(count) = run.mishandled.get() {
            run.mishandled.set(Some(count + 1));
            return bad;
        }
        // The first worker behaves correctly, so that it can take over from stalled workers.
        let is_unruly = self.stage.workload == Workload::Lease && !self.id.ends_with("-1");
        if is_unruly && is_tempted && run.phase() < Phase::Draining {
            bad
        } else {
            Good
        }
    }

    /// Sends a report or renewal for `lease`. Returns whether the cluster accepted it.
    async fn report(&mut self, verb: &str, lease: &Value) -> bool {
        let mut item = json!({"execution_id": lease["execution_id"], "attempt": lease["attempt"], "fencing_token": lease["fencing_token"]});
        let value = item.clone();
        if verb == "fail" {
            item["error"] = json!({"type": "Chaos", "message": "as ordered"});
        }
        let request = Request::post(
            format!("/v1/leases:{verb}"),
            json!({"worker_id": self.full_id(), "leases": [item]}),
        );
        self.client.repeat(verb, value, &request).await.result()["status"] == "ok"
    }

    async fn handle(&mut self, lease: &Value) {
        let (stage, habit, work_ms) = (
            self.stage,
            self.pick_behaviour(),
            self.rng.between(100, 600),
        );
        let mut record = lease.clone();
        record["start"] = stage.run.history.now().into();
        stage.write_fenced(lease);
        if matches!(
            stage.workload,
            Workload::Lease | Workload::Limits | Workload::Noisy | Workload::Races
        ) {
            stage
                .run
                .sleep_during(Phase::Healing, work_ms / stage.run.options.speed)
                .await;
        }
        if habit == WorkerBehaviour::Stalls {
            sleep_ms(work_ms).await;
            self.report("renew", lease).await;
            for _ in (0..60).take_while(|_| !stage.is_overtaken(lease)) {
                stage.run.sleep_during(Phase::Healing, 100).await;
            }
            stage.write_fenced(lease);
        }
        for _ in 0..if habit == WorkerBehaviour::RenewsInBursts {
            5
        } else {
            0
        } {
            self.report("renew", lease).await;
        }
        record["end"] = stage.run.history.now().into();
        let failures = lease
            .text("kind")
            .strip_prefix("fail-")
            .and_then(|n| n.parse().ok());
        let verb = match habit {
            WorkerBehaviour::Releases => "release",
            WorkerBehaviour::Vanishes => "vanish",
            _ if failures >= Some(lease.int("attempt")) => "fail",
            _ => "complete",
        };
        let is_accepted = habit != WorkerBehaviour::Vanishes && self.report(verb, lease).await;
        if habit == WorkerBehaviour::ReportsTwice {
            self.report(verb, lease).await;
        }
        record["report"] = verb.into();
        record["accepted"] = (is_accepted && verb == "complete").into();
        stage
            .run
            .history
            .note_from(&self.id, &stage.name, "run", record);
    }
}
