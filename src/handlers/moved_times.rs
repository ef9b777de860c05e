//! Lists the scheduled times that a change to a calendar or to time zone data would move. Dry runs return this list.
//!
//! Invariant: each response examines a limited number of schedules for a limited time, and has a cursor for the rest.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::cursor::ListQuery;
use punctual_api::request::Call;
use punctual_base::ids::{TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::calendars::CalendarData;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits};

/// The OpenAPI description of the parameter `cursor`, which fetches the next page of a dry run's results.
pub(super) const CURSOR: &str = "In a dry run: `moves.next_cursor` from the previous response.";
/// Number of schedules examined between two checks of the request's time limit.
const PAGE: usize = 100;

/// Reads the cursor of a dry run. A cursor without `dry_run` is rejected, so that a client cannot write by accident
/// while paging.
pub(super) fn query(call: &Call) -> Result<ListQuery, Error> {
    if call.dry_run.is_none() && call.param("cursor")?.is_some() {
        return Err(Error::parameter(
            "query:cursor",
            "is valid only with dry_run=true",
        ));
    }
    ListQuery::of(call)
}

/// Compares scheduled times before and after a dry run's change, for one tenant or all. Returns `None` if the request
/// is not a dry run.
pub(super) async fn of_dry_run(
    api: &Arc<Api>,
    call: &Call,
    query: ListQuery,
    only: Option<TenantId>,
) -> Result<Option<wire::Moves>, Error> {
    let Some(copy) = call.dry_run.clone() else {
        return Ok(None);
    };
    let found = api.long_read(move |api| {
        let (listing, now) = (ListReader::of(&api.replica), api.leader.now().shown());
        let real = Arc::clone(&api.replica.memory().calendar_data);
        let (copy, clock) = (copy.read(), api.runtime.clock());
        let position = query
            .position
            .as_deref()
            .and_then(<[u8]>::split_first_chunk);
        let first = TenantNo(position.map_or(0, |(no, _)| u32::from_be_bytes(*no)));
        let size = PageLimits {
            examined: PAGE,
            ..PageLimits::of(PAGE)
        };
        let (mut moves, mut left) = (
            wire::Moves::default(),
            limits::MOVES_EXAMINED.longest() / PAGE,
        );
        let deadline = clock.monotonic().0 + limits::COMPUTING_MS.max;
        let tenants = copy.tenants.range(first..);
        for (no, tenant) in tenants.filter(|(_, row)| only.as_ref().is_none_or(|id| *id == row.id))
        {
            let mut next = Some(
                position
                    .filter(|_| *no == first)
                    .map_or(Vec::new(), |(_, name)| name.to_vec()),
            );
            while let Some(after) = next {
                if left == 0 || clock.monotonic().0 > deadline {
                    moves.next_cursor =
                        query.next(Some([no.0.to_be_bytes().as_slice(), &after].concat()));
                    return Ok(moves);
                }
                let page = listing.schedules(*no, "", Some(&after), size, has_more)?;
                let moved = page.items.iter().filter_map(|(row, _)| {
                    moved(api, [&real, &copy.calendar_data], &tenant.id, row, now)
                });
                moves.items.extend(moved);
                (next, left) = (page.next, left - 1);
            }
        }
        Ok(moves)
    });
    found.await.map(Some)
}

fn has_more(row: &Schedule, status: &ScheduleStatus) -> bool {
    row.spec
        .rule
        .max_occurrences
        .is_none_or(|max| status.created_count < max)
}

fn moved(
    api: &Api,
    almanacs: [&CalendarData; 2],
    tenant: &TenantId,
    row: &Schedule,
    now: Timestamp,
) -> Option<wire::Move> {
    let [real, copy] =
        almanacs.map(|calendars| (calendars, calendars.basis(row.tenant, &row.spec.rule)));
    if real.1 == copy.1 {
        return None;
    }
    let [former, new] = [real, copy]
        .map(|(calendars, basis)| api.compiler.stored(calendars, tenant, row, basis).ok());
    let until = now.plus(Millis(limits::MOVES_AHEAD_MS.max));
    let [before, after] = former?
        .first_difference(&new?, now, until)?
        .map(|at| at.map(wire::Instant));
    Some(wire::Move {
        tenant: tenant.to_string(),
        schedule_id: row.id.to_string(),
        before,
        after,
    })
}
