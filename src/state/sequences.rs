//! Runs the jobs of a sequence (its members) one at a time, in order. Every member goes through [`join`] when it is
//! created, and through [`leave`] when it ends for any reason.
//!
//! Invariants:
//! 1. Only the first member has a timer, a place in a queue or a lease. The command that ends the first member also
//!    lets the next member run.
//! 2. A dead letter that blocks (*holds*) a sequence stays its first member until it is replayed or discarded. If
//!    retention removes the dead letter, the sequence stays blocked and the id stays taken. A queue's limit on dead
//!    letters never removes such a dead letter.
//! 3. Joining and leaving read and write a fixed number of rows, and never scan.
//! 4. A sequence that has no open member and is not held has no row.

use crate::context::Context;
use crate::history::first_row;
use crate::memory::read;
use crate::{admin, apply, executions};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::outcome::Outcome;
use punctual_model::execution::{Execution, ExecutionState, FinalExecution};
use punctual_model::sequence::{
    Hold, OnFailure, Sequence, SequencePlace, SequenceSpec, WaitingMember,
};
use punctual_store::keys::ProblemRow;
use punctual_store::{Family, KeyRange, View, keys};

/// The sequence that a new execution joins, and where.
#[derive(Debug)]
pub(super) struct NewMember {
    key: String,
    on_failure: OnFailure,
    /// Whether the execution replays the dead letter that blocks the sequence, and so takes that dead letter's place.
    pub(super) ends_hold: bool,
}

impl NewMember {
    pub(super) fn submitted(spec: &SequenceSpec) -> Self {
        Self {
            key: spec.key.clone(),
            on_failure: spec.on_failure,
            ends_hold: false,
        }
    }

    /// Describes how a replay of `ended` joins the same sequence. Returns `None` if `ended` was not
    /// in a sequence.
    pub(super) fn replaying(
        context: &Context<'_>,
        ended: &Execution,
    ) -> Result<Option<Self>, Fault> {
        let Some(place) = &ended.sequence else {
            return Ok(None);
        };
        Ok(Some(Self {
            key: place.key.clone(),
            on_failure: place.on_failure,
            ends_hold: held_by(context, ended)?.is_some(),
        }))
    }
}

/// Whether this job's request had an earlier job for the same sequence, and that job was rejected. This job must then
/// be rejected too. Otherwise, when the client resubmits the rejected job, the two would run in the wrong order.
pub(super) fn follows_gap(
    context: &Context<'_>,
    tenant: TenantNo,
    spec: Option<&SequenceSpec>,
) -> Result<bool, Fault> {
    let Some(previous) = spec.and_then(|spec| spec.previous) else {
        return Ok(false);
    };
    let stored = apply::stored_outcome(context, tenant, previous)?;
    Ok(!matches!(stored, Some(Outcome::Replayed(_))))
}

/// Adds a new execution to its sequence, and returns its place.
pub(super) fn join(
    context: &mut Context<'_>,
    new: &Execution,
    member: NewMember,
) -> Result<Box<SequencePlace>, Fault> {
    let (tenant, key) = (new.tenant, keys::sequence(new.tenant, &member.key));
    let (position, is_waiting) = match context.get::<Sequence>(Family::Live, &key)? {
        None => {
            let row = Sequence {
                key: member.key.clone(),
                first: new.id.clone(),
                position: 0,
                hold: None,
                waiting: 0,
                next: 1,
                last: 0,
                end: 1,
            };
            context.insert(Family::Live, key, &row)?;
            (0, false)
        }
        Some(mut row) if member.ends_hold => {
            end_hold(context, tenant, &mut row);
            row.first.clone_from(&new.id);
            context.put(Family::Live, key, &row)?;
            (row.position, false)
        }
        Some(mut row) => {
            let position = append(context, tenant, &mut row, &new.id)?;
            context.put(Family::Live, key, &row)?;
            (position, true)
        }
    };
    Ok(Box::new(SequencePlace {
        key: member.key,
        on_failure: member.on_failure,
        position,
        is_waiting,
    }))
}

/// Records the end of an execution in its sequence, if it has one.
pub(super) fn leave(context: &mut Context<'_>, done: &FinalExecution) -> Result<(), Fault> {
    let ended = &done.execution;
    let Some(place) = &ended.sequence else {
        return Ok(());
    };
    let (tenant, key) = (ended.tenant, keys::sequence(ended.tenant, &place.key));
    let Some(mut row) = context.get::<Sequence>(Family::Live, &key)? else {
        return Err(Fault::invariant(format!("{} has no sequence", ended.id)));
    };
    if place.position != row.position {
        unlink(context, tenant, &mut row, place.position)?;
    } else if is_holder(done) {
        let hold = Hold {
            since: done.finished_at,
            queue: ended.queue,
            kind: ended.template.kind.clone(),
            error_group: done.error_group,
        };
        let listed = keys::held_sequence(tenant, &ended.id, &place.key);
        context.put(Family::Live, listed, &hold)?;
        row.hold = Some(hold);
    } else {
        return advance(context, tenant, row);
    }
    context.put(Family::Live, key, &row)
}

/// Returns the sequence that `ended` blocks as a dead letter, if any.
pub(super) fn held_by(context: &Context<'_>, ended: &Execution) -> Result<Option<Sequence>, Fault> {
    let Some(place) = &ended.sequence else {
        return Ok(None);
    };
    let key = keys::sequence(ended.tenant, &place.key);
    let row: Option<Sequence> = context.get(Family::Live, &key)?;
    Ok(row.filter(|it| it.hold.is_some() && it.first == ended.id))
}

/// Whether `done` is a dead letter that blocks its sequence. The sequence need not be read: only its first job can
/// fail, and with `OnFailure::Hold` that job blocks the sequence until it is replayed or deleted.
pub(super) fn is_holder(done: &FinalExecution) -> bool {
    let place = done.execution.sequence.as_ref();
    place.is_some_and(|place| place.on_failure == OnFailure::Hold)
        && done.execution.state == ExecutionState::DeadLettered
        && done.replayed_as.is_none()
}

/// Like [`held_by`], but also works after the dead letter has left the history.
pub(super) fn held_by_id(
    view: &dyn View,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Option<Sequence>, Fault> {
    let range = KeyRange::prefix(&keys::held_sequence(tenant, id, ""));
    let listed = first_row(view, Family::Live, &range)?;
    let found = listed
        .as_ref()
        .and_then(|(key, _)| keys::problem_in(key, ProblemRow::HeldSequence))
        .and_then(|(_, name)| keys::split_held_sequence(name));
    match found {
        Some((_, key)) => read(view, Family::Live, &keys::sequence(tenant, key)),
        None => Ok(None),
    }
}

/// Unblocks a sequence by dropping the dead letter at its front, so that the next job can start.
pub(super) fn release(
    context: &mut Context<'_>,
    tenant: TenantNo,
    mut row: Sequence,
) -> Result<(), Fault> {
    end_hold(context, tenant, &mut row);
    admin::delete_expired_pointer(context, tenant, &row.first)?;
    advance(context, tenant, row)
}

fn end_hold(context: &mut Context<'_>, tenant: TenantNo, row: &mut Sequence) {
    row.hold = None;
    let listed = keys::held_sequence(tenant, &row.first, &row.key);
    context.delete(Family::Live, listed);
}

/// Lets the sequence's next waiting job run, or deletes the sequence if no job waits.
fn advance(context: &mut Context<'_>, tenant: TenantNo, mut row: Sequence) -> Result<(), Fault> {
    let key = keys::sequence(tenant, &row.key);
    if row.waiting == 0 {
        context.delete(Family::Live, key);
        return Ok(());
    }
    let position = match planted("sequence_takes_the_newest") {
        true => row.last,
        false => row.next,
    };
    let id = unlink(context, tenant, &mut row, position)?;
    let stored = keys::execution(tenant, &id);
    let Some(mut next) = context.get::<Execution>(Family::Live, &stored)? else {
        return Err(Fault::invariant(format!(
            "{id} waits in a sequence, but is not open"
        )));
    };
    if let Some(place) = &mut next.sequence {
        place.is_waiting = false;
    }
    executions::place_again(context, &mut next)?;
    context.put_hot(stored, next)?;
    (row.first, row.position) = (id, position);
    context.put(Family::Live, key, &row)
}

/// Adds the job `id` at the end of the sequence's waiting list, and returns its position. The caller must store `row`.
fn append(
    context: &mut Context<'_>,
    tenant: TenantNo,
    row: &mut Sequence,
    id: &ExecutionId,
) -> Result<u64, Fault> {
    let position = row.end;
    let member = WaitingMember {
        execution: id.clone(),
        previous: row.last,
        next: position + 1,
    };
    let key = keys::sequence_member(tenant, &row.key, position);
    context.insert(Family::Live, key, &member)?;
    (row.last, row.end) = (position, member.next);
    row.waiting += 1;
    Ok(position)
}

/// Removes the job at `position` from the sequence's waiting list, and returns its id. The caller must store `row`.
fn unlink(
    context: &mut Context<'_>,
    tenant: TenantNo,
    row: &mut Sequence,
    position: u64,
) -> Result<ExecutionId, Fault> {
    let (key, member) = waiting_member(context, tenant, row, position)?;
    context.delete(Family::Live, key);
    row.waiting = row.waiting.saturating_sub(1);
    if position == row.next {
        row.next = member.next;
        return Ok(member.execution);
    }
    let (key, mut before) = waiting_member(context, tenant, row, member.previous)?;
    before.next = member.next;
    context.put(Family::Live, key, &before)?;
    if position == row.last {
        row.last = member.previous;
    } else {
        let (key, mut after) = waiting_member(context, tenant, row, member.next)?;
        after.previous = member.previous;
        context.put(Family::Live, key, &after)?;
    }
    Ok(member.execution)
}

/// Reads a waiting member that must exist, and returns it with its key.
fn waiting_member(
    context: &Context<'_>,
    tenant: TenantNo,
    row: &Sequence,
    position: u64,
) -> Result<(Vec<u8>, WaitingMember), Fault> {
    let key = keys::sequence_member(tenant, &row.key, position);
    match context.get(Family::Live, &key)? {
        Some(member) => Ok((key, member)),
        None => Err(Fault::invariant(format!(
            "the sequence of {} has no member at position {position}",
            row.first
        ))),
    }
}

#[cfg(test)]
mod tests;
