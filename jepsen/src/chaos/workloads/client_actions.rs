//! Implements the actions that each workload's clients perform in a loop.

use serde_json::{Value, json};

use super::runner::retry;
use super::{Workload, WorkloadRunner};
use crate::chaos::client::{Client, Request};
use crate::chaos::history::HistoryOp;
use crate::chaos::seeded_rng::SeededRng;
use crate::chaos::{JsonFields, signed, sleep_ms};

/// The page size. It is small, so that lists span several pages.
pub(super) const PAGE: usize = 4;

/// Number of manifests per plan. They need several log entries, so that a leader can crash in the middle of a plan.
const MANIFESTS: i64 = 120;

struct WorkloadClient<'a> {
    stage: &'a WorkloadRunner<'a>,
    client: Client<'a>,
    /// The client's index within its workload.
    role: usize,
    rng: SeededRng,
    /// Identifies the current action. It is unique within the workload.
    number: i64,
    /// An earlier request whose response the next action uses.
    known: HistoryOp,
}

impl WorkloadRunner<'_> {
    pub(super) fn job(&self, payload: &str) -> Value {
        json!({"kind": "work", "queue": self.queue, "payload": payload, "retry": retry(1000)})
    }

    /// Runs one client's actions in an endless loop.
    pub(super) async fn run_client(&self, role: usize, pause_ms: i64) {
        let name = format!("{} client {role}", self.name);
        let mut dice = SeededRng::new(self.run.options.seed, &name);
        let client = Client::new(self.run, &self.name, &name);
        let mut turn = WorkloadClient {
            stage: self,
            client,
            role,
            rng: dice.clone(),
            number: signed(role),
            known: HistoryOp::default(),
        };
        loop {
            sleep_ms(dice.between(0, 2 * pause_ms) / self.run.options.speed).await;
            turn.rng = SeededRng::new(dice.draw(), "turn");
            turn.number += 10;
            let all = self.turns.replace(self.turns.get() + 1);
            match self.workload {
                Workload::Register => turn.register(all / 150).await,
                Workload::Set => turn.set(all / 20).await,
                Workload::Audit => turn.audit(all / 20).await,
                Workload::Idempotency => turn.submit_with_key(all / 6).await,
                Workload::Races if role == 0 => turn.pause().await,
                Workload::Races => turn.cancel().await,
                Workload::Retries if turn.rng.below(3) == 0 => turn.replay().await,
                Workload::Noisy if role == 0 => turn.flood().await,
                Workload::Feed if role == 0 => turn.follow().await,
                Workload::Plans => turn.plan(all + 1).await,
                Workload::Upgrade => turn.use_new().await,
                Workload::Deletes => turn.create_and_delete().await,
                _ => turn.produce().await,
            }
        }
    }
}

impl WorkloadClient<'_> {
    fn path(&self, rest: &str) -> String {
        format!("{}/{rest}", self.stage.tenant_path)
    }

    /// A schedule that never fires, with the current action's number as its payload.
    fn dormant(&self) -> Value {
        json!({"rule": {"at": "2099-01-01T00:00:00Z"}, "queue": self.stage.queue, "kind": "work", "payload": self.number})
    }

    async fn register(&mut self, key: i64) {
        let path = self.path(&format!("schedules/r{key}"));
        let (put, known) = (Request::put(&path, self.dormant()), &self.known.response);
        let is_known = self.known.value["key"] == key;
        // Two clients only read, because writers soon all get stuck on a partitioned node.
        let (f, value, request) = match if self.role < 2 { 9 } else { self.rng.below(7) } {
            0 => ("write", json!({"key": key, "new": self.number}), put),
            1..=3 if is_known => {
                let value = json!({"key": key, "old": known["payload"], "new": self.number, "generation": known["generation"]});
                (
                    "cas",
                    value,
                    put.with("if-match", known["revision"].to_string()),
                )
            }
            4 if is_known && known.int("log_index") > 0 => {
                let request = Request::get(format!(
                    "{path}?consistency=stale&min_index={}",
                    known["log_index"]
                ));
                (
                    "stale-read",
                    json!({"key": key, "generation": known["generation"]}),
                    request,
                )
            }
            _ => ("read", json!({"key": key}), Request::get(path)),
        };
        let call = self.client.call(f, value, &request).await;
        if call.is_ok() && !call.response.is_null() {
            self.known = call;
        }
    }

    async fn set(&mut self, key: i64) {
        if self.role == 0 {
            let key = (key - self.rng.between(0, 1)).max(0);
            let path = self.path(&format!("schedules?prefix=s{key}-&page_size={PAGE}"));
            self.client
                .call(
                    "list",
                    json!({"key": key}),
                    &Request::list_across_nodes(path),
                )
                .await;
        } else {
            let id = format!("s{key}-{}", self.number);
            let request = Request::put(self.path(&format!("schedules/{id}")), self.dormant());
            self.client
                .call("add", json!({"key": key, "id": id}), &request)
                .await;
        }
    }

    async fn create_and_delete(&mut self) {
        let id = format!("d{}", self.number);
        let (path, value) = (self.path(&format!("schedules/{id}")), json!({"id": id}));
        let put = Request::put(&path, self.dormant());
        // A creation with an unknown outcome could still take effect after the deletion.
        if self
            .client
            .call("create", value.clone(), &put)
            .await
            .is_ok()
        {
            self.client
                .call("delete", value, &Request::delete(path))
                .await;
        }
    }

    async fn audit(&mut self, key: i64) {
        let id = format!("a{key}");
        if self.role == 0 {
            let path = format!(
                "/v1/audit?tenant={}&object=schedule&id={id}&page_size={PAGE}",
                self.stage.queue
            );
            self.client
                .call(
                    "audit",
                    json!({"id": id}),
                    &Request::list_across_nodes(path),
                )
                .await;
            return;
        }
        let reason = format!("edit-{}", self.number);
        let request = Request::put(
            self.path(&format!("schedules/{id}?reason={reason}")),
            self.dormant(),
        );
        let request = request.with("idempotency-key", &reason);
        for _ in 0..self.rng.between(1, 2) {
            self.client
                .repeat("edit", json!({"id": id, "reason": reason}), &request)
                .await;
        }
    }

    async fn produce(&mut self) {
        let mut job = self.stage.job(&format!("job-{}", self.number));
        match (self.stage.workload, self.rng.below(4)) {
            (Workload::Queue | Workload::Races, 0) => job["delay"] = "1500ms".into(),
            (Workload::Queue, 1) if self.known.is_ok() => {
                job["after"] = json!([self.known.response["execution_id"]])
            }
            (Workload::Limits, 0 | 1) => job["concurrency_key"] = "narrow".into(),
            (Workload::Retries, failures) => {
                job["kind"] = format!("fail-{failures}").into();
                job["retry"] = retry(3);
            }
            _ => {}
        }
        let value = json!({"payload": job["payload"], "after": job["after"]});
        let request = Request::post(self.path("executions"), job);
        self.known = self.client.call("submit", value, &request).await;
    }

    async fn submit_with_key(&mut self, key: i64) {
        // Sometimes reuse an old idempotency key, to test that a new leader remembers it.
        let key = format!("key{}", (key - self.rng.pick(&[0, 0, 1, 8])).max(0));
        let payload = format!("{key}-{}", self.rng.pick(&["a", "a", "a", "b"]));
        let request = Request::post(self.path("executions"), self.stage.job(&payload));
        let value = json!({"payload": payload, "idempotency_key": key});
        self.client
            .call("submit", value, &request.with("idempotency-key", key))
            .await;
    }

    /// Sends `POST object:verb`, and retries it with the same idempotency key.
    async fn command(&mut self, object: &str, verb: &str, mut body: Value) {
        let reason = format!("{verb}-{}", self.number);
        body["reason"] = reason.as_str().into();
        let request = Request::post(self.path(&format!("{object}:{verb}")), body.clone());
        self.client
            .repeat(verb, body, &request.with("idempotency-key", reason))
            .await;
    }

    async fn pause(&mut self) {
        for verb in ["pause", "resume"] {
            let to_due_time =
                (self.rng.between(-30, 30) - self.stage.run.wall_ms()).rem_euclid(1000);
            sleep_ms(to_due_time + 1000 * self.rng.between(0, 3)).await;
            self.command("schedules/paused", verb, json!({})).await;
        }
    }

    async fn cancel(&mut self) {
        self.produce().await;
        if self.known.is_ok() {
            sleep_ms(self.rng.pick(&[0, 0, 50, 200])).await;
            let object = format!("executions/{}", self.known.response.text("execution_id"));
            let mode = self.rng.pick(&["request", "now"]);
            self.command(&object, "cancel", json!({"mode": mode})).await;
        }
    }

    async fn replay(&mut self) {
        let request = Request::get(self.path("dead-letters?page_size=3"));
        let found = self.client.call("dead-letters", json!({}), &request).await;
        let letters = found.response.list("items");
        if let Some(letter) = letters.get(self.rng.below(letters.len())) {
            let id = letter.text("execution_id");
            let request = Request::post(self.path(&format!("executions/{id}:replay")), json!({}));
            self.client
                .repeat("replay", json!({"id": id}), &request)
                .await;
        }
    }

    async fn flood(&mut self) {
        let items = vec![self.stage.job("noise"); 20];
        let request = Request::post(
            format!("{}-loud/executions:batch", self.stage.tenant_path),
            json!({"items": items}),
        );
        self.client
            .call("flood", json!({"payload": "noise"}), &request)
            .await;
    }

    async fn follow(&mut self) {
        let after = self.known.response["next"].as_str();
        let request = self.stage.events_after(after, self.rng.pick(&[0, 0, 1000]));
        let call = self
            .client
            .call("poll", json!({"after": after}), &request)
            .await;
        if call.is_ok() {
            self.known = call;
        }
    }

    /// Applies a plan that writes `round` to every schedule's payload, so each payload must equal the schedule's
    /// version number (`generation`).
    async fn plan(&mut self, round: i64) {
        let (tenant, mut spec) = (&self.stage.queue, self.dormant());
        spec["payload"] = round.into();
        let manifest =
            |n| json!({"kind": "Schedule", "name": format!("{tenant}/m{n:03}"), "spec": spec});
        let manifests: Vec<_> = (0..MANIFESTS).map(manifest).collect();
        let request = Request::post(
            "/v1/plans",
            json!({"collection": tenant, "manifests": manifests}),
        );
        let value = json!({"round": round, "count": MANIFESTS});
        let plan = self
            .client
            .repeat("plan", value.clone(), &request)
            .await
            .response;
        let hash = plan.text("plan_hash");
        let request = Request::post(
            format!("/v1/plans/{hash}:apply"),
            json!({"plan_hash": hash}),
        );
        // Apply just before a whole second, which is when the leader gets killed.
        sleep_ms((-self.rng.between(0, 50) - self.stage.run.wall_ms()).rem_euclid(1000)).await;
        while self
            .client
            .repeat("apply", value.clone(), &request)
            .await
            .response["status"]
            != "succeeded"
        {}
        let request = Request::get(self.path(&format!("schedules/m{:03}", MANIFESTS - 1)));
        self.client.call("inspect", value, &request).await;
    }

    async fn use_new(&mut self) {
        let mut body = self.dormant();
        body["pause_after_failures"] = 3.into();
        let request = Request::put(self.path("schedules/new"), body);
        self.client.call("use-new", json!({}), &request).await;
    }
}
