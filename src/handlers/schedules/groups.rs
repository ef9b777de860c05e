//! Handles the list of schedule groups, and the filters that select schedules by their group.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::cursor::ListQuery;
use punctual_api::leases::queue_name_of;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::Kind;
use punctual_model::schedule::Schedule;
use punctual_state::reader::lists::{ListReader, ScheduleScope};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, ScheduleGroup};

pub(super) fn route() -> Route {
    Route::new(
        "GET",
        "/v1/tenants/{tenant}/schedule-groups",
        "listScheduleGroups",
        handler!(list, List),
    )
    .summary(
        "schedules",
        "Lists schedule groups by name, each with its number of schedules.",
    )
    .reads()
    .param("prefix", "string", "Only names with this prefix.")
    .page_response::<ScheduleGroup>("A page.")
    .errors(&[Code::TenantNotFound, Code::InvalidCursor])
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, tenant) = (ListQuery::of(&call)?, call.tenant()?);
    let reached = call.rights.queues_of(&api.replica.memory());
    let page = api.long_read(move |api| {
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let (beginning, start) = (
            query.filter("prefix").unwrap_or_default(),
            query.position.as_deref(),
        );
        let listing = ListReader::of(&api.replica);
        let found = listing.schedule_groups(no, beginning, start, query.size(), |queue| {
            reached.as_ref().is_none_or(|all| all.contains(&queue))
        })?;
        let memory = api.replica.memory();
        let items = found.items.iter().map(|group| {
            let counts = group.counts.iter();
            ScheduleGroup::from(wire::Fields::<ScheduleGroup> {
                schedule_group: group.name.to_string(),
                schedules: counts.clone().map(|(_, count)| count).sum(),
                queues: counts
                    .map(|(queue, _)| queue_name_of(&memory, *queue))
                    .collect(),
            })
        });
        Ok(wire::Page {
            items: items.collect(),
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

/// The parameters `schedule_group`, `schedule_key` and `grouped` of a list of schedules.
pub(super) struct GroupFilter {
    group: Option<Kind>,
    key: Option<String>,
    is_grouped: Option<bool>,
}

impl GroupFilter {
    pub(super) fn of(query: &ListQuery) -> Result<Self, Error> {
        let group = query.filter("schedule_group").map(Kind::new).transpose();
        let is_grouped = query.filter("grouped").map(str::parse::<bool>).transpose();
        Ok(Self {
            group: group.map_err(|why| {
                Error::parameter("query:schedule_group", format!("the name {why}"))
            })?,
            key: query.filter("schedule_key").map(str::to_owned),
            is_grouped: is_grouped
                .map_err(|_| Error::parameter("query:grouped", "must be true or false"))?,
        })
    }

    pub(super) fn scope(&self) -> ScheduleScope<'_> {
        match (&self.group, &self.key) {
            (group, Some(key)) => ScheduleScope::Key(group.as_ref(), key),
            (Some(group), None) => ScheduleScope::Group(group),
            (None, None) if self.is_grouped == Some(false) => ScheduleScope::Ungrouped,
            (None, None) => ScheduleScope::All,
        }
    }

    /// Whether the schedule passes the `grouped` filter. The caller applies the other filters through [`Self::scope`].
    pub(super) fn accepts(&self, row: &Schedule) -> bool {
        self.is_grouped
            .is_none_or(|wanted| wanted == row.spec.group.is_some())
    }
}
