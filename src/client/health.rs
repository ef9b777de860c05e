//! Requests for the health of resources and plans, including the evidence of runs. They fail as [`Client::call`] does.

use super::lists::paged;
use super::{Answer, Call, Client, DriftFilter, Error, segment};
use punctual_wire::{Extended, FullHealth, FullSummary, Page, Plan, PlanHealth};

impl Client {
    /// [`Client::list_drift`] with each resource's overall state.
    pub async fn list_drift_extended(
        &self,
        filter: DriftFilter<'_>,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<FullHealth>>, Error> {
        let call = paged("/v1/drift", page_size, cursor)
            .query("collection", filter.collection)
            .query("provider", filter.provider)
            .query("sync", filter.sync);
        self.call(call).await
    }

    /// [`Client::get_resource_health`] with the resource's overall state.
    pub async fn get_resource_health_extended(
        &self,
        resource: &str,
    ) -> Result<Answer<FullHealth>, Error> {
        self.read(format!("/v1/resources/{}/health", segment(resource)))
            .await
    }

    /// [`Client::get_control_summary`] with the counts of each collection.
    pub async fn get_control_summary_extended(&self) -> Result<Answer<FullSummary>, Error> {
        self.read("/v1/drift:summary".to_owned()).await
    }

    /// [`Client::get_plan`] with the health of the plan's resources.
    pub async fn get_plan_health(
        &self,
        plan: &str,
    ) -> Result<Answer<Extended<Plan, PlanHealth>>, Error> {
        self.read(format!("/v1/plans/{}", segment(plan))).await
    }

    /// [`Client::list_plans`] with the health of each plan's resources.
    pub async fn list_plan_health(
        &self,
        collection: Option<&str>,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Extended<Plan, PlanHealth>>>, Error> {
        self.call(paged("/v1/plans", page_size, cursor).query("collection", collection))
            .await
    }

    /// Tells the server that jobs at the provider of `queue` have changed, so that it schedules a scan.
    pub async fn request_scan(&self, queue: &str) -> Result<Answer<()>, Error> {
        let path = format!("/v1/queues/{}/scans:request", segment(queue));
        self.call(Call::repeatable_post(path)).await
    }
}
