//! Recomputes the due times of schedules and executions after a clock correction.
//!
//! Invariants:
//! 1. Each row records the clock offset that it uses, so the scan need not save its position. A new leader starts again
//!    and skips finished rows.
//! 2. Nothing fires early meanwhile. A row that becomes due under an old offset is recomputed instead of fired.
//! 3. One page is in flight at a time, at the priority of API requests.

use std::ops::ControlFlow;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::command_queues::EncodedCommand;
use crate::firing::{self, FiringCheck};
use crate::handle::SharedLeaderState;
use crate::inbox::Message;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::rt::{AbortOnDrop, blocking};
use punctual_base::time::Timestamp;
use punctual_model::command::admin::CorrectClock;
use punctual_model::command::executions::ProcessDue;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::{Command, Envelope};
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::Execution;
use punctual_store::{Direction, Family, KeyRange, keys, value};

/// Number of rows per page.
const PAGE: usize = 128;

/// Starts the background scan if a clock correction has not been fully processed.
pub(crate) fn start(shared: &Arc<SharedLeaderState>) -> Option<AbortOnDrop> {
    let memory = shared.replica.memory();
    let offset = memory
        .cluster
        .retiming
        .then(|| memory.cluster.corrections.offset())?;
    drop(memory);
    let (walking, leadership) = (Arc::clone(shared), shared.inbox.epoch());
    let task = async move {
        if let Err(fault) = retime_all(&walking, leadership, offset).await {
            walking
                .inbox
                .push_result(leadership, Message::Failed(fault));
        }
    };
    Some(shared.runtime.spawn("retiming", Box::pin(task)).into())
}

async fn retime_all(
    shared: &Arc<SharedLeaderState>,
    leadership: u64,
    offset: i64,
) -> Result<(), Fault> {
    tracing::warn!(
        corrected_ms = -offset,
        "the clock was changed; recalculating schedules and due times"
    );
    for tag in [keys::STATUS, keys::EXECUTION] {
        let mut left = Some(KeyRange::prefix(&[tag]));
        while let Some(range) = left.clone() {
            let reading = Arc::clone(shared);
            let Some(read) = blocking(shared.runtime.as_ref(), move || page(&reading, range)).await
            else {
                return Ok(());
            };
            let (encoded_commands, rest) = read?;
            match submit(shared, leadership, encoded_commands).await {
                Some(true) => left = rest,
                Some(false) => {}
                None => return Ok(()),
            }
        }
    }
    submit(
        shared,
        leadership,
        vec![pack(CorrectClock { offset }.into())?],
    )
    .await;
    Ok(())
}

/// Submits commands. Returns `Some(false)` if any was rejected because its schedule or execution had changed, and
/// `None` if leadership ended.
pub(crate) async fn submit(
    shared: &SharedLeaderState,
    leadership: u64,
    encoded_commands: Vec<EncodedCommand>,
) -> Option<bool> {
    if encoded_commands.is_empty() {
        return Some(true);
    }
    let (reply, answers) = oneshot::channel();
    shared.inbox.push_result(
        leadership,
        Message::Submit {
            commands: encoded_commands,
            reply,
        },
    );
    let answers = answers.await.ok()?.ok()?;
    Some(
        !answers
            .iter()
            .any(|answer| matches!(answer.outcome, Outcome::Refused(_))),
    )
}

pub(crate) fn pack(command: Command) -> Result<EncodedCommand, Fault> {
    EncodedCommand::encode(&Envelope::leader(command)).map_err(Fault::invariant)
}

/// Returns the commands that recompute due times for the first page of `range`, and the remaining range. Blocks on the
/// disk.
fn page(
    shared: &SharedLeaderState,
    range: KeyRange,
) -> Result<(Vec<EncodedCommand>, Option<KeyRange>), Fault> {
    let corrections = shared.replica.memory().cluster.corrections.clone();
    let (view, _, _) = shared.replica.view();
    let (mut rows, mut unread) = (Vec::new(), None);
    view.scan(Family::Live, &range, Direction::Forward, &mut |key, row| {
        if rows.len() == PAGE {
            unread = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        rows.push((key.to_vec(), row.to_vec()));
        ControlFlow::Continue(())
    })?;
    let (mut tasks, mut items) = (Vec::new(), Vec::new());
    for (key, row) in rows {
        if let Some(name) = key.strip_prefix(&[keys::STATUS]) {
            tasks.extend(task_of(name));
            continue;
        }
        let mut execution: Execution = value::decode(&row)?;
        if execution.retime(&corrections) {
            items.extend(execution.due_key.map(|key| DueEntry {
                key,
                tenant: execution.tenant,
                kind: DueKind::Execution,
                id: execution.id.to_string(),
            }));
        }
    }
    // Nothing is due at `Timestamp::MIN`, so this only recomputes times and leaves firing to the event loop.
    let plotted = firing::plan_tasks(
        &shared.replica,
        (&shared.rules, None),
        Timestamp::MIN,
        tasks,
        shared.settings.memory,
    )?;
    let mut encoded_commands: Vec<EncodedCommand> =
        plotted.into_iter().filter_map(|one| one.command).collect();
    if !items.is_empty() {
        encoded_commands.push(pack(ProcessDue { items }.into())?);
    }
    Ok((
        encoded_commands,
        unread.map(|from| KeyRange { from, ..range }),
    ))
}

pub(crate) fn task_of(name: &[u8]) -> Option<FiringCheck> {
    let (tenant, id) = name.split_first_chunk()?;
    let id = ScheduleId::new(str::from_utf8(id).ok()?).ok()?;
    Some(FiringCheck {
        owner: (TenantNo(u32::from_be_bytes(*tenant)), id),
        entry: None,
    })
}
