//! Disrupts the cluster with operator actions: membership changes, leadership transfers and snapshots.

use nix::sys::signal::Signal::SIGKILL;
use serde_json::{Value, json};

use super::{Effect, Strike};
use crate::chaos::client::Request;
use crate::chaos::{Fallible, Fields, insist, require, rest};

impl Strike<'_> {
    /// Repeats `request` until the target node is a voter (`wanted` is `Some(true)`) or is no longer a member (`None`).
    async fn change(&self, request: &Request, wanted: Option<bool>) -> Fallible {
        let (servers, id) = (&self.run.servers, self.victim()?.id.get());
        let mut others = self.order[1..].iter().copied().cycle();
        insist("a change of members", async || {
            let other = others.next().unwrap_or(0);
            self.nodes()?.start(other)?;
            let asked = servers.at(other, request).await;
            let cluster = servers.at(other, &Request::get("/v1/cluster")).await?;
            let member = cluster.list("members").iter().find(|m| m["node"] == id);
            let is_done = member.map(|m| m["voter"] == true) == wanted && cluster["joint"] == false;
            require(is_done, &format!("{asked:?}"))
        })
        .await
    }

    pub(super) async fn replace(&self) -> Fallible<String> {
        let node = self.victim()?;
        node.is_excused.set(true);
        let path = format!("/v1/cluster/members/{}:remove", node.id.get());
        self.change(&Request::post(path, Value::Null), None).await?;
        rest(self.ms / 4).await;
        let member = self.nodes()?.renew(self.order[0]).await?;
        self.change(&Request::post("/v1/cluster/members", member), Some(true))
            .await?;
        Ok(format!(
            "{} replaced, now number {}",
            self.named(1),
            node.id.get()
        ))
    }

    pub(super) async fn snapshot(&mut self) -> Fallible<Effect> {
        let (node, servers) = (self.victim()?, &self.run.servers);
        let before = node.snapshots_received();
        node.stop(SIGKILL).await?;
        // Write more data than the log retains, so that the stopped node needs a snapshot.
        for _ in 0..10 {
            let payload = format!("{:016x}", self.dice.draw()).repeat(15_000);
            let body =
                json!({"kind": "ballast", "queue": "ballast", "delay": "300d", "payload": payload});
            servers
                .surely(&Request::post("/v1/tenants/default/executions", body))
                .await?;
        }
        for other in &self.order[1..] {
            let _judged_below = servers
                .at(*other, &Request::post("/v1/cluster:snapshot", Value::Null))
                .await;
        }
        rest(self.ms).await;
        self.run.settle().await?;
        Ok(Effect::of(
            node.snapshots_received() > before,
            self.named(1),
        ))
    }

    pub(super) async fn transfer(&self) -> Effect {
        let request = Request::post("/v1/cluster:transfer-leadership", json!({}));
        match self.run.servers.any(&request).await {
            Ok(answer) => Effect::of(
                answer["transferred"] == true,
                format!("number {} leads", answer["leader"]),
            ),
            Err(error) => Effect::Indeterminate(error.to_string()),
        }
    }
}
