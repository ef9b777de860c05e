//! Calls on concurrency keys, kinds and the cluster as a whole: what holds work back across queues.

use serde::Serialize;

use super::lists::paged;
use super::{Answer, Client, Error, Method, segment};
use punctual_wire::{Cluster, KeyLimits, KindPause, Page, Pause, Throttle};

/// What a throttle holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleOf<'a> {
    /// All work.
    Cluster,
    /// All work of a tenant.
    Tenant(&'a str),
    /// All work of a queue.
    Queue(&'a str),
    /// All work of a kind, in every queue.
    Kind(&'a str),
    /// All work with a concurrency key of the client's tenant.
    Key(&'a str),
}

const fn action(is_paused: bool) -> &'static str {
    if is_paused { ":pause" } else { ":resume" }
}

impl Client {
    /// Sets the limits of a concurrency key of the tenant; `body` is a [`KeyLimits`] or JSON of that form.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request` with the place of each mistake.
    pub async fn put_key<B: Serialize + ?Sized + Sync>(
        &self,
        key: &str,
        body: &B,
    ) -> Result<Answer<KeyLimits>, Error> {
        let path = self.tenant_path(&format!("keys/{}", segment(key)));
        self.call(Self::with_body(Method::Put, path, body)?).await
    }

    /// Limits and usage of a concurrency key of the tenant.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `tenant_not_found`.
    pub async fn get_key(&self, key: &str) -> Result<Answer<KeyLimits>, Error> {
        self.read(self.tenant_path(&format!("keys/{}", segment(key))))
            .await
    }

    /// One page of the tenant's keys that have limits or are paused.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `tenant_not_found`.
    pub async fn list_keys(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<KeyLimits>>, Error> {
        self.call(paged(self.tenant_path("keys"), page_size, cursor))
            .await
    }

    /// Pauses a concurrency key of the tenant, or ends the pause.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `tenant_not_found`.
    pub async fn pause_key(
        &self,
        key: &str,
        is_paused: bool,
        body: &Pause,
    ) -> Result<Answer<KeyLimits>, Error> {
        let path = self.tenant_path(&format!("keys/{}{}", segment(key), action(is_paused)));
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    fn throttle_path(&self, of: ThrottleOf<'_>) -> String {
        match of {
            ThrottleOf::Cluster => "/v1/cluster/throttle".to_owned(),
            ThrottleOf::Tenant(name) => format!("/v1/tenants/{}/throttle", segment(name)),
            ThrottleOf::Queue(name) => format!("/v1/queues/{}/throttle", segment(name)),
            ThrottleOf::Kind(name) => format!("/v1/kinds/{}/throttle", segment(name)),
            ThrottleOf::Key(name) => self.tenant_path(&format!("keys/{}/throttle", segment(name))),
        }
    }

    /// Sets a throttle; `body` is a [`Throttle`] or JSON of that form. One without limits lifts it.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request`; 404 for an unknown tenant or queue.
    pub async fn put_throttle<B: Serialize + ?Sized + Sync>(
        &self,
        of: ThrottleOf<'_>,
        body: &B,
    ) -> Result<Answer<Throttle>, Error> {
        self.call(Self::with_body(Method::Put, self.throttle_path(of), body)?)
            .await
    }

    /// Reads a throttle; without one it has no limits.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 for an unknown tenant or queue.
    pub async fn get_throttle(&self, of: ThrottleOf<'_>) -> Result<Answer<Throttle>, Error> {
        self.read(self.throttle_path(of)).await
    }

    /// One page of the throttles and ramps that have not ended.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_throttles(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Throttle>>, Error> {
        self.call(paged("/v1/throttles", page_size, cursor)).await
    }

    /// One page of the kinds that are paused, in order of their names.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_kinds(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<KindPause>>, Error> {
        self.call(paged("/v1/kinds", page_size, cursor)).await
    }

    /// Pauses a kind (nothing of it is granted, in any queue and of any tenant), or ends the pause.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn pause_kind(
        &self,
        kind: &str,
        is_paused: bool,
        body: &Pause,
    ) -> Result<Answer<KindPause>, Error> {
        let path = format!("/v1/kinds/{}{}", segment(kind), action(is_paused));
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Pauses the cluster (nothing fires or is granted), or ends the pause.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn pause_cluster(
        &self,
        is_paused: bool,
        body: &Pause,
    ) -> Result<Answer<Cluster>, Error> {
        let path = format!("/v1/cluster{}", action(is_paused));
        self.call(Self::with_body(Method::Post, path, body)?).await
    }
}
