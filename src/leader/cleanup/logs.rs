//! Deletes the job logs of expired and deleted executions. A new leader starts again at the first row.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::CleanupResult;
use punctual_base::fault::Fault;
use punctual_base::time::Millis;
use punctual_model::command::admin::AdminCommand;
use punctual_model::log::DeleteLogs;
use punctual_state::replica::Replica;
use punctual_store::{Direction, Family, KeyRange, keys, value};

/// How often to look for expired logs.
pub const EVERY: Millis = Millis::secs(10);
/// Delay between steps while expired logs remain. Long enough for the previous command to be applied.
const WHILE_BEHIND: Millis = Millis(20);
/// Maximum number of executions whose logs one command deletes.
const LOGS_MAX: usize = 200;

/// For each retention period, the key at which the next scan starts. This avoids scanning millions of deleted rows.
pub type CleanupCursors = BTreeMap<u8, Vec<u8>>;

/// Runs one step of the log cleanup. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn check(replica: &Replica, mut cursors: CleanupCursors) -> Result<CleanupResult, Fault> {
    let watermarks = replica.memory().cluster.history_from;
    let (view, _, _) = replica.view();
    let mut rows = Vec::new();
    for (class, first_kept) in (0..).zip(watermarks).chain([(keys::LOG_DISCARDED, 1)]) {
        let start = keys::log_expiry_bucket(class, 0);
        let end = keys::log_expiry_bucket(class, first_kept);
        let range = KeyRange::new(cursors.remove(&class).unwrap_or(start), end.clone());
        let mut first = None;
        if !range.is_empty() {
            view.scan(Family::Body, &range, Direction::Forward, &mut |key, row| {
                first.get_or_insert_with(|| key.to_vec());
                if rows.len() >= LOGS_MAX {
                    return ControlFlow::Break(());
                }
                rows.push(value::decode(row));
                ControlFlow::Continue(())
            })?;
        }
        // The next scan can skip a finished range of expired logs, because new rows only appear after it. Rows for
        // explicitly deleted logs can appear anywhere, so their range must be scanned again.
        let cursor = first.or((class != keys::LOG_DISCARDED).then_some(end));
        cursors.extend(cursor.map(|key| (class, key)));
    }
    let logs = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
    let has_work = !logs.is_empty();
    Ok(CleanupResult {
        commands: Vec::from_iter(has_work.then_some(AdminCommand::DeleteLogs(DeleteLogs { logs }))),
        logs: Some((if has_work { WHILE_BEHIND } else { EVERY }, cursors)),
        ..CleanupResult::default()
    })
}
