//! Client methods for configuring and reading the change feed.

use std::time::Duration;

use super::{Answer, Call, Client, Error, Method};
use punctual_wire::{Feed, FeedEvents, limits};

/// Filter for change feed events. A field that is `None` matches every event.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Only events of this tenant.
    pub tenant: Option<String>,
    /// An action (`execution.succeeded`) or a kind of object (`schedule`), or several separated by commas.
    pub action: Option<String>,
    /// Only events about jobs in this queue.
    pub queue: Option<String>,
    /// Only events about jobs of this kind.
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

    /// Reads the events that follow the position `after`, waiting up to `wait` for the first one. The position is
    /// `now`, `oldest`, an event's id, or the previous response's `next`.
    ///
    /// # Errors
    /// [`Error::Problem`]: 410 `events_gone` when some of the events have expired; 409 `feed_disabled`.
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
