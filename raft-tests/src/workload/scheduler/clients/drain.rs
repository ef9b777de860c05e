//! Waits for the remaining work after the faults have ended.

use std::collections::BTreeSet;

use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_state::reader::StoredExecution;
use punctual_state::replica::Replica;
use tokio::time::Instant;

use super::{CHAINED, Client, DRAIN, EDITED, STEADY, name, steady};

impl Client {
    /// Pauses the schedules, and waits until all executions have ended.
    pub(super) async fn drain(mut self) {
        let give_up = Instant::now() + DRAIN;
        let mut left: BTreeSet<String> = (0..STEADY).map(steady).collect();
        left.extend((0..EDITED).map(|n| format!("edited-{n}")));
        left.insert(CHAINED.to_owned());
        let mut open = u64::MAX;
        while Instant::now() < give_up {
            if let Some(id) = left.first().cloned() {
                if self.pause_schedule(&id).await || self.is_missing(&id) {
                    left.remove(&id);
                }
            } else if let Some((_, replica)) = self.leader() {
                let usage = replica.memory().usage.get(&TenantNo::DEFAULT).cloned();
                open = usage.map_or(0, |usage| usage.open);
                if open == 0 {
                    return;
                }
            }
            self.pause(50..100).await;
        }
        let stuck = self
            .leader()
            .map(|(_, replica)| self.stuck(&replica))
            .unwrap_or_default();
        let what = format!("{open} executions still open, schedules not held {left:?}; {stuck}");
        *self.workload.shared.promises.undrained.lock() = Some(what);
    }

    fn is_missing(&self, id: &str) -> bool {
        let schedule = name(ScheduleId::new(id));
        let found = self
            .leader()
            .map(|(_, r)| r.read().schedule(TenantNo::DEFAULT, &schedule));
        matches!(found, Some(Ok(None)))
    }

    /// Describes one unfinished execution, for the failure message.
    fn stuck(&self, replica: &Replica) -> String {
        let acked = self.workload.shared.promises.acked.lock();
        let reader = replica.read();
        let open = acked
            .iter()
            .find_map(|id| match reader.execution(TenantNo::DEFAULT, id) {
                Ok(Some(StoredExecution::Open(execution, lease))) => Some((execution, lease)),
                _ => None,
            });
        match open {
            Some((execution, lease)) => format!(
                "at log time {}: {} is {:?}, {} attempts, due {:?}, line {:?}, lease ends {:?}",
                reader.now(),
                execution.id,
                execution.state,
                execution.attempts_started,
                execution.due_key,
                execution.line_at,
                lease.map(|lease| (lease.granted_at, reader.lease_ends_at(&lease)))
            ),
            None => "none of the submitted ones".to_owned(),
        }
    }
}
