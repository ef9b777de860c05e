//! Lets running jobs outlast an outage of the server, with long leases that are renewed often.
//!
//! After a crash or reboot, such a lease would block its schedule for a long time. The server cannot end it early, because
//! it cannot tell a dead worker from an unreachable one. The worker's machine can: each worker lists its leases in a file
//! that it keeps locked, and other workers end the leases of files that have lost their lock.

use std::fs::{self, File};
use std::io::{self, BufReader, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;

use super::active_leases::LeaseTable;
use super::lease_api::LeaseCalls;
use crate::random_id;
use punctual_wire::{RenewItem, RenewLeases};

pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(20 * 3_600);
/// Long leases are renewed at least as often as one of this length.
pub(super) const RENEWED_LIKE: Duration = Duration::from_secs(30);
/// Covers the time since the last renewal, the backoff after the outage, and the grace period for stopping.
const MARGIN: Duration = Duration::from_secs(60);
/// A dead worker's leases get this long, so that its watchdog can kill its commands first.
const LAST_LEASE_MS: u64 = 2_000;
const CHECK_EVERY: Duration = Duration::from_secs(5);
const EXTENSION: &str = "leases";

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

/// Keeps the request that would end this worker's leases in the file `path`. Leases that have ended are harmless there.
pub(super) async fn record_leases(table: Arc<LeaseTable>, worker_id: String, path: PathBuf) {
    let mut file = None;
    loop {
        table.inserted.notified().await;
        let items = table.all().into_iter().map(|held| RenewItem {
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
            if let Err(error) = write(&mut file, &path, &request) {
                tracing::warn!(%error, path = %path.display(), "cannot record the running jobs; after a crash or reboot, they would block their schedules until their leases expire");
            }
            file
        });
        file = written.await.unwrap_or_default();
    }
}

/// Overwrites the file in place, which keeps its lock and usually works on a full disk.
fn write(file: &mut Option<File>, path: &Path, request: &RenewLeases) -> io::Result<()> {
    let file = match file {
        Some(file) => file,
        None => {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let new = File::create(path)?;
            new.lock()?;
            file.insert(new)
        }
    };
    let text = serde_json::to_vec(request)?;
    file.rewind()?;
    file.write_all(&text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

/// Reads a file whose worker has ended. A new worker's file is empty until it is locked.
fn read_abandoned(path: PathBuf) -> Option<(PathBuf, RenewLeases)> {
    if path.extension()? != EXTENSION || !path.is_file() {
        return None;
    }
    let file = File::open(&path).ok()?;
    file.try_lock_shared().ok()?;
    // After a crash, the rest of a longer request may follow.
    let mut values = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter();
    Some((path, values.next()?.ok()?))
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
        for (path, request) in found.await.unwrap_or_default() {
            let worker = request.worker_id.clone();
            if !request.leases.is_empty() && calls.renew(request, CHECK_EVERY).await.is_err() {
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
