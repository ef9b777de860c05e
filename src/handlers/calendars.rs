//! Handles the endpoints that create, read, list and delete calendars.

use std::sync::Arc;

use super::{deleted_reply, moved_times, precondition, written_reply};
use punctual_api::Api;
use punctual_api::actions::WriteResult;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::{Call, invalid_name};
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{CalendarId, Revision, TenantNo};
use punctual_base::rule::CalendarSpec;
use punctual_base::time::Timestamp;
use punctual_model::calendars::CalendarVersion;
use punctual_model::command::Expect;
use punctual_model::command::outcome::Refusal;
use punctual_model::command::schedules::PutCalendar;
use punctual_problems::deadlines::Deadline;
use punctual_problems::text::holidays_warning;
use punctual_state::reader::StateReader;
use punctual_validate::convert::calendar::{spec, spec_out};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

const ALL: &str = "/v1/tenants/{tenant}/calendars";
const ITEM: &str = "/v1/tenants/{tenant}/calendars/{calendar}";
const GENERATIONS: &str = "/v1/tenants/{tenant}/calendars/{calendar}/generations";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("PUT", ITEM, "putCalendar", handler!(put, Small))
            .summary("calendars", "Creates or replaces a calendar, and recomputes the times of the schedules that use it. A dry run lists the times \
                that would change.")
            .writes().conditional().param("cursor", "string", moved_times::CURSOR)
            .takes_force()
            .request::<v1::Calendar>()
            .response::<v1::Calendar>(201, "Created.")
            .response::<v1::Calendar>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::TenantNotFound, Code::RevisionMismatch, Code::QuotaReached, Code::InvalidCursor]),
        Route::new("GET", ITEM, "getCalendar", handler!(get, Small))
            .summary("calendars", "Reads a calendar.").reads()
            .response::<v1::Calendar>(200, "The calendar.")
            .errors(&[Code::TenantNotFound, Code::CalendarNotFound]),
        Route::new("GET", ALL, "listCalendars", handler!(list, List))
            .summary("calendars", "Lists calendars by name.").reads()
            .page_response::<v1::Calendar>("A page.")
            .errors(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new("GET", GENERATIONS, "listCalendarGenerations", handler!(generations, List))
            .summary("calendars", "Lists a calendar's last ten definitions, newest first.").reads()
            .page_response::<v1::Calendar>("A page.")
            .errors(&[Code::TenantNotFound, Code::CalendarNotFound, Code::InvalidCursor]),
        Route::new("DELETE", ITEM, "deleteCalendar", handler!(delete, Small))
            .summary("calendars", "Deletes a calendar that no schedule uses.").writes().conditional()
            .takes_force()
            .raw_response(204, "Deleted.", "")
            .errors(&[Code::TenantNotFound, Code::CalendarNotFound, Code::CalendarInUse, Code::RevisionMismatch]),
    ]
}

fn name(call: &Call) -> Result<CalendarId, Error> {
    CalendarId::new(call.part("calendar"))
        .map_err(|e| invalid_name("calendar", Code::InvalidParameter, &e))
}

/// A calendar version with its status, copied so that it can be formatted after the state lock is released.
struct CalendarSnapshot {
    id: CalendarId,
    version: CalendarVersion,
    status: v1::CalendarStatus,
}

impl CalendarSnapshot {
    /// Reads the stored versions of a calendar, newest first.
    fn all(
        reader: &StateReader<'_>,
        tenant: TenantNo,
        id: &CalendarId,
        now: Timestamp,
    ) -> Result<Vec<Self>, Error> {
        let (schedules, cluster) = (reader.calendar_use(tenant, id.as_str())?, &reader.cluster);
        let one = |version: &CalendarVersion| {
            let is_pending =
                cluster.replanned < version.revision && version.revision <= cluster.replan_to;
            let mut status = v1::CalendarStatus::default();
            (status.updated_at, status.schedules) = (version.since.into(), schedules);
            status.replanning = is_pending && schedules > 0;
            let deadline = Deadline::of_calendar(id, &version.spec, now.shown());
            status.warnings = deadline.iter().map(holidays_warning).collect();
            Self {
                id: id.clone(),
                version: version.clone(),
                status,
            }
        };
        match reader.calendar_data.versions(tenant, id.as_str()) {
            [] => Err(Refusal::CalendarNotFound.into()),
            versions => Ok(versions.iter().map(one).collect()),
        }
    }

    fn named(api: &Api, call: &Call) -> Result<Vec<Self>, Error> {
        let (now, reader) = (api.leader.now(), api.state(call));
        let tenant = tenant_no(&reader, &call.tenant()?)?;
        Self::all(&reader, tenant, &name(call)?, now)
    }

    fn shown(self, call: &Call) -> v1::Calendar {
        let mut shown = spec_out(&self.version.spec);
        shown.calendar = Some(self.id.to_string());
        shown.generation = Some(self.version.generation);
        shown.revision = call.shown_revision(self.version.revision);
        shown.status = Some(self.status);
        shown
    }
}

fn latest(
    api: &Api,
    call: &Call,
    moves: Option<wire::Moves>,
) -> Result<(v1::Calendar, Revision), Error> {
    let mut found = CalendarSnapshot::named(api, call)?
        .into_iter()
        .next()
        .ok_or(Refusal::CalendarNotFound)?;
    found.status.moves = moves;
    let revision = found.version.revision;
    Ok((found.shown(call), revision))
}

/// The calendar to return to a retried request: the version that the first request wrote. If that version is no longer
/// stored, shows only the requested definition.
fn as_written(
    api: &Api,
    call: &Call,
    (spec, revision): &(CalendarSpec, Revision),
) -> Result<(v1::Calendar, Revision), Error> {
    let mut versions = CalendarSnapshot::named(api, call).into_iter().flatten();
    let shown = match versions.find(|found| found.version.revision == *revision) {
        Some(found) => found.shown(call),
        None => {
            let mut bare = spec_out(spec);
            bare.calendar = Some(name(call)?.to_string());
            bare.revision = call.shown_revision(*revision);
            bare
        }
    };
    Ok((shown, *revision))
}

async fn write(
    api: &Arc<Api>,
    call: &Call,
    spec: Option<CalendarSpec>,
    expect: Expect,
) -> Result<WriteResult, Error> {
    let command = PutCalendar {
        tenant: call.tenant()?,
        id: name(call)?,
        spec: spec.map(Arc::new),
        expect,
    };
    let purpose = api.write_context(call, None)?;
    let done = api.submit_or_fail(call, &purpose, command.into()).await;
    done.map_err(|error| precondition(call, error))
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (body, query): (v1::Calendar, _) = (call.body()?, moved_times::query(&call)?);
    let (id, expect) = (name(&call)?, call.expect(body.revision.as_deref())?);
    let spec = api.long_read(move |_| spec(body, &id)).await?;
    let done = write(&api, &call, Some(spec.clone()), expect).await?;
    if let Some(first) = super::first_written(&done, spec) {
        return written_reply(&done, &as_written(&api, &call, &first)?);
    }
    let moves = moved_times::of_dry_run(&api, &call, query, Some(call.tenant()?)).await?;
    written_reply(&done, &latest(&api, &call, moves)?)
}

async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Ok(deleted_reply(
        &write(&api, &call, None, call.expect(None)?).await?,
    ))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (shown, revision) = latest(&api, &call, None)?;
    Ok(Reply::json(200, &shown)?.etag(revision))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let (now, reader) = (api.leader.now(), api.state(&call));
    let mut all = Vec::new();
    for row in reader
        .calendar_data
        .of_tenant(tenant_no(&reader, &call.tenant()?)?)
    {
        all.extend(
            CalendarSnapshot::all(&reader, row.tenant, &row.id, now)?
                .into_iter()
                .next(),
        );
    }
    drop(reader);
    page_of(
        &query,
        all.into_iter()
            .map(|found| (found.id.to_string(), found.shown(&call))),
    )
}

async fn generations(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let newest_first = |found: CalendarSnapshot| {
        (
            (u64::MAX - found.version.generation).to_string(),
            found.shown(&call),
        )
    };
    page_of(
        &ListQuery::of(&call)?,
        CalendarSnapshot::named(&api, &call)?
            .into_iter()
            .map(newest_first),
    )
}
