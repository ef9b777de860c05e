//! Applies the commands that set a queue's dead letter limit, delete excess dead letters, and group dead letters by
//! error.
//!
//! The leader selects the dead letters, and the state machine checks each one again. So a repeated or outdated command
//! removes nothing by mistake.

use crate::admin::written;
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::history::{HistoryBucket, is_kept};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{dead_letter_groups, executions, sequences};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::admin::{DeadLetterRef, MaintainDeadLetters, PutDeadLetterLimit};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::execution::{ExecutionState, FinalExecution};
use punctual_model::retention::RetentionClass;
use punctual_store::{Family, keys};

/// Sets a queue's dead letter limit. The queue's revision does not change, because the limit is not part of its
/// definition.
impl Apply for PutDeadLetterLimit {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some(queue) = context.queue(&self.queue) else {
            return Err(Refusal::QueueNotFound.into());
        };
        if limit(context, queue) == self.max {
            return Ok(written(Written::Unchanged, context.revision()));
        }
        if let Some(row) = context.queue_mut(queue) {
            row.dead_letters.get_or_insert_default().max = self.max;
        }
        context.audit(
            NO_TENANT,
            "queue.limit_dead_letters",
            self.queue.to_string(),
        )?;
        Ok(written(Written::Updated, context.revision()))
    }
}

impl Apply for MaintainDeadLetters {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        for (queue, count) in &self.expired {
            count_removed(context, *queue, *count, 0);
        }
        for (item, max) in &self.over_limit {
            if let Some(done) = load(context, item)?
                && limit(context, done.execution.queue) == Some(*max)
                && !sequences::is_holder(&done)
            {
                executions::erase_final(context, &done, place(item))?;
                count_removed(context, done.execution.queue, 0, 1);
            }
        }
        for item in &self.ungrouped {
            if let Some(mut done) = load(context, item)?.filter(|done| done.error_group.is_none()) {
                dead_letter_groups::add_to_group(context, &mut done, place(item))?;
                context.put(Family::History, key(item), &done)?;
            }
        }
        if self.all_grouped {
            context.cluster_mut().dead_letters_grouped = true;
        }
        Ok(Outcome::Done)
    }
}

fn limit(context: &Context<'_>, queue: QueueNo) -> Option<u64> {
    context.state.queues.get(&queue)?.dead_letters?.max
}

fn count_removed(context: &mut Context<'_>, queue: QueueNo, expired: u64, dropped: u64) {
    let now = context.now;
    if context.state.queues.contains_key(&queue)
        && let Some(row) = context.queue_mut(queue)
    {
        let state = row.dead_letters.get_or_insert_default();
        state.expired = state.expired.saturating_add(expired);
        state.dropped = state.dropped.saturating_add(dropped);
        state.last_removed_at = Some(now);
    }
}

const fn place(item: &DeadLetterRef) -> HistoryBucket {
    (RetentionClass(item.class), item.bucket)
}

fn key(item: &DeadLetterRef) -> Vec<u8> {
    keys::final_execution(
        RetentionClass(item.class),
        item.bucket,
        item.tenant,
        &item.id,
    )
}

/// The dead letter that `item` names, if it is still kept.
fn load(context: &Context<'_>, item: &DeadLetterRef) -> Result<Option<FinalExecution>, Fault> {
    if !is_kept(
        &context.state.cluster,
        RetentionClass(item.class),
        item.bucket,
    ) {
        return Ok(None);
    }
    let found: Option<FinalExecution> = context.get(Family::History, &key(item))?;
    Ok(found.filter(|done| done.execution.state == ExecutionState::DeadLettered))
}
