//! Calls on the change feed.

use std::time::Duration;

use super::{Answer, Call, Client, Error, Method};
use punctual_wire::{Feed, FeedEvents, limits};

/// Which events a consumer wants; `None`: all.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Only of this tenant.
    pub tenant: Option<String>,
    /// An action (`execution.succeeded`) or a kind of object (`schedule`), or several separated by commas.
    pub action: Option<String>,
    /// Only work of this queue.
    pub queue: Option<String>,
    /// Only work of this kind.
    pub kind: Option<String>,
}

impl Client {
    /// Whether the change feed is on, and its retention.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn get_feed(&self) -> Result<Answer<Feed>, Error> {
        self.call(Call::new(Method::Get, "/v1/feed")).await
    }

    /// Turns the change feed on or off, or sets its retention.
    ///
    /// # Errors
    /// [`Error::Problem`]: 422 `invalid_request`.
    pub async fn put_feed(&self, body: &Feed) -> Result<Answer<Feed>, Error> {
        self.call(Call::new(Method::Put, "/v1/feed").json(body)?)
            .await
    }

    /// The events behind `after`: `now`, `oldest`, an event's id, or `next` of the answer before. Waits up to `wait` for one.
    ///
    /// # Errors
    /// [`Error::Problem`]: 410 `events_gone` when some are no longer kept; 409 `feed_disabled`.
    pub async fn poll_events(
        &self,
        filter: &EventFilter,
        after: &str,
        wait: Duration,
    ) -> Result<Answer<FeedEvents>, Error> {
        let call = Call::new(Method::Get, "/v1/events:poll")
            .query("after", Some(after))
            .query("tenant", filter.tenant.as_deref())
            .query("action", filter.action.as_deref())
            .query("queue", filter.queue.as_deref())
            .query("kind", filter.kind.as_deref())
            .query("page_size", Some(limits::PAGE_SIZE.max))
            .query("wait_ms", Some(wait.as_millis()));
        self.call(call.waiting(wait)).await
    }
}
