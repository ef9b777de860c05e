//! Lets running jobs outlast an outage of the server, with long leases that are renewed often.
//!
//! After a crash or reboot, such a lease would block its schedule for a long time. The server cannot end it early, because
//! it cannot tell a dead worker from an unreachable one. The worker's machine can: each worker lists its leases in a file
//! that it keeps locked, and other workers end the leases of files that have lost their lock. They first report the
//! outcomes in such a file, so that finished jobs do not run again.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::task::spawn_blocking;

use super::active_leases::{ActiveLease, LeaseTable};
use super::lease_api::LeaseCalls;
use super::platform::create_private;
use crate::{Error, random_id};
use punctual_wire::{LogItem, RenewItem, RenewLeases, ReportItem, ReportLeases};

pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(20 * 3_600);
/// Long leases are renewed at least as often as one of this length.
pub(super) const RENEWED_LIKE: Duration = Duration::from_secs(30);
/// Covers the time since the last renewal, the backoff after the outage, and the grace period for stopping.
const MARGIN: Duration = Duration::from_secs(60);
/// A dead worker's leases get this long, so that its watchdog can kill its commands first.
const LAST_LEASE_MS: u64 = 2_000;
const CHECK_EVERY: Duration = Duration::from_secs(5);
const EXTENSION: &str = "leases";
/// The file is rewritten often, so it keeps only the end of a job's unsent log: this many pieces of up to 64 KiB.
const LOG_ITEMS_MAX: usize = 2;

/// The lease file of a worker that has ended.
struct Abandoned {
    path: PathBuf,
    request: RenewLeases,
    outcomes: Vec<(ReportItem, Vec<LogItem>)>,
}

/// The settings of [`Worker::survive_outage`](super::Worker::survive_outage).
pub(super) struct Outage {
    pub(super) length: Duration,
    pub(super) directory: PathBuf,
}

impl Outage {
    /// The worker uses only nine tenths of a lease.
    pub(super) fn lease(&self) -> Duration {
        (self.length + MARGIN) * 10 / 9
    }

    pub(super) fn new_file(&self) -> PathBuf {
        self.directory.join(random_id()).with_extension(EXTENSION)
    }
}

/// Adds a finished job's outcome to the lease file, if the worker has one.
pub(super) fn record_outcome(held: &ActiveLease, report: &ReportItem, logs: &[LogItem]) {
    if held.is_long()
        && let Some(table) = held.table.upgrade()
    {
        let last_logs = logs.rchunks(LOG_ITEMS_MAX).next().unwrap_or_default();
        held.outcome
            .get_or_init(|| serde_json::to_vec(&(report, last_logs)).unwrap_or_default());
        table.unrecorded.notify_one();
    }
}

/// Keeps the request that would end this worker's leases in the file `path`, followed by the outcomes of finished jobs.
/// Leases that have ended are harmless there.
pub(super) async fn record_leases(table: Arc<LeaseTable>, worker_id: String, path: PathBuf) {
    let mut file = None;
    loop {
        table.unrecorded.notified().await;
        let leases = table.all();
        let items = leases.iter().map(|held| RenewItem {
            execution_id: held.lease().execution_id.clone(),
            attempt: held.lease().attempt,
            fencing_token: held.lease().fencing_token,
            lease_ms: Some(LAST_LEASE_MS),
            ..RenewItem::default()
        });
        let request = RenewLeases {
            worker_id: worker_id.clone(),
            leases: items.collect(),
        };
        let path = path.clone();
        let written = spawn_blocking(move || {
            if let Err(error) = write(&mut file, &path, &request, &leases) {
                tracing::warn!(%error, path = %path.display(), "cannot record the running jobs; after a crash or reboot, they would block their schedules until their leases expire");
            }
            file
        });
        file = written.await.unwrap_or_default();
    }
}

/// Overwrites the file in place, which keeps its lock and usually works on a full disk.
fn write(
    file: &mut Option<File>,
    path: &Path,
    request: &RenewLeases,
    leases: &[Arc<ActiveLease>],
) -> io::Result<()> {
    let file = match file {
        Some(file) => file,
        None => {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let new = create_private(path)?;
            new.lock()?;
            file.insert(new)
        }
    };
    let mut text = serde_json::to_vec(request)?;
    for outcome in leases.iter().filter_map(|held| held.outcome.get()) {
        text.extend_from_slice(outcome);
    }
    file.rewind()?;
    file.write_all(&text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

/// Reads a file whose worker has ended. A new worker's file is empty until it is locked.
fn read_abandoned(path: PathBuf) -> Option<Abandoned> {
    if path.extension()? != EXTENSION || !path.is_file() {
        return None;
    }
    let file = File::open(&path).ok()?;
    file.try_lock_shared().ok()?;
    let text = fs::read(&path).ok()?;
    let mut values = serde_json::Deserializer::from_slice(&text);
    let request = RenewLeases::deserialize(&mut values).ok()?;
    // After a crash or on a full disk, the file may end with a fragment.
    let outcomes = values.into_iter().map_while(Result::ok).collect();
    Some(Abandoned {
        path,
        request,
        outcomes,
    })
}

/// Reports a dead worker's outcomes, and ends its other leases. Repeating that is harmless.
async fn settle(calls: &dyn LeaseCalls, file: Abandoned) -> Result<(), Error> {
    for (report, logs) in file.outcomes {
        let body = ReportLeases {
            worker_id: file.request.worker_id.clone(),
            leases: vec![report],
        };
        // An invalid report must not keep the leases from ending.
        if let Err(error) = calls.report_with_logs(body, logs).await
            && !matches!(error.status(), Some(400 | 413 | 422))
        {
            return Err(error);
        }
    }
    if !file.request.leases.is_empty() {
        calls.renew(file.request, CHECK_EVERY).await?;
    }
    Ok(())
}

/// Ends the leases of this machine's dead workers, for ever.
pub(super) async fn end_abandoned_leases(
    calls: Arc<dyn LeaseCalls>,
    own_id: String,
    directory: PathBuf,
) {
    loop {
        let directory = directory.clone();
        let found = spawn_blocking(move || {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            Vec::from_iter(entries.filter_map(|entry| read_abandoned(entry.path())))
        });
        for file in found.await.unwrap_or_default() {
            let (path, worker) = (file.path.clone(), file.request.worker_id.clone());
            if settle(calls.as_ref(), file).await.is_err() {
                continue;
            }
            // The renewal made the dead worker look alive. Signing it off would run its jobs again.
            if worker != own_id {
                let _unknown = calls.drain(&worker).await;
            }
            let _already_removed = fs::remove_file(path);
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
