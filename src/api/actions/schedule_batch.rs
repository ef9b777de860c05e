//! Creates, replaces or deletes many schedules in one request. Each item behaves like a separate `PUT` or `DELETE`.

mod bulk_creation;
mod deletion;
mod needless_writes;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{self, StreamExt as _};

use self::needless_writes::Instead;
use crate::Api;
use crate::actions::schedules::{self, PutRequest, ScheduleBody, plan_over, put_schedule};
use crate::actions::{WriteContext, WriteResult, unexpected};
use crate::reply::outcome_name;
use crate::request::Call;
use crate::write_epochs::WriteEpoch;
use punctual_base::excerpt::excerpt;
use punctual_base::ids::{Revision, ScheduleId, TenantId};
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::command::{Command, Envelope, Expect};
use punctual_validate::convert::schedule_key;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::batches::BatchErrors;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

/// Maximum number of schedules replaced concurrently. Each may have to wait for its due occurrences to fire.
const REPLACED_AT_ONCE: usize = 32;

/// The data that all items of a batch request share.
pub struct BatchContext<'a> {
    pub call: &'a Call,
    pub tenant: TenantId,
    /// The request's audit reason and idempotency key.
    pub purpose: &'a WriteContext,
    /// If set, the request skips schedules that are over: one-time schedules whose time is before this instant, and
    /// recurring schedules that have ended. A skipped schedule is not stored.
    pub skips_before: Option<Timestamp>,
    /// New schedules start paused.
    pub create_paused: bool,
    /// How to cancel the open executions of the schedules that the request deletes. `None` does not cancel them.
    pub cancel_open: Option<wire::CancelMode>,
}

#[derive(Clone, Copy)]
enum ItemOutcome {
    Stored(Written, Revision),
    Skipped,
    Deleted,
    Absent,
}

type ItemResult = Result<ItemOutcome, Error>;

/// Creates or replaces the schedules in `items`, then deletes those in `deleted`, and returns one result for each, in
/// order. New schedules are submitted together, and existing ones individually. `items` must come from the request's body,
/// with their derived ids.
///
/// # Errors
/// Only if the whole request fails. An item's error is in its result.
pub async fn put_schedules(
    api: &Arc<Api>,
    batch: &BatchContext<'_>,
    mut items: Vec<v1::Schedule>,
    deleted: Vec<String>,
) -> Result<Vec<wire::ScheduleResult>, Error> {
    let mut ids: Vec<Option<String>> = items.iter().map(|i| i.schedule_id.clone()).collect();
    let mut results: Vec<Option<ItemResult>> = ids.iter().map(|_| None).collect();
    if let Some(no) = bulk_creation::suitable_tenant(api, batch, &items)
        && ids.iter().collect::<BTreeSet<_>>().len() == ids.len()
    {
        for (i, revision) in bulk_creation::create(api, batch, no, items).await? {
            set(
                &mut results,
                i,
                Ok(ItemOutcome::Stored(Written::Created, revision)),
            );
        }
        // Items are seldom left over, so parsing them again costs less than keeping a copy.
        items = match results.iter().all(Option::is_some) {
            true => Vec::new(),
            false => batch.call.body::<v1::ScheduleBatch>()?.items,
        };
        items.iter_mut().for_each(schedule_key::derive_id);
    }
    let first_deleted = ids.len();
    ids.extend(deleted.iter().map(|name| {
        Some(schedule_key::parse(name).map_or_else(|_| name.clone(), |id| id.to_string()))
    }));
    results.resize_with(ids.len(), || None);
    let mut finished = put_remaining(api, batch, items, &mut results).await;
    if finished.is_ok() && !deleted.is_empty() {
        finished = Box::pin(deletion::delete_all(
            api,
            batch,
            (first_deleted, deleted),
            &mut results,
        ))
        .await;
    }
    if let Err(error) = finished {
        // An error for the whole request would hide the schedules that were created.
        if !results.iter().flatten().any(Result::is_ok) {
            return Err(error);
        }
        for result in &mut results {
            result.get_or_insert_with(|| Err(error.clone()));
        }
    }
    // A client with an epoch repeats the whole request, and then gets the real outcome of each item.
    let mut errors = results.iter().flatten().filter_map(|it| it.as_ref().err());
    if WriteEpoch::of(batch.call)?.is_some()
        && let Some(error) =
            errors.find(|it| matches!(it.code, Code::StaleEpoch | Code::OutcomeUnknown))
    {
        return Err(error.clone());
    }
    let shown = ids.into_iter().zip(results);
    Ok(shown.map(|(id, result)| shown_result(id, result)).collect())
}

/// Writes each item that has no result yet with its own command.
async fn put_remaining(
    api: &Arc<Api>,
    batch: &BatchContext<'_>,
    items: Vec<v1::Schedule>,
    results: &mut [Option<ItemResult>],
) -> Result<(), Error> {
    if items
        .iter()
        .any(|item| needless_writes::may_be_needless(batch, item))
    {
        // For a schedule that is unchanged or has ended, the response may come from this node's local state alone, with
        // no write to the Raft log. So first make sure that the local state is up to date.
        api.consensus.read_barrier().await?;
    }
    let together: Arc<BTreeSet<String>> =
        Arc::new(items.iter().filter_map(|i| i.schedule_id.clone()).collect());
    let mut fresh: Vec<(usize, PutRequest)> = Vec::with_capacity(items.len());
    let mut envelopes = Vec::with_capacity(items.len());
    let mut single: Vec<(usize, PutRequest)> = Vec::new();
    let mut errors = BatchErrors::default();
    let (mut names, mut replaced_bytes) = (BTreeSet::new(), 0);
    for (i, item) in items.into_iter().enumerate() {
        if matches!(results.get(i), Some(Some(_))) {
            continue;
        }
        let mut put = match put_of_item(batch, i, item, &together) {
            Ok(put) => put,
            Err(error) => {
                set(results, i, Err(errors.fit(error)));
                continue;
            }
        };
        let read = schedules::read_existing(api, batch.call, &put.tenant, &put.id)?;
        // If the request names a schedule several times, do not skip an item once an earlier item is due to write that
        // schedule. `read` does not include the earlier write yet, so it cannot show whether this item changes
        // anything.
        let is_first = !names.contains(&put.id);
        if is_first && let Some(instead) = needless_writes::decide(api, batch, &mut put, &read)? {
            let result = match instead {
                Instead::Nothing(outcome) => Ok(outcome),
                Instead::Delete => {
                    // Delete without the idempotency key, so that a retried request also reports `skipped`: the retry
                    // finds no schedule and skips the item. With the key, the retry would get the deletion's stored
                    // result instead.
                    let purpose = put.purpose.with_key(None);
                    let deleted =
                        Box::pin(deletion::delete(api, batch, &purpose, put.id, None)).await;
                    deleted.map(|_| ItemOutcome::Skipped)
                }
            };
            set(results, i, result.map_err(|error| errors.fit(error)));
            continue;
        }
        names.insert(put.id.clone());
        replaced_bytes += read
            .1
            .as_ref()
            .map_or(0, |(row, _)| row.spec.template.payload.len());
        if !is_first || read.1.is_some() {
            single.push((i, put));
            continue;
        }
        match plan_over(api, batch.call, &put, read) {
            Ok(Some(command)) => {
                let command = Command::Schedule(ScheduleCommand::Put(Box::new(command)));
                envelopes.push(api.envelope(batch.call, &put.purpose, command));
                fresh.push((i, put));
            }
            Ok(None) => single.push((i, put)),
            Err(error) => set(results, i, Err(errors.fit(error))),
        }
    }
    // The request's own memory covers old payloads that are as large as the new ones.
    let excess = replaced_bytes.saturating_sub(batch.call.request.body.len());
    let _rows = api.memory_for_dry_run(batch.call, excess).await?;
    let again = create_together(api, batch.call, fresh, envelopes, results);
    single.extend(again.await?);
    single.sort_by_key(|(i, _)| *i);
    put_singly(api, batch, single, results, errors).await
}

fn put_of_item(
    batch: &BatchContext<'_>,
    index: usize,
    body: v1::Schedule,
    together: &Arc<BTreeSet<String>>,
) -> Result<PutRequest, Error> {
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let items = root.key("items");
    let at = items.index(index);
    let place = at.key("schedule_id");
    let id = match body.schedule_id.as_deref() {
        None if body.schedule_key.is_some() => {
            let (group, key) = (body.schedule_group.as_deref(), body.schedule_key.as_deref());
            schedule_key::check(&mut issues, &at, group, key);
            None
        }
        None => {
            let detail =
                "is required in a batch, unless the item has schedule_group and schedule_key";
            issues.add(&place, "required", detail);
            None
        }
        Some(text) => punctual_validate::convert::schedule_name(&mut issues, &place, text),
    };
    let expect = match body.revision.as_deref().map(str::parse::<Revision>) {
        None => Expect::Any,
        Some(Ok(revision)) => Expect::Revision(revision),
        Some(Err(_)) => {
            let detail = "is not a valid revision; use one that the API returned";
            issues.add(&at.key("revision"), "invalid", detail);
            Expect::Any
        }
    };
    issues.finish()?;
    let id: ScheduleId = id.ok_or(Refusal::ScheduleNotFound)?;
    Ok(PutRequest {
        tenant: batch.tenant.clone(),
        id,
        body: ScheduleBody::Whole(Box::new(body)),
        expect,
        of_body: expect != Expect::Any,
        drops_pending: false,
        create_paused: batch.create_paused,
        purpose: batch.purpose.item(index),
        together: Some(Arc::clone(together)),
    })
}

/// Creates new schedules together. Returns the items whose schedule another request created in the meantime.
async fn create_together(
    api: &Arc<Api>,
    call: &Call,
    puts: Vec<(usize, PutRequest)>,
    envelopes: Vec<Envelope>,
    results: &mut [Option<ItemResult>],
) -> Result<Vec<(usize, PutRequest)>, Error> {
    if puts.is_empty() {
        return Ok(Vec::new());
    }
    let answers = api.submit_all(call, envelopes).await?;
    let mut again = Vec::new();
    for ((i, put), answer) in puts.into_iter().zip(answers) {
        match answer {
            Err(Refusal::Superseded) => again.push((i, put)),
            Err(refusal) => set(results, i, Err(refusal.into())),
            Ok(done) => set(results, i, written(&done)),
        }
    }
    Ok(again)
}

async fn put_singly(
    api: &Arc<Api>,
    batch: &BatchContext<'_>,
    single: Vec<(usize, PutRequest)>,
    results: &mut [Option<ItemResult>],
    mut errors: BatchErrors,
) -> Result<(), Error> {
    let mut done = stream::iter(single.into_iter().map(|(i, put)| async move {
        let done = put_schedule(api, batch.call, put).await;
        (i, done.and_then(|done| written(&done)))
    }))
    .buffered(REPLACED_AT_ONCE);
    while let Some((i, result)) = done.next().await {
        set(results, i, result.map_err(|error| errors.fit(error)));
    }
    Ok(())
}

fn set(results: &mut [Option<ItemResult>], index: usize, result: ItemResult) {
    if let Some(slot) = results.get_mut(index) {
        *slot = Some(result);
    }
}

fn written(done: &WriteResult) -> ItemResult {
    match done.outcome {
        Outcome::Schedule {
            written, revision, ..
        } => Ok(ItemOutcome::Stored(written, revision)),
        ref other => Err(unexpected(other)),
    }
}

fn shown_result(id: Option<String>, result: Option<ItemResult>) -> wire::ScheduleResult {
    let result = result.unwrap_or_else(|| Err(Refusal::Superseded.into()));
    match result {
        Ok(outcome) => {
            let (name, revision) = match outcome {
                ItemOutcome::Stored(written, revision) => (outcome_name(written), Some(revision)),
                ItemOutcome::Skipped => ("skipped", None),
                ItemOutcome::Deleted => ("deleted", None),
                ItemOutcome::Absent => ("absent", None),
            };
            let is_new = matches!(outcome, ItemOutcome::Stored(Written::Created, _));
            wire::ScheduleResult {
                schedule_id: id,
                outcome: Some(name.to_owned()),
                revision: revision.filter(|it| !it.is_none()).map(|it| it.to_string()),
                result: wire::ItemStatus {
                    status: if is_new { 201 } else { 200 },
                    problem: None,
                },
            }
        }
        Err(error) => wire::ScheduleResult {
            schedule_id: id.map(|id| excerpt(&id).into_owned()),
            outcome: None,
            revision: None,
            result: wire::ItemStatus {
                status: error.code.status(),
                problem: Some(error.to_wire("")),
            },
        },
    }
}
