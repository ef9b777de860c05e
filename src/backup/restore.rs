//! A new cluster from a backup.
//!
//! Purpose: make the data directory of one node, which others join later: so no two nodes can begin with different states.
//! Callers: `cli::backup`. Invariants:
//! 1. The directory is empty before, and no node starts in it before everything is there and synced.
//! 2. What is damaged, unsound or newer than this build is refused.

use std::path::Path;

use super::check::{CACHE_BYTES, MEMTABLE_BYTES, manifest, read_file};
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_config::ServeConfig;
use punctual_node::{DataDir, DataDirError, own_address};
use punctual_raft::sole_member;
use punctual_rocks::log::RocksLog;
use punctual_rocks::{RocksMemory, RocksStore};
use punctual_state::backup::manifest::Manifest;
use punctual_state::backup::renew::{New, Renewed, renew};
use punctual_state::verify::verify;
use punctual_store::log::identity::{ClaimError, Identity};
use punctual_store::{StateStore, View};

/// Why there is no new cluster. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// It cannot be named.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The backup or a disk.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// The clock contradicts the backup.
    #[error(
        "this machine's clock says {wall}, which is earlier than the backup's time, {log_time}. Correct the clock and \
         restore again: new fencing tokens are derived from the time, and must be higher than the old ones"
    )]
    Clock {
        /// What time it is here.
        wall: Timestamp,
        /// What time it was there.
        log_time: Timestamp,
    },
    /// The state is readable, and wrong.
    #[error(
        "the backup failed its consistency check ({0} problems): `punctual backup verify` lists them; use another backup"
    )]
    Unsound(u64),
}

/// What was made.
#[derive(Clone, Debug)]
pub struct Restored {
    /// From what.
    pub manifest: Manifest,
    /// What is new.
    pub renewed: Renewed,
}

/// Makes the data directory that `config` names from the backup in `path`. `wall`: what time it is; `draw`: a random number.
///
/// # Errors
/// [`RestoreError`]. What was begun then keeps nodes from starting in it.
pub fn restore(
    path: &Path,
    config: &ServeConfig,
    wall: Timestamp,
    draw: u64,
) -> Result<Restored, RestoreError> {
    let manifest = manifest(path)?;
    if wall < manifest.log_time {
        let log_time = manifest.log_time;
        return Err(RestoreError::Clock { wall, log_time });
    }
    let data = DataDir::begin_restore(&config.data_dir)?;
    let memory = RocksMemory::new(CACHE_BYTES, MEMTABLE_BYTES);
    let store = RocksStore::open(data.path(), &memory)?;
    let mut staging = store.stage()?;
    for listed in &manifest.files {
        staging.append(&listed.name, &[])?;
        read_file(path, listed, |piece| staging.append(&listed.name, piece))?;
    }
    let report = verify(staging.seal()?.as_ref())?;
    if !report.is_sound() {
        return Err(RestoreError::Unsound(report.problem_count));
    }
    store.install(staging)?;
    let new = New {
        cluster_id: draw.max(1),
        node: config.node_id,
        members: sole_member(config.node_id, own_address(config))?,
        wall,
    };
    let renewed = renew(&store as &dyn View, &new)?;
    store.write(renewed.writes.clone())?;
    store.flush()?;
    drop(store);
    RocksLog::begin_after(data.path(), renewed.position)?;
    let identity = Identity {
        cluster: config.cluster_name.clone(),
        node: config.node_id,
    };
    identity.claim(data.path())?;
    data.restored()?;
    Ok(Restored { manifest, renewed })
}
