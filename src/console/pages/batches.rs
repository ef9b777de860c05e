//! Renders the list of batches, and the page of one batch with its progress and members.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::{Batch, BatchCounts, BatchMember};

use super::cross_tenant::{self, TenantRows};
use super::{PagedList, list, of_tenant, render};
use crate::formatting::{StatusBadge, encoded, grouped};
use crate::layout::{Button, Layout};
use crate::visitor::{PageError, RequestContext};

const STATES: [&str; 6] = [
    "open",
    "running",
    "succeeded",
    "failed",
    "cancelled",
    "expired",
];

/// A progress bar with a coloured segment for each outcome.
#[derive(Template)]
#[template(path = "batch_progress.html")]
struct Progress {
    /// Each segment's CSS class, start and length. The unit is one job of the batch.
    segments: Vec<(&'static str, u64, u64)>,
    finished: u64,
    total: u64,
}

impl Progress {
    fn of(counts: &BatchCounts) -> Self {
        let (mut segments, mut finished) = (Vec::new(), 0);
        for (class, count) in [
            ("ok", counts.succeeded),
            ("bad", counts.failed),
            ("late", counts.missed),
            ("off", counts.cancelled),
        ] {
            segments.extend((count > 0).then_some((class, finished, count)));
            finished += count;
        }
        Self {
            segments,
            finished,
            total: counts.total,
        }
    }

    fn text(&self) -> String {
        format!(
            "{} of {} finished",
            grouped(self.finished),
            grouped(self.total)
        )
    }
}

fn title(batch: &Batch) -> &str {
    match &batch.schedule_id {
        Some(schedule) => schedule,
        None if batch.description.is_empty() => "Batch",
        None => &batch.description,
    }
}

pub(super) fn member_mark(member: &BatchMember) -> StatusBadge {
    StatusBadge::named(match member.state.as_str() {
        "open" => "unfinished",
        "pending" => "waiting",
        state => state,
    })
}

#[derive(Template)]
#[template(path = "batches.html")]
struct BatchListPage<'a> {
    f: &'a Layout,
    list: PagedList<TenantRows<Batch>>,
    invalid: Option<String>,
    state: &'a str,
    schedule: &'a str,
    label: &'a str,
}

pub(super) async fn all(visitor: &RequestContext, tenant: &str) -> Result<Reply, PageError> {
    let filters = ["state", "schedule", "label"]
        .map(|name| (name, visitor.param(name).unwrap_or_default().trim()));
    let query: Vec<_> = filters
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let (list, invalid) = cross_tenant::list(visitor, tenant, "batches", &query).await?;
    let [state, schedule, label] = filters.map(|(_, value)| value);
    render(&BatchListPage {
        f: &Layout::new(visitor, "Batches", "Batches").await.for_list(),
        list,
        invalid,
        state,
        schedule,
        label,
    })
}

#[derive(Template)]
#[template(path = "batch.html")]
struct BatchPage<'a> {
    f: &'a Layout,
    it: Batch,
    list: PagedList<BatchMember>,
    /// The state filter for the list of the batch's jobs.
    state: &'a str,
    actions: [Button; 3],
}

impl BatchPage<'_> {
    /// The summary tiles of a batch's page. Each has a label, the state filter that lists its jobs, and their number.
    fn tiles(&self) -> Vec<(&'static str, &'static str, u64)> {
        let counts = &self.it.counts;
        let mut tiles = vec![
            ("Total", "", counts.total),
            ("Unfinished", "pending,open", counts.pending + counts.open),
            ("Succeeded", "succeeded", counts.succeeded),
            ("Failed", "failed", counts.failed),
        ];
        tiles.extend(match self.it.schedule_id {
            Some(_) => vec![
                ("Missed", "missed", counts.missed),
                (
                    "Cancelled or not run",
                    "cancelled,not_run",
                    counts.cancelled,
                ),
            ],
            None => vec![("Cancelled", "cancelled", counts.cancelled)],
        });
        tiles
    }
}

pub(super) async fn one(
    visitor: &RequestContext,
    tenant: &str,
    id: &str,
) -> Result<Reply, PageError> {
    let path = of_tenant(tenant, &format!("batches/{}", encoded(id)));
    let it: Batch = visitor.get(&path, &[]).await?;
    let list = list(visitor, &format!("{path}/members"), &["state"], &[]).await?;
    let has_ended = it.ended_at.is_some();
    // A batch that runs a schedule on every host can be retried only after it has ended, because the retry starts a new
    // run.
    let can_retry = it.counts.failed + it.counts.missed > 0
        && it.state != "cancelled"
        && (has_ended || it.schedule_id.is_none());
    let calls = [
        ("retryBatch", can_retry),
        ("sealBatch", it.state == "open"),
        ("cancelBatch", !has_ended),
    ];
    let named = [("tenant", tenant), ("batch", id)];
    let actions = calls.map(|(call, applies)| match applies {
        true => visitor.button(call, &named),
        false => Button::none(),
    });
    let frame = Layout::new(visitor, "Batches", format!("{} · {id}", title(&it))).await;
    render(&BatchPage {
        f: &frame.every(if has_ended { 0 } else { 5 }),
        actions,
        state: visitor.param("state").unwrap_or_default(),
        it,
        list,
    })
}
