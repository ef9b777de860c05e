//! Calls of operators on providers, and on the health of resources. They fail as [`Client::call`] does.

use std::time::Duration;

use super::lists::paged;
use super::{Answer, Call, Client, Error, Method, V1, segment};
use punctual_wire::v1::{ControlSummary, Execution, Plan, ProviderJob, ResourceHealth};
use punctual_wire::{Overlap, Page, ProviderInstance, SteerResource, TriggerSchedule, system};

/// Which health rows are listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriftFilter<'a> {
    /// Only of this collection.
    pub collection: Option<&'a str>,
    /// Only at this provider.
    pub provider: Option<&'a str>,
    /// A [`SyncState`](punctual_wire::SyncState), or `all`; `None`: all that are not `in_sync`.
    pub sync: Option<&'a str>,
}

impl Client {
    /// One page of providers, by name.
    pub async fn list_providers(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<ProviderInstance>>, Error> {
        self.call(paged("/v1/providers", page_size, cursor)).await
    }
}

impl V1<'_> {
    /// One page of the jobs without a manifest that the provider's last complete scan found.
    pub async fn list_unmanaged_jobs(
        self,
        provider: &str,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<ProviderJob>>, Error> {
        let path = format!("/v1/providers/{}/unmanaged", segment(provider));
        self.client.call(paged(path, page_size, cursor)).await
    }

    /// Starts a scan, and waits for its end as [`V1::get_execution`] does.
    pub async fn scan_provider(
        self,
        provider: &str,
        wait: Duration,
    ) -> Result<Answer<Execution>, Error> {
        let mut client = self.client.clone();
        system::TENANT.clone_into(&mut client.options.tenant);
        // One that is under way may have begun before the change that the caller wants found.
        let body = TriggerSchedule {
            overlap: Some(Overlap::Allow),
            ..TriggerSchedule::default()
        };
        let scan = client
            .trigger_schedule(&system::queue(provider), &body)
            .await?
            .value;
        client
            .v1()
            .get_execution(&scan.execution_id.unwrap_or_default(), wait)
            .await
    }

    /// One page of health rows, by kind and name.
    pub async fn list_drift(
        self,
        filter: DriftFilter<'_>,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<ResourceHealth>>, Error> {
        let call = paged("/v1/drift", page_size, cursor)
            .query("collection", filter.collection)
            .query("provider", filter.provider)
            .query("sync", filter.sync);
        self.client.call(call).await
    }

    /// Resources by state, backlog, ages, denials and providers.
    pub async fn get_control_summary(self) -> Result<Answer<ControlSummary>, Error> {
        self.client.read("/v1/drift:summary".to_owned()).await
    }

    /// Whether a resource is as its manifest says, and what to do if not.
    pub async fn get_resource_health(
        self,
        resource: &str,
    ) -> Result<Answer<ResourceHealth>, Error> {
        self.client
            .read(format!("/v1/resources/{}/health", segment(resource)))
            .await
    }

    /// Observes, repairs or pauses a resource, or decides about its operation.
    pub async fn steer_resource(
        self,
        resource: &str,
        body: &SteerResource,
    ) -> Result<Answer<ResourceHealth>, Error> {
        let path = format!("/v1/resources/{}:steer", segment(resource));
        self.client
            .call(Client::with_body(Method::Post, path, body)?)
            .await
    }

    /// Stores a plan that makes what was observed the desired state.
    pub async fn accept_drift(self, resource: &str) -> Result<Answer<Plan>, Error> {
        let path = format!("/v1/resources/{}:accept", segment(resource));
        self.client.call(Call::repeatable_post(&path)).await
    }
}
