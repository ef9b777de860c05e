//! Adapts a node's settings to the size of its disk, and monitors the free space.
//!
//! Invariant: the default disk reserve covers everything that flushes and a compaction may write after the last
//! accepted submission. On a small disk, the buffers, table files and retained Raft log are reduced to achieve this.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::resource_limits::free_bytes;
use punctual_api::disk::DiskSpace;
use punctual_base::ticks::next_tick;
use punctual_base::width;
use punctual_config::ServeConfig;
use punctual_raft::{Consensus as _, TokioNode};
use punctual_rocks::RocksResourceLimits;

/// Minimum size of RocksDB's table files, which is used on the smallest disks.
const FILE_BYTES_MIN: u64 = 2 << 20;
/// Number of files that the Raft log may write at once: two preallocated write-ahead logs, two flushes, and one spare.
const LOG_FILES: u64 = 5;
const LOOK_EVERY: Duration = Duration::from_millis(200);
const LOOK_EVERY_IF_AMPLE: Duration = Duration::from_millis(500);
/// How often the warning about low disk space is repeated.
const WARN_EVERY: Duration = Duration::from_secs(300);
/// How often a node that is low on disk space takes a new snapshot to release old files, even if the free space has not
/// decreased.
const RELEASE_EVERY: Duration = Duration::from_secs(15);

/// Size of the disk of `path`. Some network file systems report none.
pub fn size_of_disk(path: &Path) -> Option<u64> {
    let disk = nix::sys::statvfs::statvfs(path).ok()?;
    Some(crate::platform::bytes_of(disk.blocks(), &disk)).filter(|size| *size > 0)
}

/// Returns the size of RocksDB table files, for both state and log, that suits the data directory's disk.
pub(super) fn file_bytes(config: &ServeConfig) -> usize {
    let disk = size_of_disk(&config.data_dir).unwrap_or(u64::MAX);
    config
        .file_bytes
        .unwrap_or(width::to_usize(file_bytes_on(disk)))
}

fn file_bytes_on(disk: u64) -> u64 {
    (disk / 128).clamp(
        FILE_BYTES_MIN,
        width::to_u64(RocksResourceLimits::FILE_BYTES),
    )
}

/// Adapts the configuration to the disk that contains `path`. Sets `disk_reserve` if it is unset, and lowers any
/// default buffer and log sizes that are too large.
pub(super) fn fit(config: &mut ServeConfig, path: &Path) {
    if let Some(disk) = size_of_disk(path).filter(|_| config.file_bytes.is_none()) {
        fit_to(config, disk);
    }
}

fn fit_to(config: &mut ServeConfig, disk: u64) {
    let (usual, file) = (ServeConfig::default(), file_bytes_on(disk));
    let (store, snapshot) = (&mut config.store, &mut config.snapshot);
    for (value, default, most) in [
        (
            &mut store.write_buffer_bytes,
            usual.store.write_buffer_bytes,
            2 * file,
        ),
        (&mut snapshot.log_bytes, usual.snapshot.log_bytes, disk / 32),
        (
            &mut snapshot.log_tail_bytes,
            usual.snapshot.log_tail_bytes,
            disk / 16,
        ),
    ] {
        if *value == default {
            *value = default.min(most.max(FILE_BYTES_MIN));
        }
    }
    // On a small disk, reserve half of the space. Flushes and compactions there need less, but finishing a job also
    // takes space: its payload is copied into history before a compaction frees the first copy.
    let buffer = store.write_buffer_bytes;
    let full_size = burst(
        width::to_u64(RocksResourceLimits::FILE_BYTES),
        buffer.max(usual.store.write_buffer_bytes),
    );
    config.disk_reserve.get_or_insert(full_size.min(disk / 2));
}

/// Returns how many bytes one compaction, two state flushes and the Raft log may write at the same time.
fn burst(file: u64, write_buffer: u64) -> u64 {
    (width::to_u64(RocksResourceLimits::COMPACTION_FILES) + LOG_FILES) * file + 2 * write_buffer
}

/// Reports free disk space to Raft until this future is dropped. When space is low, logs a warning and takes a
/// snapshot, so that old files can be deleted.
pub(super) async fn watch(
    path: PathBuf,
    reserve: u64,
    file_bytes: usize,
    consensus: Arc<TokioNode>,
) {
    let step = 2 * width::to_u64(file_bytes);
    let (mut logged, mut logged_at) = (DiskSpace::Enough, Instant::now());
    let (mut released_at, mut most_free) = (Instant::now(), 0);
    let mut pause = LOOK_EVERY;
    loop {
        next_tick(pause).await;
        let Some(free) = free_bytes(&path) else {
            continue;
        };
        pause = if free / 3 > reserve {
            LOOK_EVERY_IF_AMPLE
        } else {
            LOOK_EVERY
        };
        consensus.set_free_space(free, reserve);
        let space = DiskSpace::of(free, reserve);
        // Log at once when free space falls below another threshold. Delay all other messages, so that a disk near a
        // threshold does not flood the log.
        let is_due = logged != DiskSpace::Enough && logged_at.elapsed() >= WARN_EVERY;
        if space > logged || is_due {
            match space.warning(free, reserve) {
                Some(warning) => {
                    tracing::warn!(data_dir = %path.display(), "this node's disk {warning}");
                }
                None => tracing::info!("this node's disk has enough free space again"),
            }
            (logged, logged_at) = (space, Instant::now());
        }
        // A new snapshot frees space: the old one pins table files that compactions have replaced, and limits log
        // purging.
        most_free = free.max(most_free);
        let has_shrunk = most_free - free >= step;
        if space != DiskSpace::Enough && (has_shrunk || released_at.elapsed() >= RELEASE_EVERY) {
            consensus.trigger_snapshot().await;
            (released_at, most_free) = (Instant::now(), free);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_holds_what_flushes_and_a_compaction_write() {
        for disk in [
            300_000_000,
            1 << 30,
            4 << 30,
            6 << 30,
            8 << 30,
            100 << 30,
            1 << 44,
        ] {
            let mut config = ServeConfig::default();
            fit_to(&mut config, disk);
            let needed = burst(file_bytes_on(disk), config.store.write_buffer_bytes);
            let reserve = config.disk_reserve.expect("filled in");
            assert!((needed..=disk / 2).contains(&reserve), "{disk}: {reserve}");
            let log = config.snapshot.log_bytes + config.snapshot.log_tail_bytes;
            assert!(log <= disk / 10, "{disk}: {log}");
        }
    }

    #[test]
    fn a_large_disk_keeps_the_defaults() {
        let (mut config, usual) = (ServeConfig::default(), ServeConfig::default());
        fit_to(&mut config, 16 << 30);
        assert_eq!(
            (file_bytes_on(16 << 30), config.disk_reserve),
            (64 << 20, Some(2 << 30))
        );
        assert_eq!(
            (config.snapshot, config.store),
            (usual.snapshot, usual.store)
        );
    }

    #[test]
    fn configured_sizes_are_kept() {
        let text = "disk_reserve = 0\n[snapshot]\nlog_tail_bytes = \"100MiB\"\n";
        let mut config = ServeConfig::parse(text).expect("a good file");
        fit_to(&mut config, 300_000_000);
        assert_eq!(config.disk_reserve, Some(0));
        assert_eq!(config.snapshot.log_tail_bytes, 100 << 20);
    }
}
