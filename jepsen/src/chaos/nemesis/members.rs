//! Disrupts the cluster with operator actions: membership changes, leadership transfers and snapshots.

use nix::sys::signal::Signal::SIGKILL;
use serde_json::{Value, json};

use super::{ActiveFault, FaultOutcome};
use crate::chaos::client::Request;
use crate::chaos::{ChaosResult, JsonFields, require, sleep_ms, wait_for};
use crate::peer_proxies::NODE_IDS;

/// Whether the member has the configured `node_id` `id`. Its Raft id differs if it has rejoined with an empty directory.
fn is_named(member: &Value, id: u64) -> bool {
    member["node"]
        .as_u64()
        .is_some_and(|node| node % NODE_IDS == id)
}

impl ActiveFault<'_> {
    /// Repeats `request` until the target node is a voter (`wanted` is `Some(true)`) or is no longer a member (`None`).
    async fn change(&self, request: &Request, wanted: Option<bool>) -> ChaosResult {
        let (servers, id) = (&self.run.servers, self.victim()?.id.get());
        let mut others = self.order[1..].iter().copied().cycle();
        wait_for("a change of members", async || {
            let other = others.next().unwrap_or(0);
            self.nodes()?.start(other)?;
            let asked = servers.at(other, request).await;
            let cluster = servers.at(other, &Request::get("/v1/cluster")).await?;
            let member = cluster.list("members").iter().find(|m| is_named(m, id));
            let is_done = member.map(|m| m["voter"] == true) == wanted && cluster["joint"] == false;
            require(is_done, &format!("{asked:?}"))
        })
        .await
    }

    pub(super) async fn replace(&self) -> ChaosResult<String> {
        let node = self.victim()?;
        node.may_exit.set(true);
        let cluster = self.run.servers.retry(&Request::get("/v1/cluster")).await?;
        let member = cluster
            .list("members")
            .iter()
            .find(|m| is_named(m, node.id.get()));
        let id = member.ok_or("the node is not a member")?.int("node");
        let path = format!("/v1/cluster/members/{id}:remove");
        self.change(&Request::post(path, Value::Null), None).await?;
        sleep_ms(self.ms / 4).await;
        let member = self.nodes()?.replace(self.order[0]).await?;
        self.change(&Request::post("/v1/cluster/members", member), Some(true))
            .await?;
        Ok(format!(
            "{} replaced, now number {}",
            self.named(1),
            node.id.get()
        ))
    }

    /// Submits jobs of 240 kB each that never become due.
    pub(super) async fn store_ballast(&mut self, count: usize) -> ChaosResult {
        for _ in 0..count {
            let payload = format!("{:016x}", self.rng.draw()).repeat(15_000);
            let body =
                json!({"kind": "ballast", "queue": "ballast", "delay": "300d", "payload": payload});
            let request = Request::post("/v1/tenants/default/executions", body);
            self.run.servers.retry(&request).await?;
        }
        Ok(())
    }

    pub(super) async fn snapshot(&mut self) -> ChaosResult<FaultOutcome> {
        let (node, servers) = (self.victim()?, &self.run.servers);
        let before = node.snapshots_received();
        node.stop(SIGKILL).await?;
        // Write more data than the log retains, so that the stopped node needs a snapshot.
        self.store_ballast(10).await?;
        for other in &self.order[1..] {
            let _judged_below = servers
                .at(*other, &Request::post("/v1/cluster:snapshot", Value::Null))
                .await;
        }
        sleep_ms(self.ms).await;
        self.run.settle().await?;
        Ok(FaultOutcome::of(
            node.snapshots_received() > before,
            self.named(1),
        ))
    }

    pub(super) async fn transfer(&self) -> FaultOutcome {
        let request = Request::post("/v1/cluster:transfer-leadership", json!({}));
        match self.run.servers.any(&request).await {
            Ok(answer) => FaultOutcome::of(
                answer["transferred"] == true,
                format!("number {} leads", answer["leader"]),
            ),
            Err(error) => FaultOutcome::Indeterminate(error.to_string()),
        }
    }
}
