//! Lists workers, tells them to stop taking jobs (drain), and releases their leases when they shut down (sign off).

use tokio::sync::oneshot;

use super::{Leader, await_response};
use crate::inbox::Message;
use crate::workers::{LeaseScope, WorkerEntry, WorkerKey, WorkerOwner};
use crate::{KnownWorker, Unavailable};
use punctual_base::ids::{TenantNo, WorkerId};
use punctual_base::time::Millis;

/// A worker without leases counts as recent for this long after its last request. This must be longer than the time
/// after which problem detection reports such a worker as silent.
const RECENT: Millis = Millis::minutes(5);

impl Leader {
    /// All workers seen, in order of their ids.
    #[must_use]
    pub fn workers(&self) -> Vec<KnownWorker> {
        self.find_workers(None, |_| true)
    }

    /// Like [`Self::workers`], but leaves out the dead workers that hold no leases. They can far outnumber the live ones.
    #[must_use]
    pub fn recent_workers(&self) -> Vec<KnownWorker> {
        let now = self.now();
        let mut entries = self.shared.workers.lock().list(None);
        let memory = self.shared.replica.memory();
        entries.retain(|((id, _), seen)| {
            seen.is_seen_within(RECENT, now) || memory.leases_by_worker.contains_key(id)
        });
        drop(memory);
        self.describe_workers(entries)
    }

    /// Returns the workers whose token scope passes `is_wanted`, sorted by id. If `id` is given, only workers with that
    /// id match.
    pub fn find_workers(
        &self,
        id: Option<&WorkerId>,
        is_wanted: impl Fn(&WorkerOwner) -> bool,
    ) -> Vec<KnownWorker> {
        let mut entries = self.shared.workers.lock().list(id);
        entries.retain(|(key, _)| is_wanted(&key.1));
        self.describe_workers(entries)
    }

    fn describe_workers(&self, entries: Vec<(WorkerKey, WorkerEntry)>) -> Vec<KnownWorker> {
        let mut found = Vec::from_iter(entries.into_iter().map(|(key, seen)| seen.describe(key)));
        let memory = self.shared.replica.memory();
        for seen in &mut found {
            let tenants = seen.filter.tenants.as_ref();
            let held = memory
                .leases_by_worker
                .get(&seen.worker)
                .into_iter()
                .flatten();
            let own = held.filter(|(_, tenant)| tenants.is_none_or(|all| all.contains(tenant)));
            seen.leased = u32::try_from(own.count()).unwrap_or(u32::MAX);
        }
        found
    }

    /// Describes the workers that claim `tenant`'s jobs from `queue`, or from any queue if that is `None`.
    #[must_use]
    pub fn claiming_workers(&self, tenant: TenantNo, queue: Option<&str>) -> Vec<KnownWorker> {
        let entries = self.shared.workers.lock().claiming(tenant, queue);
        self.describe_workers(entries)
    }

    /// Tells a worker to stop claiming. Returns `false` if the leader has not seen it.
    #[must_use]
    pub fn drain_worker(&self, worker: &WorkerKey) -> bool {
        let seen = self.shared.workers.lock().drain(worker);
        if seen {
            let _not_leader = self.shared.inbox.push(Message::Drain(worker.clone()));
        }
        seen
    }

    /// Handles a worker's shutdown. Ends the waiting claims that were made with its id and one of the token scopes in
    /// `owners`, and releases its leases in `scope` without using up an attempt. Returns the number of leases released.
    pub async fn sign_off(
        &self,
        worker: WorkerId,
        owners: Vec<WorkerOwner>,
        scope: LeaseScope,
    ) -> Result<u32, Unavailable> {
        for owner in owners {
            let key = (worker.clone(), owner);
            self.shared.workers.lock().remove(&key);
            let _not_leader = self.shared.inbox.push(Message::Drain(key));
        }
        let (reply, receive) = oneshot::channel();
        let message = Message::SignOff {
            worker,
            scope,
            reply,
        };
        await_response(self.shared.send(message, receive)).await
    }
}
