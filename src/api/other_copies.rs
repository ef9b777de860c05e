//! Detects whether another copy of this cluster is running, for example because a backup was restored while the
//! original cluster still runs.
//!
//! Invariants:
//! 1. If both are running, the restored cluster stops uploading backups and the original carries on. The restored
//!    cluster recognises the original by the cluster id stored in the backup.
//! 2. While a restored cluster is held, it does not tell the original that it exists. So testing a restore raises no
//!    problem in the original.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;

use crate::Api;
use punctual_base::ticks::next_tick;
use punctual_base::time::Millis;
use punctual_raft::net::LocalPeer;

const INTERVAL: Duration = Duration::from_secs(10);
/// For how long after a restore this cluster probes the original cluster's addresses. The time is limited because the
/// addresses may later be given to somebody else. Probing goes on past this limit only while the original still
/// responds.
const WATCHED_FOR: Millis = Millis::days(30);

#[derive(Default)]
pub struct OtherCopies {
    /// Probes the addresses of other copies. Unset in tests that have no peer transport.
    pub local: OnceLock<LocalPeer>,
    /// The addresses at which the original cluster, whose backup this one was restored from, answered the latest probe.
    original: Mutex<Vec<String>>,
}

impl OtherCopies {
    /// Returns a warning with the address of another running copy of this cluster, if this node knows of one.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let original = self.original.lock().join(", ");
        let subject = match original.is_empty() {
            true => {
                let place = self.local.get()?.copies.recent()?;
                format!("Another copy of this cluster is running at {place}")
            }
            false => format!(
                "The cluster from which this one was restored is still running at {original}"
            ),
        };
        Some(format!(
            "{subject}. Unless one copy is held, both start every job"
        ))
    }
}

/// Probes the peer addresses from the backup, and returns those at which the original cluster still
/// responds.
async fn find_original(api: &Api) -> Vec<String> {
    let now = api.leader.now();
    let restore = api.replica.memory().cluster.restore.clone();
    let Some((restore, local)) = restore.zip(api.copies.local.get()) else {
        return Vec::new();
    };
    if now.since(restore.restored_at) > WATCHED_FOR && api.copies.original.lock().is_empty() {
        return Vec::new();
    }
    let (id, is_held, rt) = (
        restore.old_cluster_id,
        restore.hold.is_some(),
        api.runtime.as_ref(),
    );
    let probes = restore.old_peers.into_iter().map(|address| async move {
        let is_found = local.finds_copy(id, &address, rt).await;
        if is_found && !is_held {
            local.greet_copy(&address, rt).await;
        }
        is_found.then_some(address)
    });
    let found = Vec::from_iter(join_all(probes).await.into_iter().flatten());
    api.copies.original.lock().clone_from(&found);
    found
}

/// Rejects a backup upload while the cluster that this one was restored from is still running. Both
/// use the same backup names, so the upload could overwrite one of the original's.
///
/// # Errors
/// A message with the cause and the fix.
pub async fn check_upload(api: &Api) -> Result<(), String> {
    let found = find_original(api).await;
    if found.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the backup was not uploaded, because the cluster from which this one was restored is still running at {}, and \
         uses the same names; stop one of the two",
        found.join(", ")
    ))
}

/// While this node is the leader, regularly checks whether the cluster that this one was restored from is still
/// running. Runs until it is dropped.
pub async fn watch_original(api: Arc<Api>) {
    loop {
        if api.leader.is_leading() {
            find_original(&api).await;
        } else {
            api.copies.original.lock().clear();
        }
        next_tick(INTERVAL).await;
    }
}
