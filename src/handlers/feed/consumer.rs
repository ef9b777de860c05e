//! Reads the change feed for one client: filters events, tracks the position, and waits for new events.
//!
//! Invariants: a consumer only reads the store, so a slow one never delays the state machine. Its token is checked
//! again for every page.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::request::Call;
use punctual_base::excerpt::excerpt;
use punctual_base::time::corrections::Corrections;
use punctual_base::width;
use punctual_budget::{Permit, thresholds::SMALL_PAGE};
use punctual_model::command::outcome::Refusal;
use punctual_model::feed::{FeedEvent, FeedPosition};
use punctual_state::feed::{self, FeedUnavailable};
use punctual_state::reader::lists::PageLimits;
use punctual_validate::convert::audit::{OBJECTS, audit_target, event_out};
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

/// Delay before checking for new events, so that a consumer of a busy log reads many entries at once.
const BATCH_DELAY: Duration = Duration::from_millis(25);
const ANEW: &str = "to start again, take `next` from GET /v1/events:poll, read the current state from the list endpoints, and \
 follow the feed from that position";

struct EventFilter {
    tenant: Option<String>,
    /// The actions or object types to include. Empty means all.
    actions: Vec<String>,
    queue: Option<String>,
    kind: Option<String>,
    rights: Arc<CallerPermissions>,
}

impl EventFilter {
    fn of(call: &Call) -> Result<Self, Error> {
        let text = |name| call.param(name).map(|text| text.map(str::to_owned));
        let actions = call
            .param("action")?
            .into_iter()
            .flat_map(|all| all.split(','));
        let actions: Vec<String> = actions.map(str::to_owned).collect();
        let is_known =
            |action: &str| OBJECTS.contains(&action.split('.').next().unwrap_or_default());
        if let Some(action) = actions.iter().find(|action| !is_known(action)) {
            let detail = format!(
                "{:?} must begin with one of {}",
                excerpt(action),
                OBJECTS.join(", ")
            );
            return Err(Error::parameter("query:action", detail));
        }
        let tenant = text("tenant")?;
        if tenant
            .as_ref()
            .is_some_and(|name| !call.rights.allows_tenant(name))
        {
            return Err(Refusal::TenantNotFound.into());
        }
        Ok(Self {
            tenant,
            actions,
            queue: text("queue")?,
            kind: text("kind")?,
            rights: Arc::clone(&call.rights),
        })
    }

    fn keeps(&self, event: &FeedEvent) -> bool {
        let (parts, work) = (audit_target(&event.record), event.work.as_ref());
        let queue = work.and_then(|work| Some(work.queue.as_ref()?.as_str()));
        let kind = work.and_then(|work| Some(work.kind.as_ref()?.as_str()));
        let fits = |wanted: &Option<String>, found: Option<&str>| {
            wanted.is_none() || wanted.as_deref() == found
        };
        let is_it = |action: &String| action == parts.object || *action == event.record.action;
        self.rights.any(|it| {
            it.allows_audit_record(&parts) && queue.is_none_or(|name| it.allows_queue(name))
        }) && (self.actions.is_empty() || self.actions.iter().any(is_it))
            && fits(&self.tenant, parts.tenant)
            && fits(&self.queue, queue)
            && fits(&self.kind, kind)
    }
}

pub(super) struct FeedConsumer {
    api: Arc<Api>,
    call: Call,
    filter: Arc<EventFilter>,
    size: PageLimits,
    position: FeedPosition,
    /// The last page reached the end of the feed.
    is_at_end: bool,
    _place: Permit,
}

impl FeedConsumer {
    pub(super) fn new(api: Arc<Api>, call: Call, page_size: u64) -> Result<Self, Error> {
        let (pointer, after) = match call.request.header("last-event-id")? {
            None => ("query:after", call.param("after")?),
            header => ("header:last-event-id", header),
        };
        let position = match after {
            None | Some("now") => FeedPosition::after(api.replica.read().log_index()),
            Some("oldest") => FeedPosition::after(feed::horizon(&api.replica.memory())),
            Some(text) => text.parse().map_err(|_| {
                let detail = format!(
                    "{:?} is not a valid position; write 8123, 8123.4, oldest or now",
                    excerpt(text)
                );
                Error::parameter(pointer, detail)
            })?,
        };
        let mut size = PageLimits::of(width::to_usize(page_size));
        size.bytes = size.bytes.min(api.budget().threshold(SMALL_PAGE));
        let place = api.shares.consumers.try_take(call.rights.share.as_ref())?;
        Ok(Self {
            filter: Arc::new(EventFilter::of(&call)?),
            size,
            position,
            is_at_end: false,
            _place: place,
            api,
            call,
        })
    }

    /// Returns the next page. It is empty only if `wait` has passed, or if the scan limit was reached without a match.
    pub(super) async fn next(&mut self, wait: Duration) -> Result<wire::FeedEvents, Error> {
        let deadline = Instant::now() + wait;
        loop {
            if self.is_at_end
                && let Ok(moved) = timeout_at(deadline, self.wait_for_entry()).await
            {
                moved?;
            }
            let (after, size, filter) = (self.position, self.size, Arc::clone(&self.filter));
            let read = self.api.long_read(move |api| {
                Ok(feed::read(&api.replica, after, size, |event| {
                    filter.keeps(event)
                })?)
            });
            let page = read.await?.map_err(|why| self.missed(why))?;
            self.api.recheck_token(&self.call)?;
            (self.position, self.is_at_end) = (page.next, !page.is_truncated);
            if page.is_truncated || !page.events.is_empty() || Instant::now() >= deadline {
                return Ok(wire::FeedEvents {
                    events: Corrections::during(self.api.leader.corrections().as_ref(), || {
                        page.events.into_iter().map(event_out).collect()
                    }),
                    next: page.next.to_string(),
                    more: page.is_truncated,
                });
            }
        }
    }

    async fn wait_for_entry(&self) -> Result<u64, Error> {
        sleep(BATCH_DELAY).await;
        let base = self.api.replica.memory().cluster.index_base;
        let next = self
            .position
            .log_index
            .saturating_sub(base)
            .saturating_add(1);
        Ok(self.api.consensus.applied(next).await?)
    }

    fn missed(&self, why: FeedUnavailable) -> Error {
        let position = self.position;
        let is_stale = matches!(self.call.param("consistency"), Ok(Some("stale")));
        let (code, detail) = match why {
            FeedUnavailable::Off => (
                Code::FeedDisabled,
                "the change feed is off; run `punctual feed enable`, or PUT /v1/feed".to_owned(),
            ),
            FeedUnavailable::Before(oldest) => (
                Code::EventsGone,
                format!(
                    "the feed begins after {oldest}, but the request asks for position {position}; {ANEW}"
                ),
            ),
            FeedUnavailable::Beyond(newest) if is_stale => (
                Code::IndexNotReached,
                format!(
                    "this node is behind: it has reached position {newest}, but the request asks for {position}; retry, or ask another node"
                ),
            ),
            FeedUnavailable::Beyond(newest) => (
                Code::EventsGone,
                format!(
                    "the log ends at {newest}, so position {position} belongs to another cluster; {ANEW}"
                ),
            ),
        };
        Error::new(code, detail)
    }
}
