//! Handles the caller's side of a claim (a worker's request for jobs): waits for the response, loads payloads, and
//! cleans up if the caller disconnects.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use crate::handle::SharedLeaderState;
use crate::inbox::{Message, lease_identity};
use crate::workers::WorkerKey;
use crate::{Claim, ClaimOutcome, Unavailable};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::StoredPayload;
use punctual_store::{Family, keys};

/// A claim in progress. Dropping it cancels the claim and releases any leases that were granted meanwhile.
pub(super) struct ClaimGuard {
    shared: Arc<SharedLeaderState>,
    pub(super) id: u64,
    worker: WorkerKey,
    receive: Option<oneshot::Receiver<Result<ClaimOutcome, Unavailable>>>,
}

impl ClaimGuard {
    pub(super) fn begin(
        shared: &Arc<SharedLeaderState>,
        claim: &Claim,
        receive: oneshot::Receiver<Result<ClaimOutcome, Unavailable>>,
        now: Timestamp,
    ) -> Result<Self, Unavailable> {
        let call = Self {
            shared: Arc::clone(shared),
            id: shared.next_claim.fetch_add(1, Ordering::Relaxed),
            worker: claim.worker_key(),
            receive: Some(receive),
        };
        shared.workers.lock().claim_started(claim, now);
        if shared.claims.fetch_add(1, Ordering::Relaxed) >= shared.settings.claims_max {
            return Err(Unavailable::Overloaded {
                retry_after: Millis::secs(1),
            });
        }
        Ok(call)
    }

    pub(super) async fn finish(mut self) -> Result<ClaimOutcome, Unavailable> {
        let Some(receive) = self.receive.as_mut() else {
            return Err(Unavailable::Unknown);
        };
        let claimed = receive.await.unwrap_or(Err(Unavailable::Unknown));
        self.receive = None;
        let mut claimed = claimed?;
        self.read_bodies(&mut claimed);
        Ok(claimed)
    }

    /// Loads payloads that are stored separately. A missing payload means that the execution has ended, so its lease is
    /// left out.
    fn read_bodies(&self, claimed: &mut ClaimOutcome) {
        let store = self.shared.replica.store();
        let mut bodies = Vec::with_capacity(claimed.leases.len());
        let mut missing = Vec::new();
        for (place, granted) in claimed.leases.iter().enumerate() {
            let execution = &granted.execution;
            if execution.payload == StoredPayload::Inline {
                bodies.push(None);
                continue;
            }
            let key = keys::body(execution.tenant, &execution.id);
            match store.get(Family::Body, &key) {
                Ok(Some(body)) => bodies.push(Some(body)),
                Ok(None) => missing.push(place),
                Err(fault) => {
                    tracing::error!(execution = %execution.id, "cannot read a payload: {fault}");
                    missing.push(place);
                }
            }
        }
        for place in missing.into_iter().rev() {
            claimed.leases.remove(place);
            if place < claimed.deadlines.len() {
                claimed.deadlines.remove(place);
            }
        }
        claimed.bodies = bodies;
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        self.shared.workers.lock().claim_ended(&self.worker);
        self.shared.claims.fetch_sub(1, Ordering::Relaxed);
        let Some(mut receive) = self.receive.take() else {
            return;
        };
        receive.close();
        let message = match receive.try_recv() {
            Ok(Ok(claimed)) => Message::Undelivered {
                worker: self.worker.0.clone(),
                leases: claimed
                    .leases
                    .iter()
                    .map(|it| lease_identity(&it.lease))
                    .collect(),
            },
            Ok(Err(_)) => return,
            Err(_) => Message::HangUp(self.id),
        };
        let _not_leading = self.shared.inbox.push(message);
    }
}
