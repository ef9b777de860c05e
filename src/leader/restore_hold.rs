//! Ends the hold that keeps a restored cluster from starting jobs, once an admin has chosen to run or skip the restored
//! work. First, it skips the missed times of the schedules that the admin chose to skip. Then it proposes `StepRestore`
//! commands, which apply the choice to all other work.
//!
//! Invariant: both phases are safe to repeat, so a new leader simply starts again.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use crate::clock_correction::{pack, submit, task_of};
use crate::command_queues::EncodedCommand;
use crate::firing;
use crate::handle::SharedLeaderState;
use crate::inbox::Message;
use punctual_base::fault::Fault;
use punctual_base::rt::{AbortOnDrop, blocking};
use punctual_model::restore::{Restore, StepRestore};
use punctual_state::restore_hold::STEP_ROWS;
use punctual_store::{Direction, Family, KeyRange, keys};

/// How often the task checks the hold.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of schedules per page.
const PAGE: usize = 128;
/// Maximum number of rounds of commands for one page of schedules. A schedule can need several rounds: before its
/// missed times are skipped, it may have to be adjusted to a clock correction, replanned and resumed.
const ROUNDS_MAX: usize = 20;

/// If the cluster is on hold after a restore, starts a background task. The task ends the hold once an admin has chosen
/// to run or skip the restored work.
pub(crate) fn start(shared: &Arc<SharedLeaderState>) -> Option<AbortOnDrop> {
    if !shared.replica.memory().cluster.is_held() {
        return None;
    }
    tracing::warn!(
        "the cluster is held after a restore, and starts no job; see `punctual restore show`"
    );
    let (own, leadership) = (Arc::clone(shared), shared.inbox.epoch());
    let task = async move {
        if let Err(fault) = end_hold(&own, leadership).await {
            own.inbox.push_result(leadership, Message::Failed(fault));
        }
    };
    Some(shared.runtime.spawn("restore-hold", Box::pin(task)).into())
}

async fn end_hold(shared: &Arc<SharedLeaderState>, leadership: u64) -> Result<(), Fault> {
    let read = || shared.replica.memory().cluster.restore.clone();
    while let Some(restore) = read() {
        let Some(hold) = &restore.hold else {
            let skipped_jobs = restore.skipped_jobs;
            tracing::info!(skipped_jobs, "the hold has ended, and jobs start again");
            break;
        };
        let Some(choice) = &hold.choice else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let skips_any = choice.is_skip
            || !choice.except_schedules.is_empty()
            || !choice.except_queues.is_empty();
        let is_skipped = !skips_any
            || !hold.cursor.is_empty()
            || skip_missed_times(shared, leadership, &restore).await?;
        let step = pack(StepRestore { rows: STEP_ROWS }.into())?;
        if !is_skipped || submit(shared, leadership, vec![step]).await != Some(true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Skips the times that schedules missed before the restore. Returns `false` if it did not finish and must be called
/// again.
async fn skip_missed_times(
    shared: &Arc<SharedLeaderState>,
    leadership: u64,
    restore: &Restore,
) -> Result<bool, Fault> {
    let restore = Arc::new(restore.clone());
    let (mut left, mut rounds) = (Some(KeyRange::prefix(&[keys::STATUS])), 0);
    while let Some(range) = left.clone() {
        let (reading, restore) = (Arc::clone(shared), Arc::clone(&restore));
        let read = blocking(shared.runtime.as_ref(), move || {
            page(&reading, &restore, range)
        });
        let Some((commands, rest)) = read.await.transpose()? else {
            return Ok(false);
        };
        rounds += 1;
        if commands.is_empty() || rounds > ROUNDS_MAX {
            (left, rounds) = (rest, 0);
        } else if submit(shared, leadership, commands).await.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Plans the commands that skip missed times for the first page of schedules in `range`. Returns them with the
/// remaining range. Blocks on the disk.
fn page(
    shared: &SharedLeaderState,
    restore: &Restore,
    range: KeyRange,
) -> Result<(Vec<EncodedCommand>, Option<KeyRange>), Fault> {
    let (view, _, _) = shared.replica.view();
    let (mut tasks, mut unread) = (Vec::new(), None);
    view.scan(Family::Live, &range, Direction::Forward, &mut |key, _| {
        if tasks.len() == PAGE {
            unread = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        tasks.extend(key.strip_prefix(&[keys::STATUS]).and_then(task_of));
        ControlFlow::Continue(())
    })?;
    let commands = firing::plan_skips(&shared.replica, &shared.rules, restore, &tasks)?;
    let commands: Result<Vec<_>, _> = commands.into_iter().map(pack).collect();
    Ok((commands?, unread.map(|from| KeyRange { from, ..range })))
}
