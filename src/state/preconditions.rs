//! Checks preconditions that several commands share, such as revisions and queue access. It also maintains the schedule
//! counts.
//!
//! Invariants: a check changes nothing, and a rejection names the condition that failed.

use crate::context::{Context, QUEUES_MAX, adjust_count};
use crate::grant_conditions::{GrantCondition, GrantSubject};
use crate::quotas::{check_queue_memory, has_shares, within_share};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueId, QueueNo, Revision, TenantNo};
use punctual_model::command::Expect;
use punctual_model::command::outcome::{Quota, Refusal};

/// Checks a write's precondition against the object's current revision, which is `None` if the object does not exist.
///
/// # Errors
/// [`Refusal::AlreadyExists`], or [`Refusal::RevisionMismatch`], which has the default revision for a missing object.
pub(super) fn expect(wanted: Expect, current: Option<Revision>) -> Result<(), Refusal> {
    match (wanted, current) {
        (Expect::Any, _) | (Expect::Absent, None) | (Expect::Present, Some(_)) => Ok(()),
        (Expect::Absent, Some(revision)) => Err(Refusal::AlreadyExists { revision }),
        (Expect::Revision(wanted), Some(current)) if wanted == current => Ok(()),
        (Expect::Present | Expect::Revision(_), current) => Err(Refusal::RevisionMismatch {
            current: current.unwrap_or_default(),
        }),
    }
}

impl Context<'_> {
    /// Checks that `tenant` may submit work to `queue`, or may create the queue if it does not exist.
    ///
    /// # Errors
    /// [`Refusal::QueueNotAllowed`], or [`Refusal::QuotaExceeded`] if the cluster or the tenant has reached its queue
    /// limit.
    pub fn check_queue_access(&self, queue: &QueueId, tenant: TenantNo) -> Result<(), Refusal> {
        let Some(no) = self.queue(queue) else {
            let current = self.state.queues.len() as u64;
            if current >= QUEUES_MAX {
                return Err(Refusal::QuotaExceeded {
                    quota: Quota::Queues,
                    limit: QUEUES_MAX,
                    current,
                });
            }
            if !has_shares(self.state) {
                return Ok(());
            }
            let own = self.state.queues_created.get(&tenant).copied().unwrap_or(0);
            return within_share(Quota::Queues, QUEUES_MAX, own, current.saturating_sub(own));
        };
        if self.tenant_may_use(no, tenant) {
            Ok(())
        } else {
            Err(Refusal::QueueNotAllowed)
        }
    }

    /// Checks that `tenant` may add an execution or a schedule to `queue` now.
    ///
    /// # Errors
    /// As [`Self::check_queue_access`] and [`check_queue_memory`].
    pub fn check_queue_use(&self, queue: &QueueId, tenant: TenantNo) -> Result<(), Refusal> {
        self.check_queue_access(queue, tenant)?;
        check_queue_memory(self.state, tenant, self.queue(queue), 0)
    }

    /// Whether the queue's `allowed_tenants` is unset or includes `tenant`.
    #[must_use]
    pub fn tenant_may_use(&self, queue: QueueNo, tenant: TenantNo) -> bool {
        let subject = GrantSubject {
            tenant: Some(tenant),
            queue: Some(queue),
            ..GrantSubject::default()
        };
        let hold = GrantCondition::QueueAccess.check(self.state, self.now, subject, 0);
        hold.is_none()
    }

    /// Adds `by` (1 or −1) to the schedule counts of a tenant and a queue.
    ///
    /// # Errors
    /// [`Fault::Invariant`] when a count would fall below zero.
    pub fn count_schedule(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        by: i64,
    ) -> Result<(), Fault> {
        adjust_count(&mut self.usage_mut(tenant).schedules, by)?;
        adjust_count(&mut self.counts_mut(queue, tenant).schedules, by)
    }

    /// Moves a schedule from the counts of one queue to those of another.
    ///
    /// # Errors
    /// [`Fault::Invariant`] when a count would fall below zero.
    pub fn move_schedule(
        &mut self,
        from: QueueNo,
        to: QueueNo,
        tenant: TenantNo,
    ) -> Result<(), Fault> {
        adjust_count(&mut self.counts_mut(from, tenant).schedules, -1)?;
        adjust_count(&mut self.counts_mut(to, tenant).schedules, 1)
    }

    /// Name of an execution in audit records.
    #[must_use]
    pub fn execution_name(&self, tenant: TenantNo, id: &ExecutionId) -> String {
        match self.state.tenants.get(&tenant) {
            Some(row) => format!("{}/{id}", row.id),
            None => id.as_str().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_precondition_is_checked_against_the_revision() {
        let none = Revision::default();
        let (six, seven) = (Revision::new(6, 0), Revision::new(7, 0));
        let mismatch = |current| Err(Refusal::RevisionMismatch { current });
        assert_eq!(expect(Expect::Any, None), Ok(()));
        assert_eq!(expect(Expect::Any, Some(seven)), Ok(()));
        assert_eq!(expect(Expect::Absent, None), Ok(()));
        assert_eq!(
            expect(Expect::Absent, Some(seven)),
            Err(Refusal::AlreadyExists { revision: seven })
        );
        assert_eq!(expect(Expect::Present, None), mismatch(none));
        assert_eq!(expect(Expect::Present, Some(seven)), Ok(()));
        assert_eq!(expect(Expect::Revision(seven), Some(seven)), Ok(()));
        assert_eq!(expect(Expect::Revision(six), Some(seven)), mismatch(seven));
        assert_eq!(expect(Expect::Revision(six), None), mismatch(none));
    }
}
