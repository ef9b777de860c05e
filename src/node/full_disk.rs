//! A node whose disk is full waits for room, and comes back by itself.
//!
//! Callers: `node::run` and `node::stop`. Invariant: no failed write is tried again, because nobody knows what became of it. The
//! process replaces itself instead, and recovers as after a crash. While it waits its ports are closed, so the others take over.

use std::fmt::Display;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;

use super::resources::free_bytes;
use super::stop::own_command;
use crate::config::ServeConfig;

/// Set for the program that takes this one's place.
const WAITS: &str = "_PUNCTUAL_WAITS_FOR_ROOM";
/// Free bytes with which a start is tried.
const ROOM: u64 = 16 << 20;
/// With more free bytes something else has run out, such as inodes, and waiting for room would hide it.
const AMPLE: u64 = 512 << 20;
const PAUSE: Duration = Duration::from_secs(2);

/// The data directory, for as long as this node is meant to run.
static DIRECTORY: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Before the data directory is opened. Blocks while its disk is still full.
#[allow(clippy::disallowed_methods, reason = "no runtime exists yet")]
pub(super) fn wait(config: &ServeConfig) {
    // That consent holds for one start.
    if config.accept_data_loss {
        return;
    }
    *DIRECTORY.lock() = Some(config.data_dir.clone());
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
    let free = DIRECTORY.lock().as_deref().and_then(free_bytes);
    if free.is_some_and(|free| free < AMPLE)
        && error.to_string().contains("No space left on device")
    {
        tracing::error!(%error, "the disk is full: this node takes no part until there is room, and then comes back by itself");
        let error = own_command().env(WAITS, "1").exec();
        tracing::error!(%error, "cannot wait for room");
    }
}
