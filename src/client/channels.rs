//! Client methods for notification channels, and for the notification settings of tenants and queues.

use std::time::Duration;

use serde::Serialize;

use super::lists::paged;
use super::{Answer, Call, Client, Error, Method, segment};
use punctual_wire::{Channel, ChannelTest, Mute, MuteStatus, Notify, Page, Unmute};

/// How long the server may wait for a channel's test message to be delivered.
const TEST_WAIT: Duration = Duration::from_secs(30);

impl Client {
    fn channel_path(&self, name: &str) -> String {
        self.tenant_path(&format!("channels/{}", segment(name)))
    }

    /// Creates or replaces a channel; `body` is a [`Channel`] or JSON of that form.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request`; 412 `revision_mismatch` when the body has another revision.
    pub async fn put_channel<B: Serialize + ?Sized + Sync>(
        &self,
        name: &str,
        body: &B,
        dry_run: bool,
    ) -> Result<Answer<Channel>, Error> {
        let call = Self::with_body(Method::Put, self.channel_path(name), body)?;
        self.call(call.query("dry_run", dry_run.then_some(true)))
            .await
    }

    /// Reads a channel and its delivery status.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `channel_not_found`.
    pub async fn get_channel(&self, name: &str) -> Result<Answer<Channel>, Error> {
        self.read(self.channel_path(name)).await
    }

    /// One page of the tenant's channels in order of their names.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_channels(
        &self,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Channel>>, Error> {
        self.call(paged(self.tenant_path("channels"), page_size, cursor))
            .await
    }

    /// Deletes a channel.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `channel_not_found`.
    pub async fn delete_channel(&self, name: &str) -> Result<Answer<serde_json::Value>, Error> {
        self.call(Call::new(Method::Delete, self.channel_path(name)))
            .await
    }

    /// Sends a test message and waits for the result. A failed delivery is a result, not an error.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `channel_not_found`.
    pub async fn test_channel(&self, name: &str) -> Result<Answer<ChannelTest>, Error> {
        let call = Call::new(Method::Post, format!("{}:test", self.channel_path(name)));
        self.call(call.slow(TEST_WAIT)).await
    }

    /// Holds back a schedule's notifications for a time.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `schedule_not_found`.
    pub async fn mute_schedule(
        &self,
        name: &str,
        body: &Mute,
    ) -> Result<Answer<MuteStatus>, Error> {
        let path = self.schedule_path(name, ":mute");
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Ends a schedule's mute, if it has one.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `schedule_not_found`.
    pub async fn unmute_schedule(
        &self,
        name: &str,
        body: &Unmute,
    ) -> Result<Answer<MuteStatus>, Error> {
        let path = self.schedule_path(name, ":unmute");
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Holds back a channel's notifications for a time.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `channel_not_found`.
    pub async fn mute_channel(&self, name: &str, body: &Mute) -> Result<Answer<MuteStatus>, Error> {
        let path = self.channel_path(name) + ":mute";
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Ends a channel's mute, if it has one.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `channel_not_found`.
    pub async fn unmute_channel(
        &self,
        name: &str,
        body: &Unmute,
    ) -> Result<Answer<MuteStatus>, Error> {
        let path = self.channel_path(name) + ":unmute";
        self.call(Self::with_body(Method::Post, path, body)?).await
    }

    /// Sets the channels that are notified about all jobs of a tenant. Passing the default [`Notify`] removes them.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `tenant_not_found`; 422 `invalid_request` when a channel does not exist.
    pub async fn put_tenant_notify(
        &self,
        tenant: &str,
        notify: &Notify,
    ) -> Result<Answer<Notify>, Error> {
        let path = format!("/v1/tenants/{}/notify", segment(tenant));
        self.call(Self::with_body(Method::Put, path, notify)?).await
    }

    /// Sets the channels that are notified about all jobs in a queue. Passing the default [`Notify`] removes them.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `queue_not_found`; 422 `invalid_request` when a channel does not exist.
    pub async fn put_queue_notify(
        &self,
        queue: &str,
        notify: &Notify,
    ) -> Result<Answer<Notify>, Error> {
        let path = format!("/v1/queues/{}/notify", segment(queue));
        self.call(Self::with_body(Method::Put, path, notify)?).await
    }
}
