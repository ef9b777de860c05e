//! Writes schedules for programs whose schedule type lacks the newer fields.
//!
//! A write that includes a revision is an edit of a schedule that the caller has read. So the fields that the caller's
//! type lacks are copied from the stored schedule. If the schedule changes in between, the server rejects the write
//! with a revision mismatch.

use std::any::type_name;
use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::unexpected_json::field_names;
use crate::{Answer, Client, Error, PutCondition};
use punctual_wire::{Json, Schedule, ScheduleAdded, ScheduleBatchResult};

/// How many schedules of a batch are read at the same time.
const CONCURRENT_READS: usize = 16;

/// A JSON object whose values are kept as raw JSON text.
type Members = BTreeMap<String, Json>;

impl Client {
    /// [`V1::put_schedule`](crate::V1::put_schedule) with a response that lacks the newer fields.
    ///
    /// If `body` is a [`Schedule`] or a [`FullSchedule`](punctual_wire::FullSchedule), and it or `condition` has a revision, the
    /// schedule keeps the fields that this type lacks. That takes one more request. Otherwise `body` replaces all fields.
    pub async fn put_schedule<B: Serialize + ?Sized + Sync>(
        &self,
        schedule: &str,
        body: &B,
        condition: &PutCondition,
        dry_run: bool,
    ) -> Result<Answer<Schedule>, Error> {
        let answer = match fields_of::<B>() {
            None => {
                self.v1()
                    .put_schedule(schedule, body, condition, dry_run)
                    .await?
            }
            Some(known) => {
                let mut body = members(body)?;
                if matches!(condition, PutCondition::Revision(_)) || has_revision(&body) {
                    body.extend(self.other_fields(schedule, &body, &known).await?);
                }
                self.v1()
                    .put_schedule(schedule, &body, condition, dry_run)
                    .await?
            }
        };
        Ok(answer.map(Into::into))
    }

    /// [`V1::put_schedules`](crate::V1::put_schedules), except that an item with a revision keeps the fields that its type
    /// lacks, as in [`Client::put_schedule`].
    pub async fn put_schedules<B: Serialize + Sync>(
        &self,
        items: &[B],
        dry_run: bool,
    ) -> Result<Answer<ScheduleBatchResult>, Error> {
        let Some(known) = fields_of::<B>() else {
            return self.v1().put_schedules(items, dry_run).await;
        };
        let items: Vec<Members> = items.iter().map(members).collect::<Result<_, _>>()?;
        let completed = stream::iter(items).map(|item| self.completed(item, &known));
        let items: Vec<Members> = completed.buffered(CONCURRENT_READS).try_collect().await?;
        self.v1().put_schedules(&items, dry_run).await
    }

    async fn completed(&self, mut item: Members, known: &[&str]) -> Result<Members, Error> {
        let name = item
            .get("schedule_id")
            .and_then(|name| name.parse::<String>().ok());
        if let Some(name) = name.filter(|_| has_revision(&item)) {
            item.extend(self.other_fields(&name, &item, known).await?);
        }
        Ok(item)
    }

    /// The stored schedule's fields that are not in `known`. They include those of a server that is newer than this client.
    async fn other_fields(
        &self,
        schedule: &str,
        body: &Members,
        known: &[&str],
    ) -> Result<Members, Error> {
        let mut stored: Members = match self.read(self.schedule_path(schedule, "")).await {
            Ok(answer) => answer.value,
            // The schedule is missing or its name is invalid. Leave any error to the write that follows.
            Err(error) if matches!(error.status(), Some(400 | 404 | 422)) => Members::new(),
            Err(error) => return Err(error),
        };
        if stored.get("payload") != body.get("payload") {
            stored.remove("payload_types");
        }
        stored.retain(|name, _| !known.contains(&name.as_str()));
        Ok(stored)
    }
}

/// The field names of `B`, if it is a schedule type from an earlier release, or a pointer to one. `None` for JSON and
/// all other types.
///
/// It compares type names because `TypeId` needs a `'static` bound, which the published method signatures lack.
fn fields_of<B: ?Sized>() -> Option<Vec<&'static str>> {
    let contains = |name| {
        type_name::<B>()
            .split(['&', '<', '>', ',', ' '])
            .any(|part| part == name)
    };
    if !contains(type_name::<Schedule>()) {
        return None;
    }
    let mut fields = field_names::<Schedule>()?.to_vec();
    if contains(type_name::<ScheduleAdded>()) {
        fields.extend(ScheduleAdded::FIELDS);
    }
    Some(fields)
}

fn members<B: Serialize + ?Sized>(body: &B) -> Result<Members, Error> {
    let members = serde_json::to_string(body).and_then(|text| serde_json::from_str(&text));
    members.map_err(|e| {
        Error::Settings(format!(
            "the request body cannot be serialised as a JSON object: {e}"
        ))
    })
}

fn has_revision(body: &Members) -> bool {
    body.get("revision")
        .is_some_and(|revision| !revision.is_null())
}
