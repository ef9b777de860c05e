//! A node whose disk is full waits for room, and comes back by itself.
//!
//! Callers: `node::run` and `node::stop`. Invariant: no failed write is tried again, because nobody knows what became of it. The
//! process replaces itself instead, and recovers as after a crash. While it waits its ports are closed, so the others take over.

use std::fmt::Display;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::free_bytes;
use super::stop::own_command;
use punctual_config::ServeConfig;

/// Set for the program that takes this one's place.
const WAITS: &str = "_PUNCTUAL_WAITS_FOR_ROOM";
/// Free bytes with which a start is tried.
const ROOM: u64 = 16 << 20;
/// With more free bytes, either the disk has just been enlarged or something else has run out, such as inodes.
const AMPLE: u64 = 512 << 20;
/// The value of [`WAITS`] after a failure with ample space.
const HAD_ROOM: &str = "had-room";
/// A second failure with ample space so soon after such a restart ends the node: waiting for room would hide its cause.
const SOON: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(2);

/// The data directory and the time of the start, for as long as this node is meant to run.
static DIRECTORY: Mutex<Option<(PathBuf, Instant)>> = Mutex::new(None);

/// Before the data directory is opened. Blocks while its disk is still full.
#[allow(clippy::disallowed_methods, reason = "no runtime exists yet")]
pub(super) fn wait(config: &ServeConfig) {
    // That consent holds for one start.
    if config.accept_data_loss {
        return;
    }
    *DIRECTORY.lock() = Some((config.data_dir.clone(), Instant::now()));
    let mut is_full = std::env::var_os(WAITS).is_some();
    while is_full {
        std::thread::sleep(PAUSE);
        is_full = free_bytes(&config.data_dir).is_some_and(|free| free < ROOM);
    }
}

/// A node that was told to stop does not come back.
pub(super) fn give_up() {
    *DIRECTORY.lock() = None;
}

/// Does not return if `error` comes from a full disk. RocksDB and Raft hand on only the text of an error.
pub(super) fn outlast(error: &dyn Display) {
    let Some((directory, started)) = DIRECTORY.lock().clone() else {
        return;
    };
    let had_room = std::env::var_os(WAITS).is_some_and(|why| why == HAD_ROOM);
    let just_had_room = had_room && started.elapsed() < SOON;
    let restart = free_bytes(&directory).and_then(|free| restart_as(free, just_had_room));
    if let Some(why) = restart.filter(|_| error.to_string().contains("No space left on device")) {
        tracing::error!(%error, "the disk is full: this node is suspended, and resumes automatically when there is free space");
        let error = own_command().env(WAITS, why).exec();
        tracing::error!(%error, "the node exits, because it failed to restart itself to wait for free disk space");
    }
}

/// The value of [`WAITS`] for the restart after a write found no space; `None`: the node stops.
const fn restart_as(free: u64, just_had_room: bool) -> Option<&'static str> {
    match (free < AMPLE, just_had_room) {
        (true, _) => Some("1"),
        (false, false) => Some(HAD_ROOM),
        (false, true) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_was_enlarged_after_the_failure_gets_one_restart() {
        assert_eq!(restart_as(AMPLE, false), Some(HAD_ROOM));
        assert_eq!(restart_as(AMPLE, true), None);
        assert!(restart_as(0, true).is_some());
    }
}
