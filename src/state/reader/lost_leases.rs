//! Finds out whether the end of a lease also finished its execution.

use super::{StateReader, StoredExecution};
use crate::retries::{self, RetryDecision, RetryHint};
use crate::worker_reports::tenants_with_id;
use punctual_base::fault::Fault;
use punctual_model::command::leases::LeaseRef;
use punctual_model::execution::{ExecutionState, FinalReason};
use punctual_model::suspicion::Suspicion;

impl StateReader<'_> {
    /// Returns the final state and reason if `lost`, a lease that is no longer valid, was its execution's last.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn finished_with(
        &self,
        lost: &LeaseRef,
    ) -> Result<Option<(ExecutionState, FinalReason)>, Fault> {
        let (id, token) = (&lost.execution, lost.fencing_token);
        for tenant in tenants_with_id(self.store, id)?
            .into_iter()
            .chain(id.minted_tenant())
        {
            match self.execution(tenant, id)? {
                Some(StoredExecution::Final(done)) => {
                    let last = done.execution.attempts.last();
                    if last.is_some_and(|it| it.fencing_token == token) {
                        return Ok(Some((done.execution.state, done.reason)));
                    }
                }
                // Workers report a timeout at once, often before the log entry that ends the lease.
                Some(StoredExecution::Open(mut job, Some(lease)))
                    if lease.fencing_token == token =>
                {
                    let (at, outcome) = lease.earliest_deadline(self.cluster.took_office_at);
                    retries::count_attempt(&mut job, &lease, outcome);
                    // The draw 0 gives the shortest backoff, so `max_elapsed` is never predicted wrongly.
                    let mut hint = RetryHint::policy(0);
                    hint.is_inconclusive = lease.suspicion == Some(Suspicion::Inconclusive)
                        || lease.suspicion == Some(Suspicion::LastChance)
                            && self.leases_of_process(&lease.worker).nth(1).is_some();
                    if let RetryDecision::Final(state, reason) =
                        retries::next(&job, outcome, hint, at)
                    {
                        return Ok(Some((state, reason)));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }
}
