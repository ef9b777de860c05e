//! Suspends a node whose disk is full, and resumes it automatically when there is free space. Its ports are closed
//! meanwhile, so the other nodes take over.
//!
//! Invariant: a failed write is never retried, because its effect is unknown. Instead, the process re-executes itself
//! and recovers as after a crash.

use std::fmt::Display;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::resource_limits::free_bytes;
use super::stop::{exit_at_once, own_command};
use punctual_config::ServeConfig;

/// Environment variable that tells the re-executed process to wait for free space.
const WAIT_ENV_VAR: &str = "_PUNCTUAL_WAITS_FOR_ROOM";
/// After its disk was full, the node waits for this many free bytes before it starts again.
const MIN_FREE_BYTES: u64 = 16 << 20;
/// If this many bytes are free after a failed write, either the disk was just enlarged or something else ran out, such
/// as inodes.
const AMPLE_FREE_BYTES: u64 = 512 << 20;
/// The value of [`WAIT_ENV_VAR`] if the write failed although there was ample free space.
const HAD_FREE_SPACE: &str = "had-room";
/// If a write fails with ample free space again within this time of the restart, the node exits. Further restarts would
/// hide the real cause.
const REPEAT_FAILURE_WINDOW: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(2);

/// The data directory and the node's start time. `None` if the node must not restart itself.
static DIRECTORY: Mutex<Option<(PathBuf, Instant)>> = Mutex::new(None);

/// The exit status of an embedded node whose disk is full. Its parent starts it again.
pub const DISK_FULL_STATUS: i32 = 75;
pub(super) static IS_EMBEDDED: AtomicBool = AtomicBool::new(false);

/// After a restart because of a full disk, blocks until there is free space. Call it before opening the data directory.
#[allow(clippy::disallowed_methods, reason = "no runtime exists yet")]
pub(super) fn wait(config: &ServeConfig) {
    // `--accept-data-loss` applies to one start only, so the node must not restart itself with that flag.
    if config.accept_data_loss {
        return;
    }
    *DIRECTORY.lock() = Some((config.data_dir.clone(), Instant::now()));
    let mut is_full = std::env::var_os(WAIT_ENV_VAR).is_some();
    while is_full {
        std::thread::sleep(PAUSE);
        is_full = free_bytes(&config.data_dir).is_some_and(|free| free < MIN_FREE_BYTES);
    }
}

/// Disables the automatic restart, because the node is shutting down.
pub(super) fn disable_restart() {
    *DIRECTORY.lock() = None;
}

/// Re-executes the process if `error` was caused by a full disk. It checks the error's text, because RocksDB and Raft
/// pass on nothing else.
pub(super) fn restart_if_full(error: &dyn Display) {
    let text = error.to_string().to_lowercase();
    let is_full = text.contains("no space left on device");
    if IS_EMBEDDED.load(Ordering::Relaxed) && (is_full || text.contains("quota exceeded")) {
        tracing::error!(%error, "the embedded node cannot write");
        exit_at_once(DISK_FULL_STATUS);
    }
    let Some((directory, started)) = DIRECTORY.lock().clone() else {
        return;
    };
    let had_space = std::env::var_os(WAIT_ENV_VAR).is_some_and(|why| why == HAD_FREE_SPACE);
    let just_had_room = had_space && started.elapsed() < REPEAT_FAILURE_WINDOW;
    let restart = free_bytes(&directory).and_then(|free| restart_as(free, just_had_room));
    if let Some(why) = restart.filter(|_| is_full) {
        tracing::error!(%error, "the disk is full: this node is suspended, and resumes automatically when there is free space");
        let error = own_command().env(WAIT_ENV_VAR, why).exec();
        tracing::error!(%error, "the node exits, because it failed to restart itself to wait for free disk space");
    }
}

/// Returns the value of [`WAIT_ENV_VAR`] for the restart after a failed write, or `None` if the node must exit.
const fn restart_as(free: u64, just_had_room: bool) -> Option<&'static str> {
    match (free < AMPLE_FREE_BYTES, just_had_room) {
        (true, _) => Some("1"),
        (false, false) => Some(HAD_FREE_SPACE),
        (false, true) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_was_enlarged_after_the_failure_gets_one_restart() {
        assert_eq!(restart_as(AMPLE_FREE_BYTES, false), Some(HAD_FREE_SPACE));
        assert_eq!(restart_as(AMPLE_FREE_BYTES, true), None);
        assert!(restart_as(0, true).is_some());
    }
}
