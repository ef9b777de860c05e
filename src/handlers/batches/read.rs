//! Handles the endpoints that read batches and their members.

use std::sync::Arc;

use super::{COLLECTION, batch_in_path};
use crate::words;
use punctual_api::Api;
use punctual_api::cursor::ListQuery;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::batch::{JobBatch, Member};
use punctual_state::reader::lists::{ListReader, PageLimits, has_label};
use punctual_validate::convert::batch::{MEMBER_STATES, batch_out, member_out, member_state};
use punctual_validate::convert::filters::label_of;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

const STATES: &[&str] = &[
    "open",
    "running",
    "succeeded",
    "failed",
    "cancelled",
    "expired",
];
/// Maximum page size with `view=full`, where each batch can list thousands of hosts.
const FULL_PAGE_MAX: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", COLLECTION, "listBatches", handler!(list, List))
            .summary(
                "batches",
                "Lists batches, newest first. A batch is kept for 14 days after it ends.",
            )
            .reads()
            .param(
                "state",
                "string",
                "Only batches in these states, separated by commas.",
            )
            .param(
                "schedule",
                "string",
                "Only batches created by this schedule, which must have `each: host`.",
            )
            .param("label", "string", "`name=value`, or `name` for any value.")
            .param(
                "view",
                "string",
                "`basic` (default), or `full`, which adds `hosts` and limits a page to 20 batches.",
            )
            .page_response::<wire::Batch>("A page of batches.")
            .errors(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/batches/{batch}",
            "getBatch",
            handler!(get, Small),
        )
        .summary("batches", "Reads a batch with its counts.")
        .reads()
        .response::<wire::Batch>(200, "The batch.")
        .errors(&[Code::TenantNotFound, Code::BatchNotFound]),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/batches/{batch}/members",
            "listBatchMembers",
            handler!(members, List),
        )
        .summary(
            "batches",
            "Lists the members of a batch in the order in which they were added, or by host.",
        )
        .reads()
        .param(
            "state",
            "string",
            "Only members in these states, separated by commas.",
        )
        .page_response::<wire::BatchMember>("A page of members.")
        .errors(&[
            Code::TenantNotFound,
            Code::BatchNotFound,
            Code::InvalidCursor,
        ]),
    ]
}

/// Parses the filter `state`, whose valid values are `known`, into a predicate.
fn state_filter(
    query: &ListQuery,
    known: &'static [&'static str],
) -> Result<impl Fn(&str) -> bool + Send + use<>, Error> {
    let read = |word: &str| known.iter().copied().find(|state| *state == word);
    let wanted = words(query, "state", &known.join(", "), read)?;
    Ok(move |state: &str| wanted.as_ref().is_none_or(|all| all.contains(&state)))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(
        200,
        &batch_out(&batch_in_path(&api, &call)?, &call.tenant()?),
    )
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, tenant) = (ListQuery::of(&call)?, call.tenant()?);
    let has_state = state_filter(&query, STATES)?;
    // The full view adds hosts, not payloads, so it needs no permission to read payloads.
    let is_full = call.param("view")? == Some("full");
    let page = api.long_read(move |api| {
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let label = query.filter("label").map(label_of);
        let keep = |row: &JobBatch| {
            let schedule = row.hosts.as_ref().map(|(run, _)| run.schedule.as_str());
            has_state(row.state().as_str())
                && call.rights.allows_queue(row.queue.as_str())
                && query
                    .filter("schedule")
                    .is_none_or(|id| schedule == Some(id))
                && label.as_ref().is_none_or(|l| has_label(&row.labels, l))
        };
        let size = PageLimits::of(match is_full {
            true => query.page_size.min(FULL_PAGE_MAX),
            false => query.page_size,
        });
        let listing = ListReader::of(&api.replica);
        let found = listing.batches(no, query.position.as_deref(), size, keep)?;
        let mut items = Vec::with_capacity(found.items.len());
        for row in &found.items {
            let mut shown = batch_out(row, &tenant);
            if is_full && row.hosts.is_some() {
                let all = PageLimits::of(limits::HOSTS_AT_ONCE.longest());
                let hosts = listing.members(no, &row.id, None, all, |_| true)?.items;
                shown.hosts = Some(hosts.iter().map(|host| member_out(row, host)).collect());
            }
            items.push(shown);
        }
        let next_cursor = query.next(found.next);
        Reply::json(200, &wire::Page { items, next_cursor })
    });
    page.await
}

async fn members(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let has_state = state_filter(&query, MEMBER_STATES)?;
    let row = batch_in_path(&api, &call)?;
    let page = api.long_read(move |api| {
        let keep = |member: &Member| has_state(member_state(&row, member));
        let (listing, after) = (ListReader::of(&api.replica), query.position.as_deref());
        let found = listing.members(row.tenant, &row.id, after, query.size(), keep)?;
        Ok(wire::Page {
            items: found.items.iter().map(|m| member_out(&row, m)).collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}
