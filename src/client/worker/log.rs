//! Collects the log output that handlers write, and sends it to the server in the background.
//!
//! Invariants:
//! 1. Writing never waits for the server, and never fails.
//! 2. Only one append request is in flight at a time.
//! 3. Output that is still unsent when a handler ends is sent with the job's outcome report.

mod buffer;
mod final_output;

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Work;
use super::active_leases::{ActiveLease, LeaseTable};
use super::lease_api::LeaseCalls;
use punctual_wire::{AppendLogs, LeaseRef, ReportStatus};

pub(super) use buffer::LogBuffer;
pub(super) use final_output::{post_with_logs, size_of};

/// How long output is buffered, so that it can be sent with more output, or with the outcome of a short job.
const BATCH_DELAY: Duration = Duration::from_millis(400);
/// Minimum delay between two append requests.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum bytes of output in one request. In Base64, this stays below nginx's default body limit of 1 MiB.
const REQUEST_BYTES: usize = 512 * 1024;
/// Minimum share of one log request that a job's output may fill, in bytes. If not all jobs fit, they take turns.
const SHARE_MIN: usize = 16 * 1024;
const LEASES_MAX: usize = 400;

tokio::task_local! {
    /// The job that the current Tokio task is running.
    pub(super) static CURRENT: Work;
}

impl Work {
    /// Adds a line to the job's log, which `punctual execution logs` and the console show. It never blocks or fails. A server
    /// that does not store logs gets nothing.
    pub fn log(&self, line: impl std::fmt::Display) {
        let mut line = line.to_string();
        if !line.ends_with('\n') {
            line.push('\n');
        }
        self.log_bytes(line.as_bytes());
    }

    /// Like [`Work::log`], for any bytes. It adds no newline.
    pub fn log_bytes(&self, bytes: &[u8]) {
        self.held.log().write(bytes);
    }

    /// Runs `task` so that [`log_writer`] writes to this job's log. Handlers need it only for tasks that they spawn.
    pub fn in_scope<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), task)
    }
}

/// Writes to standard error, and also to the log of the job that the calling task runs. See [`log_writer`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LogWriter;

/// Connects `tracing` or `log` to the logs of jobs:
///
/// ```text
/// tracing_subscriber::fmt().with_writer(punctual_client::worker::log_writer).init();
/// env_logger::builder().target(Target::Pipe(Box::new(log_writer()))).init();
/// ```
#[must_use]
pub const fn log_writer() -> LogWriter {
    LogWriter
}

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _outside_a_job = CURRENT.try_with(|work| work.log_bytes(bytes));
        io::stderr().write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Sends the output of running jobs, for ever.
pub(super) async fn send_all(
    table: Arc<LeaseTable>,
    calls: Arc<dyn LeaseCalls>,
    worker_id: String,
) {
    loop {
        let waiting = |held: Arc<ActiveLease>| {
            let (since, len) = held.log().pending()?;
            Some((len > SHARE_MIN, since, len, held))
        };
        let mut all: Vec<_> = table.all().into_iter().filter_map(waiting).collect();
        if all.is_empty() {
            table.logged.notified().await;
            sleep(PAUSE).await;
            continue;
        }
        let now = Instant::now();
        all.retain(|(_, since, len, _)| *since + BATCH_DELAY <= now || *len >= REQUEST_BYTES / 2);
        // Jobs that print little go first, so that a flood does not delay them.
        all.sort_by_key(|(is_large, since, ..)| (*is_large, *since));
        let mut body = AppendLogs::default();
        body.worker_id.clone_from(&worker_id);
        let (mut space_left, count) = (REQUEST_BYTES, all.len().min(LEASES_MAX));
        for (left, (_, _, len, held)) in (1..=count).rev().zip(all) {
            let share = (space_left / left).max(SHARE_MIN).min(space_left).min(len);
            if share > 0 {
                body.logs.extend(held.log().peek(held.reference(), share));
            }
            space_left -= share;
        }
        let pause = match body.logs.is_empty() {
            true => PAUSE,
            false => append(&table, calls.as_ref(), body).await,
        };
        sleep(pause).await;
    }
}

/// Sends one request, and returns the pause before the next.
async fn append(table: &LeaseTable, calls: &dyn LeaseCalls, body: AppendLogs) -> Duration {
    let answer = match calls.append_logs(body).await {
        Ok(answer) => answer,
        Err(error) => {
            tracing::debug!(%error, "logs could not be sent; trying again");
            let usual = if error.is_transient() {
                BATCH_DELAY
            } else {
                10 * BATCH_DELAY
            };
            return error.retry_after().unwrap_or(usual);
        }
    };
    for result in answer.results {
        let lease = LeaseRef {
            execution_id: result.execution_id,
            attempt: result.attempt,
            fencing_token: result.fencing_token,
        };
        match (table.get(&lease), result.status) {
            (Some(held), ReportStatus::Ok) => held.log().acknowledge(result.next_offset),
            (Some(held), ReportStatus::LeaseLost) => drop(held.log().close(&lease)),
            (None, _) => {}
        }
    }
    Duration::from_millis(answer.retry_after_ms).max(PAUSE)
}

#[cfg(test)]
mod tests;
