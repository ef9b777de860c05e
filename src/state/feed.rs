//! Records the change feed. Commands emit events, and each log entry writes them as history rows, so all nodes have the
//! same events and they expire like other history.
//!
//! Invariants:
//! 1. While the feed is disabled, an event costs one comparison and nothing is written.
//! 2. An event is written by the entry that caused it, so none is lost, duplicated or spurious.
//! 3. Every event after [`horizon`] is available.

mod read;

pub use read::{FeedPage, FeedUnavailable, read};

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::history::is_kept;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::admin::PutFeed;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::execution::{Execution, ExecutionState, FinalExecution};
use punctual_model::feed::{EventWork, FeedEvent, FeedRow, FeedState, FeedStretch};
use punctual_model::history::{Actor, AuditRecord};
use punctual_model::lease::Lease;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::Schedule;
use punctual_store::{Family, keys, value};

/// Maximum number of events in one row. Each event takes up to 3 KiB.
const ROW_EVENTS: u16 = 256;
/// Maximum number of history buckets that the feed tracks. One retention period needs 32, and each change of retention
/// adds one.
const STRETCHES_MAX: usize = 128;

/// Returns the log index after which the feed is complete. Events up to this index may be missing.
#[must_use]
pub fn horizon(state: &MemoryState) -> u64 {
    let mut stretches = state.feed.stretches.iter();
    let gone = stretches.rfind(|s| !is_kept(&state.cluster, RetentionClass(s.class), s.bucket));
    gone.map_or(state.feed.from, |stretch| stretch.last)
}

impl Apply for PutFeed {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let revision = context.revision();
        let feed = &mut context.state.feed;
        if feed.retention == self.retention {
            let written = Written::Unchanged;
            return Ok(Outcome::Written { written, revision });
        }
        if feed.retention.is_none() || self.retention.is_none() {
            *feed = FeedState {
                from: context.log_index,
                ..FeedState::default()
            };
        }
        feed.retention = self.retention;
        store(context)?;
        context.audit(NO_TENANT, "settings.put", "feed".to_owned())?;
        let written = Written::Updated;
        Ok(Outcome::Written { written, revision })
    }
}

fn store(context: &mut Context<'_>) -> Result<(), Fault> {
    let row = value::encode(&context.state.feed)?;
    context.txn.put(Family::Meta, keys::FEED.to_vec(), row);
    Ok(())
}

impl Context<'_> {
    #[inline]
    fn feed(&mut self, event: impl FnOnce(&Self) -> FeedEvent) {
        if self.state.feed.retention.is_some() {
            let event = event(self);
            self.events.push(event);
        }
    }

    /// Emits the feed event for an audit record. A denied request changed nothing, so it emits none.
    pub(crate) fn feed_audited(&mut self, record: &AuditRecord) {
        if record.action != "access.denied" {
            self.feed(|_| FeedEvent {
                record: record.clone(),
                work: None,
            });
        }
    }

    /// Emits the feed event for a change that wrote no audit record.
    pub(crate) fn feed_unaudited(&mut self, action: &str, target: impl FnOnce() -> String) {
        self.feed(|context| FeedEvent {
            record: context.audit_record(action.to_owned(), target()),
            work: None,
        });
    }

    #[inline]
    pub(crate) fn feed_execution(&mut self, verb: &str, row: &Execution, cause: &str) {
        self.feed(|context| context.event_of(verb, row, Some(cause), None));
    }

    #[inline]
    pub(crate) fn feed_leased(&mut self, row: &Execution, lease: &Lease) {
        self.feed(|context| context.event_of("leased", row, None, Some(lease)));
    }

    #[inline]
    pub(crate) fn feed_ended(&mut self, done: &FinalExecution) {
        self.feed(|context| {
            let row = &done.execution;
            let mut event =
                context.event_of(row.state.as_str(), row, Some(done.reason.as_str()), None);
            // Attribute a cancellation to the caller who requested it, not to the worker whose report completed it.
            if let (ExecutionState::Cancelled, Some(request)) = (row.state, &row.cancel) {
                event.record.actor = Actor::Named(request.by.clone());
                event.record.reason.clone_from(&request.reason);
            }
            event
        });
    }

    pub(crate) fn feed_schedule(&mut self, verb: &str, row: &Schedule, cause: Option<&str>) {
        self.feed(|context| {
            let tenant = context.state.tenants.get(&row.tenant);
            let target = format!("{}/{}", tenant.map_or("", |t| t.id.as_str()), row.id);
            FeedEvent {
                record: context.audit_record(format!("schedule.{verb}"), target),
                work: Some(EventWork {
                    queue: context.state.queue_name(row.queue).cloned(),
                    kind: Some(row.spec.template.kind.clone()),
                    schedule: Some(row.id.clone()),
                    cause: cause.map(str::to_owned),
                    attempt: None,
                }),
            }
        });
    }

    fn event_of(
        &self,
        verb: &str,
        row: &Execution,
        cause: Option<&str>,
        lease: Option<&Lease>,
    ) -> FeedEvent {
        let target = self.execution_name(row.tenant, &row.id);
        let ended = || row.attempts.last().map(|a| (a.attempt, a.worker.clone()));
        FeedEvent {
            record: self.audit_record(format!("execution.{verb}"), target),
            work: Some(EventWork {
                queue: self.state.queue_name(row.queue).cloned(),
                kind: Some(row.template.kind.clone()),
                schedule: row.occurrence.as_ref().map(|o| o.schedule.clone()),
                cause: cause.map(str::to_owned),
                attempt: lease.map(|l| (l.attempt, l.worker.clone())).or_else(ended),
            }),
        }
    }
}

/// Writes the current entry's events. The entry that enables the feed writes none, because its events would be
/// incomplete.
pub(crate) fn write(context: &mut Context<'_>) -> Result<(), Fault> {
    let token = context.log_index;
    let is_due = !context.events.is_empty() && context.state.feed.from < token;
    let Some(retention) = context.state.feed.retention.filter(|_| is_due) else {
        return Ok(());
    };
    let class = RetentionClass::for_span(retention);
    let bucket = class.bucket(context.now);
    let mut left = std::mem::take(&mut context.events).into_iter().peekable();
    let mut first = 0_u32;
    while left.peek().is_some() {
        let events = left.by_ref().take(ROW_EVENTS.into()).collect();
        let key = keys::events(class, bucket, token, first);
        context.put(Family::History, key, &FeedRow { events })?;
        first = first.saturating_add(ROW_EVENTS.into());
    }
    let from = horizon(context.state);
    let feed = &mut context.state.feed;
    feed.from = from;
    feed.stretches.retain(|stretch| stretch.last > from);
    feed.stretches
        .pop_if(|last| (last.class, last.bucket) == (class.0, bucket));
    feed.stretches.push(FeedStretch {
        class: class.0,
        bucket,
        last: token,
    });
    if feed.stretches.len() > STRETCHES_MAX {
        feed.from = feed.stretches.remove(0).last;
    }
    store(context)
}
