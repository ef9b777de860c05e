//! Invites hosts during the faults, and records which queues must be restricted at the end.

use punctual_base::ids::{QueueId, TenantId};
use punctual_model::command::outcome::Outcome;
use punctual_model::host::RestrictQueue;
use punctual_state::replica::Replica;
use rand::RngExt;

use super::{Client, ClientExpectations, answered, envelope, name};

impl ClientExpectations {
    pub(super) fn unguarded_queue(&self, replica: &Replica) -> Option<String> {
        let (invited, state) = (self.invited.lock(), replica.published());
        let lost = invited
            .iter()
            .find(|it| !state.invited_hosts.contains_key(*it))?;
        Some(format!("the API would not guard the invited queue {lost}"))
    }
}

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
