//! Pages through executions as one list: first the unfinished ones, then the finished ones, each with the newest id
//! first. A sequence is listed in its own order instead.

use crate::{UNLISTED_LABEL, range_filter};
use punctual_api::cursor::ListQuery;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::execution::ExecutionState;
use punctual_model::label_index::LabelState;
use punctual_model::operation::Selection;
use punctual_state::reader::StoredExecution;
use punctual_state::reader::lists::{
    ExecutionSearch, JobSelector, ListPage, ListReader, PageLimits,
};
use punctual_state::replica::Replica;
use punctual_validate::convert::filters::{group_of, label_of};
use punctual_validate::convert::operation::operation_of;
use punctual_validate::problem::Error;
use punctual_wire::limits;

/// The first byte of a pagination position that points into the unfinished executions.
const OPEN: u8 = b'o';
/// The first byte of a pagination position that points into the finished executions.
const FINAL: u8 = b'f';

/// Reads the unfinished and then the finished executions as one filtered list.
pub(super) struct ExecutionPager<'a> {
    pub(super) listing: &'a ListReader,
    pub(super) tenant: TenantNo,
    pub(super) schedule: Option<&'a ScheduleId>,
    pub(super) selector: &'a JobSelector,
    pub(super) search: &'a ExecutionSearch,
    pub(super) query: &'a ListQuery,
}

impl ExecutionPager<'_> {
    pub(super) fn page(
        &self,
        position: Option<&[u8]>,
        size: PageLimits,
    ) -> Result<ListPage<StoredExecution>, Error> {
        if let Some(key) = self.query.filter("sequence") {
            let keep = |found: &StoredExecution| self.lists(found);
            let listing = self.listing;
            return Ok(listing.sequence_members(self.tenant, key, position, size, keep)?);
        }
        let (part, place) = match position.and_then(|p| p.split_first()) {
            None => (OPEN, None),
            Some((part, place)) => (*part, (!place.is_empty()).then_some(place)),
        };
        let mut shown = ListPage::empty();
        if part == OPEN && self.selector.can_match(false) && self.search.can_match_open() {
            shown = self.open(place, size)?;
            if let Some(next) = shown.next {
                shown.next = Some(tagged(OPEN, &next));
                return Ok(shown);
            }
        }
        if !self.selector.can_match(true) {
            return Ok(shown);
        }
        let left = size.remaining_after(&shown);
        if left.is_used_up() {
            shown.next = Some(vec![FINAL]);
            return Ok(shown);
        }
        let place = place.filter(|_| part == FINAL);
        let page = self.ended(place, left)?;
        shown.items.extend(page.items);
        shown.next = page.next.map(|next| tagged(FINAL, &next));
        Ok(shown)
    }

    fn lists(&self, found: &StoredExecution) -> bool {
        if found.execution().is_notification()
            && self
                .query
                .filter("hide_notifications")
                .is_some_and(|it| it != "false")
        {
            return false;
        }
        let filters = ["queue", "kind", "label", "schedule", "prefix", "sequence"];
        let is_hidden = found
            .execution()
            .template
            .labels
            .contains_key(UNLISTED_LABEL)
            && found.state() != ExecutionState::DeadLettered
            && filters.iter().all(|name| self.query.filter(name).is_none());
        !is_hidden && self.selector.matches(found) && self.search.matches(found)
    }

    fn open(
        &self,
        before: Option<&[u8]>,
        size: PageLimits,
    ) -> Result<ListPage<StoredExecution>, Error> {
        let keep = |found: &StoredExecution| self.lists(found);
        Ok(match self.schedule {
            Some(schedule) => {
                self.listing
                    .open_executions_of(self.tenant, schedule, before, size, keep)?
            }
            None => self
                .listing
                .search_open(self.tenant, self.search, before, size, keep)?,
        })
    }

    fn ended(
        &self,
        before: Option<&[u8]>,
        size: PageLimits,
    ) -> Result<ListPage<StoredExecution>, Error> {
        let keep = |found: &StoredExecution| self.lists(found);
        Ok(match self.schedule {
            Some(schedule) => {
                self.listing
                    .final_executions_of(self.tenant, schedule, before, size, keep)?
            }
            None => self
                .listing
                .search_final(self.tenant, self.search, before, size, keep)?,
        })
    }
}

/// Returns a snapshot of the store. Also returns `label` if that snapshot has a complete index for it.
pub(super) fn listing_for(
    replica: &Replica,
    tenant: TenantNo,
    label: Option<(String, Option<String>)>,
) -> (ListReader, Option<(String, String)>) {
    let is_ready = |(name, _): &(String, String)| {
        let memory = replica.memory();
        let state = memory
            .tenants
            .get(&tenant)
            .and_then(|row| row.label_index.as_ref()?.labels.get(name));
        state == Some(&LabelState::Ready)
    };
    // Check that the label's index is complete both before and after taking the snapshot, because the index may change
    // in between.
    let label = label
        .and_then(|(name, value)| Some((name, value?)))
        .filter(is_ready);
    (ListReader::of(replica), label.filter(is_ready))
}

fn tagged(part: u8, place: &[u8]) -> Vec<u8> {
    let mut position = vec![part];
    position.extend_from_slice(place);
    position
}

/// Parses the filters of a request to list executions.
pub(super) fn filters(
    query: &ListQuery,
    states: Option<Vec<ExecutionState>>,
) -> Result<(Selection, ExecutionSearch), Error> {
    parsed(query, "sequence", check_sequence_key)?;
    let (due_from, due_to) = range_filter(query, "due_from", "due_to")?;
    let (finished_from, finished_to) = range_filter(query, "finished_from", "finished_to")?;
    let schedule = match query.filter("schedule") {
        None => None,
        Some(text) => Some(
            punctual_validate::convert::schedule_key::parse(text)
                .map_err(|why| Error::parameter("query:schedule", format!("the name {why}")))?,
        ),
    };
    let selection = Selection {
        states: states.unwrap_or_default(),
        schedule,
        queue: query.filter("queue").map(str::to_owned),
        kind: query.filter("kind").map(str::to_owned),
        label: query.filter("label").map(label_of),
        group: parsed(query, "group", group_of)?,
        due_from,
        due_to,
        operation: parsed(query, "operation", operation_of)?,
        ..Selection::default()
    };
    let search = ExecutionSearch {
        prefix: query.filter("prefix").unwrap_or_default().to_owned(),
        contains: query.filter("contains").map(str::to_lowercase),
        finished_from,
        finished_to,
        group: selection.group,
        indexed_label: None,
    };
    Ok((selection, search))
}

fn check_sequence_key(key: &str) -> Result<(), String> {
    let max = limits::KEY_BYTES.longest();
    match (1..=max).contains(&key.len()) {
        true => Ok(()),
        false => Err(format!("must be a sequence key of 1 to {max} bytes")),
    }
}

/// Parses the filter `name` with `read`, if it is given.
fn parsed<T>(
    query: &ListQuery,
    name: &str,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, Error> {
    let read = |text| read(text).map_err(|why| Error::parameter(format!("query:{name}"), why));
    query.filter(name).map(read).transpose()
}
