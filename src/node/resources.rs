//! Bounds of the configuration against what the system gives this process.
//!
//! Purpose: a bound above the resource under it bounds nothing: connections would take the files that the store needs, and
//! end the node.
//! Callers: `node::run`, before anything is opened.
//! Invariant: log, store, peers and connections at their bounds fit together into the limit on open files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::NodeError;
use punctual_config::ServeConfig;
use punctual_raft::net::CONNECTIONS_MAX as PEER_CONNECTIONS_MAX;
use punctual_rocks::RocksMemory;
use punctual_rocks::log::RocksLog;

/// Standard streams, listeners, runtimes, locks, and the files beside the tables of log and store.
const OWN: u64 = 64;
/// Connections from other nodes, and four to each of eight.
const PEERS: u64 = PEER_CONNECTIONS_MAX as u64 + 32;
/// With fewer files the store would open one for nearly every read.
const STORE_MIN: u16 = 40;
/// As the least value of `bounds.connections_max`.
const CONNECTIONS_MIN: u32 = 16;
/// What to do about a low limit.
const RAISE: &str = "raise the limit (`ulimit -n`; LimitNOFILE= in a systemd unit)";

/// How the files that this process may open are shared out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OpenFiles {
    /// For one instance of the state's store. There are two while a snapshot is installed.
    pub(super) store: u16,
    /// For connections to the API.
    pub(super) connections: u32,
}

/// Raises the soft limit on open files to the hard one and shares it out. Says so when `bounds.connections_max` does not
/// fit.
///
/// # Errors
/// [`NodeError::Config`] when not even the least fits.
pub(super) fn open_files(config: &ServeConfig) -> Result<OpenFiles, NodeError> {
    let limit = raised_limit().map_err(|errno| NodeError::System {
        what: "to report the limit on open files",
        source: errno.into(),
    })?;
    let (wanted, peers) = (config.bounds.connections_max, config.peer_listen.is_some());
    let Some(shared) = share(limit, wanted, peers) else {
        return Err(NodeError::Config(format!(
            "this process may open {limit} files, and a node needs {} at least: {RAISE}",
            least(peers)
        )));
    };
    if shared.connections < wanted {
        tracing::info!(
            "connections_max = {wanted} is lowered to {}: this process may open {limit} files, and the store and other \
             nodes need some; for more connections {RAISE}",
            shared.connections
        );
    }
    Ok(shared)
}

fn raised_limit() -> nix::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    // Refused in some sandboxes: then the soft limit is what there is.
    match soft < hard && setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok() {
        true => Ok(hard),
        false => Ok(soft),
    }
}

/// What is needed whatever the configuration says, without store and connections.
fn fixed(peers: bool) -> u64 {
    OWN + u64::from(RocksLog::OPEN_FILES) + if peers { PEERS } else { 0 }
}

fn least(peers: bool) -> u64 {
    fixed(peers) + 2 * u64::from(STORE_MIN) + u64::from(CONNECTIONS_MIN)
}

/// `None` when `limit` is below the least.
fn share(limit: u64, wanted: u32, peers: bool) -> Option<OpenFiles> {
    if limit < least(peers) {
        return None;
    }
    let rest = limit.saturating_sub(fixed(peers));
    // Two instances may take half.
    let store = u16::try_from(rest / 4).unwrap_or(u16::MAX);
    let store = store.clamp(STORE_MIN, RocksMemory::OPEN_FILES);
    let left = rest.saturating_sub(2 * u64::from(store));
    let connections = u32::try_from(left).unwrap_or(u32::MAX).min(wanted);
    Some(OpenFiles { store, connections })
}

/// Bytes that this user may still write to the disk of `path`; `None` when the system does not say.
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    let disk = nix::sys::statvfs::statvfs(path).ok()?;
    Some(disk.blocks_available().saturating_mul(disk.fragment_size()))
}

/// [`free_bytes`] for every call that adds work: the system is asked a hundred times a second at most.
pub(super) fn recent_free_bytes(path: PathBuf) -> impl Fn() -> Option<u64> {
    let last = Mutex::new((Instant::now(), free_bytes(&path)));
    move || {
        let mut last = last.lock();
        if last.0.elapsed() >= Duration::from_millis(10) {
            *last = (Instant::now(), free_bytes(&path));
        }
        last.1
    }
}

/// Warns when the store may take more memory than the machine has: the system would end the node once the cache is full.
pub(super) fn check_memory(config: &ServeConfig) {
    let Ok(system) = nix::sys::sysinfo::sysinfo() else {
        return;
    };
    let there = crate::environment::memory_limit().unwrap_or(system.ram_total());
    let store = &config.store;
    let asked = store.cache_bytes.saturating_add(store.write_buffer_bytes);
    if asked > there {
        tracing::warn!(
            "store.cache_bytes and store.write_buffer_bytes allow {} MiB, and this machine or container has {} MiB: lower them, or the \
             operating system may kill this node",
            asked >> 20,
            there >> 20
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_fits_into_the_limit_whatever_it_is() {
        for peers in [false, true] {
            assert_eq!(share(least(peers) - 1, 20_000, peers), None);
            for limit in (least(peers)..5_000).chain([20_000, 1 << 20, 1 << 30, u64::MAX]) {
                let shared = share(limit, 20_000, peers).expect("enough for the least");
                let all =
                    fixed(peers) + 2 * u64::from(shared.store) + u64::from(shared.connections);
                assert!(all <= limit, "{limit}: {shared:?}");
                assert!(shared.store >= STORE_MIN && shared.connections >= CONNECTIONS_MIN);
            }
        }
    }

    #[test]
    fn a_configured_bound_that_fits_is_kept() {
        let ample = OpenFiles {
            store: RocksMemory::OPEN_FILES,
            connections: 20_000,
        };
        assert_eq!(share(1 << 20, 20_000, true), Some(ample));
        let few = share(1_024, 17, true).expect("enough");
        assert_eq!(few.connections, 17);
    }
}
