//! Ends the hold during which a restored cluster starts no jobs. It records an admin's choice to run or skip the
//! restored work, and applies that choice in steps of limited size.
//!
//! Invariants:
//! 1. The hold lasts until the last step, so a job that is to be skipped cannot start. The progress is stored, so a new
//!    leader continues where the old one stopped.
//! 2. Work that was submitted after the restore is never skipped.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::admin::{request_admission_review, written};
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::control::{ResourceRegistry, plans};
use crate::desired_state::plan_status;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{batches, cancel, chains};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::system;
use punctual_base::time::Timestamp;
use punctual_model::batch::{BatchAction, BatchTask, JobBatch, SteerBatch};
use punctual_model::chain::Join;
use punctual_model::command::executions::CancelMode;
use punctual_model::command::operations::{Steer, SteerOperation};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::control::{ChangePlan, PlanStatus};
use punctual_model::dependency::DependencyStatus;
use punctual_model::due::DueKind;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::operation::{Operation, OperationState};
use punctual_model::restore::{ContinueRestore, Restore, RestoreChoice, StepRestore};
use punctual_store::{Direction, Family, KeyRange, View, keys};

/// Maximum number of rows in one step.
pub const STEP_ROWS: u32 = 200;
/// When the hold ends, at most this many direct and indirect dependencies of a job are read to decide whether to skip
/// the job. The hold is ended in steps, and each step also stops once it has read this many dependencies in total.
const DEPENDENCIES_MAX: usize = 1_000;
/// The reason that is shown to users for a job or bulk operation that was skipped after a restore.
const SKIPPED: &str = "skipped after a restore";
/// The kinds of rows that are scanned when the hold ends, in scan order. Each kind is given as the first byte of its
/// keys. Executions come first, because a batch or chained run can be skipped only once it has no unfinished job left.
const TAGS: [u8; 3] = [keys::EXECUTION, keys::BATCH, keys::JOIN];

/// Whether a bulk operation predates the restore at log index `restored_index`, and is still running.
#[must_use]
pub fn is_unfinished_operation(operation: &Operation, restored_index: u64) -> bool {
    operation.state == OperationState::Running && Restore::precedes(operation.id.0, restored_index)
}

/// Whether `plan` predates the restore at log index `restored_index`, and is approved or partly applied. A
/// `punctual apply` command that is still waiting for such a plan would go on to apply it.
#[must_use]
pub fn is_unfinished_plan(plan: &ChangePlan, restored_index: u64, now: Timestamp) -> bool {
    let is_open = matches!(
        plan_status::status(plan, now),
        PlanStatus::Approved | PlanStatus::Applying | PlanStatus::AwaitingWindow
    );
    is_open && Restore::precedes(plan.revision, restored_index)
}

impl Apply for ContinueRestore {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let revision = context.state.cluster.revision;
        match context.state.cluster.hold().map(|hold| &hold.choice) {
            Some(None) => {}
            Some(Some(choice)) if *choice != self.choice => return Err(Refusal::Superseded.into()),
            _ => return Ok(written(Written::Unchanged, revision)),
        }
        let restore = context.cluster_mut().restore.as_mut();
        if let Some(hold) = restore.and_then(|it| it.hold.as_mut()) {
            hold.choice = Some(self.choice.clone());
        }
        let target = summary(context.state, &self.choice);
        context.audit(NO_TENANT, "restore.continue", target)?;
        Ok(written(Written::Updated, revision))
    }
}

/// Formats the admin's choice to run or skip restored work for the audit log, as in `skip except_queue=mail`.
fn summary(state: &MemoryState, choice: &RestoreChoice) -> String {
    let mut line = String::from(if choice.is_skip { "skip" } else { "run" });
    for (tenant, id) in &choice.except_schedules {
        let tenant = state.tenants.get(tenant);
        line.extend(tenant.map(|it| format!(" except_schedule={}/{id}", it.id)));
    }
    for queue in &choice.except_queues {
        line.extend(
            state
                .queue_name(*queue)
                .map(|it| format!(" except_queue={it}")),
        );
    }
    if choice.keeps_future_jobs {
        line.push_str(" keep_future_jobs");
    }
    line
}

impl Apply for StepRestore {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let mut restore = context
            .state
            .cluster
            .restore
            .clone()
            .ok_or(Refusal::Superseded)?;
        let mut hold = restore.hold.take().ok_or(Refusal::Superseded)?;
        let choice = hold.choice.as_ref().ok_or(Refusal::Superseded)?;
        context.caller.reason = Some(SKIPPED.to_owned());
        let rows = self.rows.clamp(1, STEP_ROWS) as usize;
        let mut pass = Pass {
            restore: &mut restore,
            choice,
            dependencies_read: 0,
        };
        let next = match hold.cursor.is_empty() {
            true if pass.stop_changes(context, rows)? => Some(Vec::new()),
            true => Some(vec![keys::EXECUTION]),
            false => pass.visit_page(context, &hold.cursor, rows)?,
        };
        match next {
            Some(cursor) => {
                hold.cursor = cursor;
                restore.hold = Some(hold);
            }
            None => request_admission_review(context),
        }
        context.cluster_mut().restore = Some(restore);
        Ok(Outcome::Done)
    }
}

/// Applies the admin's choice (run or skip) to each restored job, batch, operation and plan.
struct Pass<'a> {
    restore: &'a mut Restore,
    choice: &'a RestoreChoice,
    dependencies_read: usize,
}

impl Pass<'_> {
    /// Stops the restored bulk operations and plans that the admin chose to skip, up to `max` of each. Operations are
    /// aborted and plans expire. Returns whether there were any.
    fn stop_changes(&self, context: &mut Context<'_>, max: usize) -> Result<bool, Fault> {
        let (state, index) = (&*context.state, self.restore.log_index);
        let is_skipped = |row: &&Operation| {
            let filter = &row.spec.selection;
            let queue = filter
                .queue
                .as_deref()
                .and_then(|it| state.queue_numbers.get(it));
            let schedule = filter.schedule.as_ref().map(|id| (row.tenant, id));
            is_unfinished_operation(row, index) && self.choice.skips(schedule, queue.copied())
        };
        let operations = state.operations.values().filter(is_skipped);
        let operations = Vec::from_iter(operations.map(|row| row.id).take(max));
        let mut open = ResourceRegistry(&context.txn).plans()?;
        open.retain(|plan| self.choice.is_skip && is_unfinished_plan(plan, index, context.now));
        open.truncate(max);
        let has_any = !operations.is_empty() || !open.is_empty();
        for operation in operations {
            let to = Steer::Abort;
            let _never_refused = SteerOperation { operation, to }.try_apply(context)?;
        }
        for mut plan in open {
            // Expire the plan instead of rejecting it, so that its author can create the same plan
            // again.
            plan.expires_at = context.now;
            plans::store(context, &plan, "plan.skip")?;
        }
        Ok(has_any)
    }

    /// Applies the admin's choice of running or skipping to up to `max` jobs, batches or chained runs, starting at the key
    /// `from`. Returns the key at which to continue, or `None` when all are done.
    fn visit_page(
        &mut self,
        context: &mut Context<'_>,
        from: &[u8],
        max: usize,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let tag = from.first().copied().unwrap_or_default();
        let mut range = KeyRange::prefix(&[tag]);
        range.from = from.to_vec();
        let mut page = Vec::new();
        context
            .txn
            .scan(Family::Live, &range, Direction::Forward, &mut |key, _| {
                page.push(key.to_vec());
                match page.len() > max {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            })?;
        // The scan collected only keys. Read each row when it is visited, because skipping one job changes the rows of
        // the jobs that wait for it.
        for (done, key) in page.into_iter().enumerate() {
            let is_full = context.is_entry_full() || self.dependencies_read >= DEPENDENCIES_MAX;
            if done == max || (done > 0 && is_full) {
                return Ok(Some(key));
            }
            match tag {
                keys::EXECUTION => self.visit_job(context, &key)?,
                keys::BATCH => self.visit_batch(context, &key)?,
                _ => self.visit_join(context, &key)?,
            }
        }
        let mut later = TAGS.into_iter().skip_while(|it| *it != tag);
        Ok(later.nth(1).map(|tag| vec![tag]))
    }

    /// Whether the server-generated execution id `id` was generated before the restore.
    fn is_restored_id(&self, tenant: TenantNo, id: &ExecutionId) -> bool {
        id.as_str() < ExecutionId::mint(self.restore.log_index, 0, tenant).as_str()
    }

    fn is_restored(&self, job: &Execution) -> bool {
        // A job's revision normally shows whether it predates the restore. For a scheduled run, check the id too,
        // because the run gets a new revision if its schedule moves to another queue.
        let is_old_run =
            job.occurrence.is_some() && !job.chosen_id && self.is_restored_id(job.tenant, &job.id);
        is_old_run || Restore::precedes(job.revision, self.restore.log_index)
    }

    fn is_future(&self, job: &Execution) -> bool {
        job.state == ExecutionState::Waiting && job.due_at > self.restore.restored_at
    }

    /// Whether `job` depends, directly or indirectly, on a delayed job that is not being skipped and was not yet due at
    /// the restore. If so, `job` cannot already have run, so there is no reason to skip it.
    fn waits_for_kept_job(
        &mut self,
        context: &Context<'_>,
        job: &Execution,
    ) -> Result<bool, Fault> {
        // If the admin chose `run` without `keep_future_jobs`, only the jobs that the admin listed as exceptions are
        // skipped. Skip those regardless of their dependencies.
        if !self.choice.is_skip && !self.choice.keeps_future_jobs {
            return Ok(false);
        }
        let awaited_by = |job: &Execution| -> Vec<ExecutionId> {
            let awaited = job.awaited.iter();
            let pending = awaited.filter(|it| it.status() == DependencyStatus::Pending);
            pending.flat_map(|it| it.open.iter().cloned()).collect()
        };
        let (mut left, mut seen) = (awaited_by(job), BTreeSet::new());
        while let Some(id) = left.pop().filter(|_| seen.len() < DEPENDENCIES_MAX) {
            let key = keys::execution(job.tenant, &id);
            if !seen.insert(id) {
                continue;
            }
            self.dependencies_read = self.dependencies_read.saturating_add(1);
            let Some(first) = context.get::<Execution>(Family::Live, &key)? else {
                continue;
            };
            if self.is_future(&first) && !self.skips(context, &first)? {
                return Ok(true);
            }
            left.extend(awaited_by(&first));
        }
        Ok(false)
    }

    fn skips(&self, context: &Context<'_>, job: &Execution) -> Result<bool, Fault> {
        // Never skip a job that writes to an external scheduler. It carries out a change that the cluster has already
        // committed, and it is safe to repeat, because it checks the external scheduler's current state.
        if !self.is_restored(job)
            || job.template.kind.as_str() == system::STEP
            || (self.is_future(job) && self.choice.keeps_future_jobs)
        {
            return Ok(false);
        }
        let mut queues = vec![job.queue];
        if let Some(member) = job.membership().filter(|it| it.is_host) {
            let batch = batches::find(&context.txn, job.tenant, &member.batch)?;
            queues.extend(batch.and_then(|it| context.queue(&it.queue)));
        }
        let schedule = job.occurrence.as_ref().map(|it| (job.tenant, &it.schedule));
        Ok(self.choice.skips(schedule, queues))
    }

    fn skip_job(&mut self, context: &mut Context<'_>, job: Execution) -> Result<(), Fault> {
        self.restore.skipped_jobs = self.restore.skipped_jobs.saturating_add(1);
        cancel::stop(context, job, CancelMode::Now).map(drop)
    }

    fn visit_job(&mut self, context: &mut Context<'_>, key: &[u8]) -> Result<(), Fault> {
        let Some(job) = context.get::<Execution>(Family::Live, key)? else {
            return Ok(());
        };
        if job.is_host_run() && batches::find(&context.txn, job.tenant, &job.id)?.is_some() {
            return Ok(());
        }
        if self.skips(context, &job)? && !self.waits_for_kept_job(context, &job)? {
            return self.skip_job(context, job);
        }
        let is_lost = job.ready_deadline() <= Some(self.restore.restored_at);
        match is_lost && self.is_restored(&job) {
            true => Ok(()),
            false => restart_start_timeout(context, job),
        }
    }

    fn visit_batch(&mut self, context: &mut Context<'_>, key: &[u8]) -> Result<(), Fault> {
        let found = context.get::<JobBatch>(Family::Live, key)?;
        let Some(batch) = found.filter(|it| it.ended_at.is_none() && it.counts.open == 0) else {
            return Ok(());
        };
        if batch.hosts.is_some() {
            let run = context
                .get::<Execution>(Family::Live, &keys::execution(batch.tenant, &batch.id))?;
            return match run {
                Some(run) if self.skips(context, &run)? => self.skip_job(context, run),
                _ => Ok(()),
            };
        }
        let is_retried_since = batch.has_task(BatchTask::Retry)
            && batch
                .due_key
                .is_some_and(|key| key.at > self.restore.state_at);
        let is_skipped = self.is_restored_id(batch.tenant, &batch.id)
            && !is_retried_since
            && self.choice.skips(None, context.queue(&batch.queue));
        if let Some(tenant) = context
            .state
            .tenants
            .get(&batch.tenant)
            .filter(|_| is_skipped)
        {
            let cancel = SteerBatch {
                tenant: tenant.id.clone(),
                id: batch.id,
                action: BatchAction::Cancel(CancelMode::Now),
            };
            let _never_refused = cancel.try_apply(context)?;
        }
        Ok(())
    }

    fn visit_join(&self, context: &mut Context<'_>, key: &[u8]) -> Result<(), Fault> {
        match context.get::<Join>(Family::Live, key)? {
            Some(join) => chains::skip_restored(context, join, self.choice),
            None => Ok(()),
        }
    }
}

/// Restarts the job's start timeout (`timeouts.start`), because no worker could take the job while the cluster was
/// held.
fn restart_start_timeout(context: &mut Context<'_>, mut job: Execution) -> Result<(), Fault> {
    let is_counting = job.template.timeouts.start.is_some()
        && (job.started_at.is_none() || job.host().is_some())
        && job.due_at <= context.now
        && context.state.lease(job.tenant, &job.id).is_none();
    if !is_counting || job.cancel.is_some() || job.is_transient() {
        return Ok(());
    }
    job.links.get_or_insert_default().held_until = Some(context.now);
    let kind = match job.state {
        ExecutionState::Ready => Some(DueKind::StartDeadline),
        _ => job.buffered.then_some(DueKind::Execution),
    };
    if let Some(kind) = kind.filter(|_| job.due_key.is_some()) {
        let at = job.ready_deadline();
        context.rearm(job.tenant, kind, job.id.as_str(), &mut job.due_key, at);
    }
    context.put(Family::Live, keys::execution(job.tenant, &job.id), &job)
}

/// Marks the restored job `id` as new work, so that it is not skipped when the hold after a restore ends. Call this
/// when a new submission is merged into that job.
pub(crate) fn note_resubmitted(
    context: &mut Context<'_>,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<(), Fault> {
    if !context.state.cluster.is_held() {
        return Ok(());
    }
    let key = keys::execution(tenant, id);
    let Some(mut job) = context.get::<Execution>(Family::Live, &key)? else {
        return Ok(());
    };
    job.revision = context.revision();
    context.put(Family::Live, key, &job)
}
