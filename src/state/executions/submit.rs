//! Applies direct job submissions. It checks client-chosen ids, unique keys and quotas, then creates the execution.

use super::{NewExecution, check_quota, create_timed};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::sequences::{self, NewMember};
use crate::{batches, cancel, dependencies, history};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::command::executions::{OnConflict, SubmitExecution};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::dependency::{After, Otherwise, RunIf};
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::history::{ChosenId, UniqueHolder};
use punctual_model::retention::RetentionClass;
use punctual_store::{Family, keys};

/// Creates an execution, or returns the existing one with the same client-chosen id (open or still in the history) or
/// unique key. An existing execution is returned even if a quota is full.
impl Apply for SubmitExecution {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        let Some(tenant) = self.tenant(rows.state) else {
            return;
        };
        if let Some(id) = &self.id {
            rows.add(Family::Keys, keys::pointer(id, tenant));
        }
        for id in self.after.iter().flat_map(|after| &after.executions) {
            rows.execution(tenant, id);
        }
        if let Some(add) = &self.batch {
            rows.add(Family::Live, keys::batch(tenant, &add.batch));
        }
        if let Some(unique) = &self.unique {
            rows.add(Family::Keys, keys::unique(tenant, &unique.key));
        }
        if let Some(sequence) = &self.sequence {
            rows.add(Family::Live, keys::sequence(tenant, &sequence.key));
            if let Some(previous) = sequence.previous {
                rows.idempotency(tenant, previous);
            }
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        if let Some(id) = &self.id
            && let Some(known) = by_chosen_id(context, tenant, id, self.fingerprint)?
        {
            known?;
            batches::check_existing_member(context, tenant, self.batch.as_ref(), id)??;
            return Ok(submitted(Written::Existing, tenant, id.clone()));
        }
        if sequences::follows_gap(context, tenant, self.sequence.as_ref())? {
            return Err(Refusal::SequenceGap.into());
        }
        let (replaced, behind) = match by_unique_key(context, tenant, self)? {
            UniqueKeyDecision::Free => (None, None),
            UniqueKeyDecision::Started(after) => (None, Some(after)),
            UniqueKeyDecision::Rejected(refusal) => return Err(refusal.into()),
            UniqueKeyDecision::Existing(id) => {
                batches::check_existing_member(context, tenant, self.batch.as_ref(), &id)??;
                crate::restore_hold::note_resubmitted(context, tenant, &id)?;
                return Ok(submitted(Written::Existing, tenant, id));
            }
            UniqueKeyDecision::Replaceable(former, after) => (Some(*former), after),
        };
        let links = match &self.batch {
            Some(add) => Some(batches::admit(context, tenant, add)??),
            None => None,
        };
        context.check_queue_use(&self.queue, tenant)?;
        let queue = context.queue(&self.queue);
        check_quota(context, tenant, queue, replaced.as_ref())?;
        let after = self.after.as_ref().or(behind.as_ref());
        let mut awaited = dependencies::look_up(context, tenant, after)??;
        let series_began = series_began(context, self, replaced.as_ref())?;
        let (due_at, due_offset) = within_max_wait(self, series_began.unwrap_or(context.now));
        let written = match replaced {
            Some(holder) => {
                if let Some(awaited) = &mut awaited {
                    awaited.record_end(&holder.id, ExecutionState::Cancelled);
                }
                cancel::cancel_unleased(context, holder)?;
                Written::Replaced
            }
            None => Written::Created,
        };
        let new = NewExecution {
            tenant,
            queue: context.ensure_queue(&self.queue, Some(tenant)),
            id: self.id.clone(),
            occurrence: None,
            cause: match self.replay_of {
                Some(_) => Cause::Replay,
                None if self.after.is_some() => Cause::Dependency,
                None => Cause::Submitted,
            },
            template: self.template.clone(),
            due_at,
            unique_key: self.unique.as_ref().map(|u| u.key.clone()),
            traceparent: self.traceparent.clone(),
            fingerprint: self.fingerprint,
            replay_of: self.replay_of.clone(),
            buffered: false,
            awaited,
            sequence: self.sequence.as_ref().map(NewMember::submitted),
        };
        // The quotas were checked above, so this cannot be rejected.
        let id = create_timed(context, new, links, due_offset)??;
        if let (Some(unique), Some(_)) = (&self.unique, series_began) {
            let key = keys::unique(tenant, &unique.key);
            if let Some(mut holder) = context.get::<UniqueHolder>(Family::Keys, &key)? {
                holder.series_began = series_began;
                context.put(Family::Keys, key, &holder)?;
            }
        }
        Ok(submitted(written, tenant, id))
    }
}

/// Returns the time from which `max_wait` counts for a debounced job. Each submission of such a job replaces the
/// previous one, and `max_wait` counts from the first of them. Returns `None` if `command` has no `max_wait` or
/// replaces no execution.
fn series_began(
    context: &Context<'_>,
    command: &SubmitExecution,
    replaced: Option<&Execution>,
) -> Result<Option<Timestamp>, Fault> {
    let unique = command.unique.as_ref().filter(|it| it.max_wait.is_some());
    let (Some(unique), Some(replaced)) = (unique, replaced) else {
        return Ok(None);
    };
    let key = keys::unique(replaced.tenant, &unique.key);
    let holder: Option<UniqueHolder> = context.get(Family::Keys, &key)?;
    let stored = holder.and_then(|row| row.series_began);
    Ok(Some(stored.unwrap_or(replaced.created_at)))
}

/// Returns the new execution's `due_at` and `due_offset`. `due_at` is capped at `began` plus `max_wait`. `due_offset`
/// is the clock correction for a due time that the user gave, so it is `None` if the cap replaces that time.
fn within_max_wait(command: &SubmitExecution, began: Timestamp) -> (Timestamp, Option<i64>) {
    let max_wait = command.unique.as_ref().and_then(|unique| unique.max_wait);
    match max_wait.map(|wait| began.plus(wait)) {
        Some(latest) if latest < command.due_at => (latest, None),
        _ => (command.due_at, command.due_offset),
    }
}

/// Builds the outcome of a command that creates an execution or returns an existing one.
pub(crate) const fn submitted(
    written: Written,
    tenant: TenantNo,
    execution: ExecutionId,
) -> Outcome {
    Outcome::Submitted {
        written,
        tenant,
        execution,
    }
}

/// Checks a client-chosen id. Returns `None` if it is free, `Some(Ok)` if an identical submission has it, and
/// `Some(Err)` on a conflict.
///
/// An id in the format of the tenant's generated ids always conflicts, because a past or future execution may have it.
/// So does the id of an expired dead letter that still blocks a sequence, because discarding that id unblocks it.
fn by_chosen_id(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ExecutionId,
    fingerprint: u64,
) -> Result<Option<Result<(), Refusal>>, Fault> {
    if id.minted_tenant() == Some(tenant) {
        return Ok(Some(Err(Refusal::IdConflict)));
    }
    let key = keys::pointer(id, tenant);
    let Some(row) = context.get::<ChosenId>(Family::Keys, &key)? else {
        return Ok(None);
    };
    if let Some((class, bucket)) = row.history
        && !history::is_kept(&context.state.cluster, RetentionClass(class), bucket)
    {
        let held = sequences::held_by_id(&context.txn, tenant, id)?;
        return Ok(held.map(|_| Err(Refusal::IdConflict)));
    }
    Ok(Some(if row.fingerprint == fingerprint {
        Ok(())
    } else {
        Err(Refusal::IdConflict)
    }))
}

enum UniqueKeyDecision {
    /// The submission has no unique key, or no execution holds that key.
    Free,
    /// Return this existing execution instead of creating one.
    Existing(ExecutionId),
    /// Replace this execution. If it was waiting for the execution that holds the unique key, the new execution waits
    /// instead.
    Replaceable(Box<Execution>, Option<After>),
    /// The execution that holds the unique key has started, so the new execution waits for it.
    Started(After),
    /// Reject the submission, and keep the execution that holds the unique key.
    Rejected(Refusal),
}

fn by_unique_key(
    context: &Context<'_>,
    tenant: TenantNo,
    command: &SubmitExecution,
) -> Result<UniqueKeyDecision, Fault> {
    let Some(unique) = &command.unique else {
        return Ok(UniqueKeyDecision::Free);
    };
    let row = keys::unique(tenant, &unique.key);
    let Some(UniqueHolder {
        execution: holder,
        next,
        ..
    }) = context.get(Family::Keys, &row)?
    else {
        return Ok(UniqueKeyDecision::Free);
    };
    let is_leased = context.state.lease(tenant, &holder).is_some();
    let row = |id: &ExecutionId| {
        let found = context.get::<Execution>(Family::Live, &keys::execution(tenant, id))?;
        found.ok_or_else(|| Fault::invariant(format!("holder {id} of a unique key is not open")))
    };
    let behind = |holder| After {
        executions: vec![holder],
        run_if: RunIf::Ended,
        otherwise: Otherwise::Cancel,
    };
    let keeps_latest = unique.keep_latest && command.after.is_none();
    Ok(match (unique.on_conflict, next) {
        (OnConflict::BufferOne, Some(next)) if keeps_latest => {
            UniqueKeyDecision::Replaceable(Box::new(row(&next)?), Some(behind(holder)))
        }
        (OnConflict::BufferOne, Some(next)) => UniqueKeyDecision::Existing(next),
        (OnConflict::BufferOne, None) if !is_leased && row(&holder)?.started_at.is_none() => {
            match keeps_latest {
                true => UniqueKeyDecision::Replaceable(Box::new(row(&holder)?), None),
                false => UniqueKeyDecision::Existing(holder),
            }
        }
        (OnConflict::BufferOne, None) if command.after.is_none() => {
            UniqueKeyDecision::Started(behind(holder))
        }
        (OnConflict::ReturnExisting, _) => UniqueKeyDecision::Existing(holder),
        (OnConflict::Replace, None) if !is_leased => {
            UniqueKeyDecision::Replaceable(Box::new(row(&holder)?), None)
        }
        _ => UniqueKeyDecision::Rejected(Refusal::UniqueKeyHeld { holder }),
    })
}

#[cfg(test)]
mod tests;
