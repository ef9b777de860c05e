//! Checks whether failed writes to a provider (an external scheduler) have been resolved since. Each write is a *step*.

use super::{ExecutionSearch, ListReader, PageLimits};
use crate::control::ResourceRegistry;
use crate::memory::read;
use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::width;
use punctual_model::execution::FinalExecution;
use punctual_model::problem::FailedJobs;
use punctual_model::provider::{ExternalName, Reconciliation, StepStatus};
use punctual_store::Family;
use punctual_store::keys::control as keys;

/// Number of dead letters to read at a time, when searching them for a failed write that is still unresolved.
const PAGE: usize = 50;

/// Whether the provider has accepted a write for this resource since `step` failed.
fn has_succeeded_since(row: &Reconciliation, step: &FinalExecution) -> bool {
    if row.execution.as_ref() == Some(&step.execution.id) {
        return false;
    }
    let operation = &row.operation;
    let has_advanced = operation.created_at >= step.finished_at && operation.step > 0;
    let mut earlier = row.earlier.iter();
    operation.ended == Some(StepStatus::Succeeded)
        || has_advanced
        || earlier
            .any(|it| it.created_at >= step.finished_at && it.ended == Some(StepStatus::Succeeded))
}

impl ListReader {
    /// Whether every failed write that is counted in `failed` has been resolved. The writes went to `provider`, an
    /// external scheduler. A write is resolved if its external job has since been written successfully, or is no longer
    /// managed.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn are_steps_made_good(
        &self,
        tenant: TenantNo,
        provider: &str,
        failed: &FailedJobs,
    ) -> Result<bool, Fault> {
        let search = ExecutionSearch {
            group: failed.error_group,
            finished_from: Some(failed.since),
            ..ExecutionSearch::default()
        };
        let is_counted = |found: &StoredExecution| {
            matches!(found, StoredExecution::Final(done) if done.execution.queue == failed.queue
                && done.error_group == failed.error_group
                && done.finished_at >= failed.since
                && done.replayed_as.is_none())
        };
        let size = PageLimits {
            payloads: true,
            ..PageLimits::of(PAGE)
        };
        let (mut made_good, mut before) = (0, None);
        loop {
            let page = self.search_final(tenant, &search, before.as_deref(), size, is_counted)?;
            for found in &page.items {
                if let StoredExecution::Final(step) = found
                    && !self.is_made_good(provider, step)?
                {
                    return Ok(false);
                }
            }
            made_good += width::to_u64(page.items.len());
            before = page.next;
            if before.is_none() {
                break;
            }
        }
        // If retention has removed some of the dead letters, we cannot tell which external jobs they were for. Treat
        // those failures as resolved only if no job at the provider has a failed operation.
        Ok(made_good >= failed.count || !self.has_failed_operation(provider)?)
    }

    fn is_made_good(&self, provider: &str, step: &FinalExecution) -> Result<bool, Fault> {
        let payload: serde_json::Value =
            serde_json::from_slice(&step.execution.template.payload).unwrap_or_default();
        let Some(name) = payload.get("name").and_then(|it| it.as_str()) else {
            return Ok(false);
        };
        // Look the resource up by its name in the external scheduler. That name stays the same even if the resource is
        // renamed in Punctual.
        let key = keys::external(provider, name);
        let row = self.reconciliation_of(read(self.view.as_ref(), Family::Live, &key)?)?;
        Ok(row.is_none_or(|row| has_succeeded_since(&row, step)))
    }

    fn has_failed_operation(&self, provider: &str) -> Result<bool, Fault> {
        for job in ResourceRegistry(self.view.as_ref()).external_names(provider)? {
            let row = self.reconciliation_of(Some(job))?;
            if row.is_some_and(|it| it.operation.ended == Some(StepStatus::Failed)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn reconciliation_of(
        &self,
        job: Option<ExternalName>,
    ) -> Result<Option<Reconciliation>, Fault> {
        match job.and_then(|it| it.resource) {
            Some(name) => ResourceRegistry(self.view.as_ref()).reconciliation(&name),
            None => Ok(None),
        }
    }
}
