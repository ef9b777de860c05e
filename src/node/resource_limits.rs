//! Checks the configured limits against the open files and memory that the operating system allows. Otherwise,
//! connections could use up the file descriptors that the store needs, and crash the node.
//!
//! Invariant: the log, store, peer connections and API connections together never exceed the limit on open files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::{NodeError, platform};
use punctual_config::ServeConfig;
use punctual_raft::net::CONNECTIONS_MAX as PEER_CONNECTIONS_MAX;
use punctual_rocks::RocksResourceLimits;
use punctual_rocks::log::RocksLog;

/// File descriptors reserved for standard streams, listeners, runtimes, locks and RocksDB's files other than tables.
const BASE_FILES: u64 = 64;
/// File descriptors reserved for incoming peer connections, plus four outgoing connections to each of eight peers.
const PEERS: u64 = PEER_CONNECTIONS_MAX as u64 + 32;
/// Minimum number of open files for the store. With fewer, it would reopen a file for nearly every read.
const STORE_MIN: u16 = 40;
/// The lowest allowed value of `bounds.connections_max`.
const CONNECTIONS_MIN: u32 = 16;
/// Advice for the operator when the limit on open files is too low.
const RAISE: &str = "raise the limit (`ulimit -n`; LimitNOFILE= in a systemd unit)";

/// How the process's limit on open files is divided between the store and API connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OpenFileBudget {
    /// Maximum open files of one state store. There are two stores while a snapshot is installed.
    pub(super) store: u16,
    /// Maximum number of API connections.
    pub(super) connections: u32,
}

/// Raises the soft limit on open files to the hard limit, and divides it between the store and connections. Logs if
/// `bounds.connections_max` must be lowered.
///
/// # Errors
/// [`NodeError::Config`] if the limit is below the minimum that a node needs.
pub(super) fn open_files(config: &ServeConfig) -> Result<OpenFileBudget, NodeError> {
    let limit = raise_open_file_limit().map_err(|errno| NodeError::System {
        what: "to report the limit on open files",
        source: errno.into(),
    })?;
    let (wanted, peers) = (config.bounds.connections_max, config.peer_listen.is_some());
    let Some(shared) = share(limit, wanted, peers) else {
        return Err(NodeError::Config(format!(
            "this process may open {limit} files, and a node needs {} at least: {RAISE}",
            minimum_files(peers)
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

/// Raises this process's soft limit on open files as far as possible, and returns it.
pub fn raise_open_file_limit() -> nix::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let highest = platform::open_files_max(hard);
    // Some sandboxes forbid raising the limit; use the soft limit there.
    match soft < highest && setrlimit(Resource::RLIMIT_NOFILE, highest, hard).is_ok() {
        true => Ok(highest),
        false => Ok(soft.min(highest)),
    }
}

/// Returns the number of file descriptors needed for everything except the store and API connections.
fn fixed(peers: bool) -> u64 {
    BASE_FILES + u64::from(RocksLog::OPEN_FILES) + if peers { PEERS } else { 0 }
}

fn minimum_files(peers: bool) -> u64 {
    fixed(peers) + 2 * u64::from(STORE_MIN) + u64::from(CONNECTIONS_MIN)
}

/// Divides `limit` between the store and connections. Returns `None` if it is too low for a node.
fn share(limit: u64, wanted: u32, peers: bool) -> Option<OpenFileBudget> {
    if limit < minimum_files(peers) {
        return None;
    }
    let rest = limit.saturating_sub(fixed(peers));
    // A state store gets a quarter of the remaining files, because two stores are open while a snapshot is installed.
    let store = u16::try_from(rest / 4).unwrap_or(u16::MAX);
    let store = store.clamp(STORE_MIN, RocksResourceLimits::OPEN_FILES);
    let left = rest.saturating_sub(2 * u64::from(store));
    let connections = u32::try_from(left).unwrap_or(u32::MAX).min(wanted);
    Some(OpenFileBudget { store, connections })
}

/// Bytes that this user may still write to the disk of `path`; `None` when the system does not say.
pub fn free_bytes(path: &Path) -> Option<u64> {
    let disk = nix::sys::statvfs::statvfs(path).ok()?;
    Some(platform::bytes_of(disk.blocks_available(), &disk))
}

/// Returns a version of [`free_bytes`] that caches its result, because every request that adds work calls it.
pub(super) fn recent_free_bytes(path: PathBuf, reserve: u64) -> impl Fn() -> Option<u64> {
    /// The measured free disk space is cached for longer only while it exceeds this many bytes. That is safe, because
    /// no node can write so much before the cached value expires.
    const AMPLE_BYTES: u64 = 4 << 30;
    let last = Mutex::new((Instant::now(), free_bytes(&path)));
    move || {
        let mut last = last.lock();
        let is_ample = last
            .1
            .is_some_and(|free| free / 3 > reserve && free > AMPLE_BYTES);
        if last.0.elapsed() >= Duration::from_millis(if is_ample { 500 } else { 10 }) {
            *last = (Instant::now(), free_bytes(&path));
        }
        last.1
    }
}

/// Warns if the store may use more memory than is available, because the node would be killed once the cache fills.
pub(super) fn check_memory(config: &ServeConfig) {
    if let Some(warning) = throttling_warning(config, platform::memory_high()) {
        tracing::warn!("{warning}");
    }
    let Some(total) = platform::total_memory() else {
        return;
    };
    let there = platform::memory_limit().unwrap_or(total);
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

/// Warns if the kernel may throttle the node within its budget. `memory.high` does not become the budget by itself,
/// because the node would then reject requests that earlier releases accepted with the same settings.
fn throttling_warning(config: &ServeConfig, high: Option<u64>) -> Option<String> {
    let high = high.filter(|high| *high < config.memory_budget.unwrap_or(u64::MAX))?;
    let (mib, minimum) = (high >> 20, punctual_config::MEMORY_MIN >> 20);
    let fix = match mib < minimum {
        true => {
            format!("raise that to at least {minimum} MiB, and set memory_limit to the same size")
        }
        false => format!("set memory_limit = \"{mib}MiB\" to keep it below that"),
    };
    Some(format!(
        "the kernel throttles this node above {mib} MiB (memory.high, or MemoryHigh= in systemd); {fix}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_above_memory_high_gets_a_warning_with_the_fix() {
        let warning = |memory_budget| {
            let config = ServeConfig {
                memory_budget,
                ..ServeConfig::default()
            };
            throttling_warning(&config, Some(512 << 20))
        };
        for budget in [None, Some(1 << 30)] {
            assert!(warning(budget).is_some_and(|it| it.contains("memory_limit = \"512MiB\"")));
        }
        assert_eq!(warning(Some(512 << 20)), None);
    }

    #[test]
    fn everything_fits_into_the_limit_whatever_it_is() {
        for peers in [false, true] {
            assert_eq!(share(minimum_files(peers) - 1, 20_000, peers), None);
            for limit in (minimum_files(peers)..5_000).chain([20_000, 1 << 20, 1 << 30, u64::MAX]) {
                let shared = share(limit, 20_000, peers).expect("enough for the least");
                let all =
                    fixed(peers) + 2 * u64::from(shared.store) + u64::from(shared.connections);
                assert!(all <= limit, "{limit}: {shared:?}");
                assert!(shared.store >= STORE_MIN && shared.connections >= CONNECTIONS_MIN);
            }
        }
    }

    #[test]
    fn a_configured_limit_that_fits_is_kept() {
        let ample = OpenFileBudget {
            store: RocksResourceLimits::OPEN_FILES,
            connections: 20_000,
        };
        assert_eq!(share(1 << 20, 20_000, true), Some(ample));
        let few = share(1_024, 17, true).expect("enough");
        assert_eq!(few.connections, 17);
    }
}
