//! Invites hosts during the faults, and records which queues must be restricted at the end.

use punctual_base::ids::{QueueId, TenantId};
use punctual_model::command::outcome::Outcome;
use punctual_model::host::RestrictQueue;
use rand::RngExt;

use super::{Client, answered, envelope, name};

impl Client {
    /// Restricts new queues until fault injection ends. The leader rejects this until every node is upgraded.
    pub(super) async fn invite_hosts(mut self) {
        while !self.world.is_chaos_over() {
            if let Some((leader, _)) = self.leader() {
                let queue = name(QueueId::new(&format!("cron-{}", self.rng.random::<u8>())));
                let command = RestrictQueue {
                    queue: queue.clone(),
                    tenant: TenantId::default_tenant(),
                    if_unused: true,
                };
                let answers = answered(leader.submit(vec![envelope(command.into())])).await;
                if answers
                    .iter()
                    .flatten()
                    .any(|it| !matches!(it.outcome, Outcome::Refused(_)))
                {
                    self.workload.shared.promises.invited.lock().insert(queue);
                    self.world.counters().add("invited_hosts", 1);
                }
            }
            self.pause(500..2_000).await;
        }
    }
}
