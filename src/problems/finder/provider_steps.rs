//! Ends the problems of failed provider steps that later operations have made good.

use super::Finder;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::{feature, system};
use punctual_model::problem::{EvidenceChange, FailedJobs};
use punctual_state::reader::lists::ListReader;

impl Finder<'_> {
    /// Whether the row `name` counts only provider steps that no longer matter. The leader then deletes the row.
    pub(super) fn are_steps_made_good(
        &mut self,
        tenant: TenantNo,
        name: &str,
        failed: &FailedJobs,
    ) -> Result<bool, Fault> {
        if failed.job != system::STEP || self.tenant_name(tenant) != Some(system::TENANT) {
            return Ok(false);
        }
        let memory = self.replica.memory();
        let queue = memory.queue_name(failed.queue).map(ToString::to_string);
        let can_delete = memory.cluster.has(feature::STEPS_MADE_GOOD);
        drop(memory);
        let provider = queue
            .as_deref()
            .map(|it| it.strip_prefix(system::QUEUE_PREFIX));
        let is_made_good = match provider {
            Some(Some(provider)) => {
                ListReader::of(self.replica).are_steps_made_good(tenant, provider, failed)?
            }
            Some(None) => false,
            // The queue is deleted with its provider.
            None => true,
        };
        if is_made_good && can_delete {
            self.outdated.push(EvidenceChange::StepsMadeGood {
                tenant,
                name: name.to_owned(),
                count: failed.count,
            });
        }
        Ok(is_made_good)
    }
}
