//! Deletes the schedules that a batch request names.

use std::sync::Arc;

use futures::stream::{self, StreamExt as _};

use super::{BatchContext, ItemOutcome, ItemResult, REPLACED_AT_ONCE, set};
use crate::Api;
use crate::actions::WriteContext;
use crate::actions::schedule_control::delete_schedule;
use crate::actions::schedules::read_existing;
use punctual_base::ids::ScheduleId;
use punctual_model::command::outcome::Refusal;
use punctual_validate::convert::schedule_key;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::batches::BatchErrors;
use punctual_validate::problem::{Code, Error};

/// Deletes the schedules in `names`, and writes their results into `results` from index `first` on.
pub(super) async fn delete_all(
    api: &Arc<Api>,
    batch: &BatchContext<'_>,
    (first, names): (usize, Vec<String>),
    results: &mut [Option<ItemResult>],
) -> Result<(), Error> {
    // The outcome `absent` comes from this node's local state alone, so first make sure that the state is up to date.
    api.consensus.read_barrier().await?;
    let mut errors = BatchErrors::default();
    let mut done = stream::iter(names.into_iter().enumerate().map(|(i, name)| async move {
        let result = match id_of(i, &name) {
            Ok(id) => {
                delete(
                    api,
                    batch,
                    &batch.purpose.item(first + i),
                    id,
                    batch.cancel_open,
                )
                .await
            }
            Err(error) => Err(error),
        };
        (first + i, result)
    }))
    .buffered(REPLACED_AT_ONCE);
    while let Some((position, result)) = done.next().await {
        set(results, position, result.map_err(|error| errors.fit(error)));
    }
    Ok(())
}

fn id_of(index: usize, name: &str) -> Result<ScheduleId, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let id = schedule_key::reference(&mut issues, &root.key("delete").index(index), name);
    issues.finish()?;
    Ok(id.ok_or(Refusal::ScheduleNotFound)?)
}

pub(super) async fn delete(
    api: &Arc<Api>,
    batch: &BatchContext<'_>,
    purpose: &WriteContext,
    id: ScheduleId,
    cancel_open: Option<punctual_wire::CancelMode>,
) -> ItemResult {
    let call = batch.call;
    // Treat a schedule as missing if the token cannot access its queue, as a single `DELETE` request does.
    let is_reached = read_existing(api, call, &batch.tenant, &id)?
        .1
        .is_some_and(|(row, _)| call.rights.allows_work_in(&api.state(call), row.queue));
    if !is_reached
        && api
            .stored_outcome(purpose.key, batch.tenant.as_str())?
            .is_none()
    {
        return Ok(ItemOutcome::Absent);
    }
    match delete_schedule(api, call, (batch.tenant.clone(), id), cancel_open, purpose).await {
        Ok(_) => Ok(ItemOutcome::Deleted),
        Err(error) if error.code == Code::ScheduleNotFound => Ok(ItemOutcome::Absent),
        Err(error) => Err(error),
    }
}
