//! Moves damaged data into the subdirectory `damaged-OLD_ID`, gives the node a new Raft id, and later deletes that copy.
//!
//! Invariants:
//! 1. A repair is committed once the directory `repairing-OLD_ID-NEW_ID` exists. Every start finishes such a repair
//!    before it opens any data.
//! 2. That directory is renamed to `damaged-OLD_ID` only after the new Raft id is on disk. A repaired node therefore
//!    never mistakes itself for a new node and founds a cluster.
//! 3. Only the node's own files move. Anything else in the data directory stays.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::NodeError;
use crate::resource_limits::free_bytes;
use punctual_base::fault::Fault;
use punctual_base::rt::{Runtime, blocking};
use punctual_base::time::Timestamp;
use punctual_config::ServeConfig;
use punctual_model::repair::REPAIR_INTERVAL;
use punctual_raft::Consensus;
use punctual_store::log::identity::NodeIdentity;
use punctual_store::log::recovery_files::{DAMAGED_FILE, MEMBERS_FILE};

const UNFINISHED: &str = "repairing-";
const COPY: &str = "damaged-";
/// A file in the directory of set-aside data. It holds the Unix time in milliseconds at which the
/// node became a voter again.
const REJOINED: &str = "rejoined";
/// The name of a marker file that exists if `state` or `log` was a link or a mount point at the last successful start.
/// The marker prevents an automatic repair: if the mount is missing, stale files under the mount point can look like
/// damaged data.
const HAD_MOUNTS: &str = "mounts";
const OWN_FILES: [&str; 14] = [
    "identity",
    "births",
    "state",
    "log",
    "witness",
    "witness-spare",
    "remembered",
    "erased",
    "trusted-time",
    "diverged",
    "joining",
    crate::FOUNDER_MARKER,
    DAMAGED_FILE,
    MEMBERS_FILE,
];
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Returns the name of a database directory (`state` or `log`) that is a symbolic link or a mount point, if any.
fn database_elsewhere(directory: &Path) -> Option<&'static str> {
    let device = fs::metadata(directory).ok()?.dev();
    ["state", "log"].into_iter().find(|name| {
        let path = directory.join(name);
        // Detect a bind mount, which can have the same device number, by renaming a file that does
        // not exist. Across mounts, that fails with `CrossesDevices` instead of `NotFound`.
        let renamed = fs::rename(path.join(".absent"), directory.join(".absent"));
        fs::symlink_metadata(path).is_ok_and(|it| it.is_symlink() || it.dev() != device)
            || renamed.is_err_and(|it| it.kind() == io::ErrorKind::CrossesDevices)
    })
}

/// Records in a marker file whether a database in `directory` is a symbolic link or on a separate mount. Call it after
/// the databases have been opened.
pub(super) fn note_mounts(directory: &Path) {
    let marker = directory.join(HAD_MOUNTS);
    let noted = match (database_elsewhere(directory).is_some(), marker.exists()) {
        (true, false) => fs::write(marker, ""),
        (false, true) => fs::remove_file(marker),
        _ => Ok(()),
    };
    if let Err(error) = noted {
        tracing::warn!(%error, "cannot record the mounts of the data directory");
    }
}

/// Returns the reason, if any, why this node cannot move its damaged data aside and fetch a fresh copy from the
/// cluster.
pub(super) fn obstacle(config: &ServeConfig) -> Option<String> {
    let directory = &config.data_dir;
    if let Some(name) = database_elsewhere(directory) {
        return Some(format!("its directory `{name}` is a link or a mount point"));
    }
    if directory.join(HAD_MOUNTS).exists() {
        let why = "`state` or `log` was a link or a mount point at its last start, and is not now";
        return Some(why.to_owned());
    }
    // `state` has subdirectories for the database and its checkpoints. Use the size of the largest one as the state's
    // size. Their sum would be too high, because checkpoints share their files with the database.
    let databases = entries(&directory.join("state"));
    let bytes = |path: &PathBuf| fs::metadata(path).map_or(0, |it| it.len());
    let size = |database: &PathBuf| entries(database).iter().map(bytes).sum::<u64>();
    let state = databases.iter().map(size).max().unwrap_or(0);
    let needed = state.saturating_add(config.disk_reserve.unwrap_or(0));
    let free = free_bytes(directory).filter(|free| *free < needed)?;
    Some(format!(
        "its disk has {} MiB free, and a second copy of the state and disk_reserve need {} MiB",
        free >> 20,
        needed.div_ceil(1 << 20)
    ))
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(directory).into_iter().flatten().flatten();
    listed.map(|it| it.path()).collect()
}

/// The rest of the name of `path`, if it begins with `prefix`.
fn name_after<'a>(path: &'a Path, prefix: &str) -> Option<&'a str> {
    path.file_name()?.to_str()?.strip_prefix(prefix)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Commits to a repair by creating the directory `repairing-OLD_ID-NEW_ID`. The process must then restart to move the
/// data, because it may have the databases open.
pub(super) fn begin(directory: &Path, old: u64, new: u64) -> io::Result<()> {
    fs::create_dir(directory.join(format!("{UNFINISHED}{old}-{new}")))?;
    sync(directory)
}

/// Finishes the repair that an earlier process began, if there is one.
pub(super) fn finish(directory: &Path, cluster: &str) -> Result<(), NodeError> {
    let ids = |path: &Path| {
        let (old, new) = name_after(path, UNFINISHED)?.split_once('-')?;
        Some((old.parse::<u64>().ok()?, new.parse().ok()?))
    };
    let mut found = entries(directory).into_iter();
    let Some(((old, node), aside)) = found.find_map(|path| Some((ids(&path)?, path))) else {
        return Ok(());
    };
    let failed = |error: io::Error| Fault::storage("set the damaged data aside", error);
    for name in OWN_FILES {
        let (from, to) = (directory.join(name), aside.join(name));
        // If both paths exist, this repair was interrupted earlier, after it had moved the old identity file to `to`
        // and written a new one at `from`. Leave the new one in place.
        if from.exists() && !to.exists() {
            fs::rename(from, to).map_err(failed)?;
        }
    }
    sync(&aside).and(sync(directory)).map_err(failed)?;
    let cluster = cluster.to_owned();
    NodeIdentity { cluster, node }.claim(directory)?;
    let copy = directory.join(format!("{COPY}{old}"));
    fs::rename(aside, &copy).map_err(failed)?;
    sync(directory).map_err(failed)?;
    tracing::warn!(
        id = node,
        "this node is repairing itself: it has moved its damaged data to {}, and rejoins under a new id",
        copy.display()
    );
    Ok(())
}

fn copies(directory: &Path) -> Vec<PathBuf> {
    let mut all = entries(directory);
    all.retain(|path| name_after(path, COPY).is_some_and(|id| id.parse::<u64>().is_ok()));
    all
}

/// Deletes the damaged data that a repair has set aside, once the node has been a voter again for `REPAIR_INTERVAL`.
/// The first call starts that interval, so call this only while the node is a voter.
fn sweep(directory: &Path, now: Timestamp) -> io::Result<()> {
    for copy in copies(directory) {
        let text = fs::read_to_string(copy.join(REJOINED)).unwrap_or_default();
        match text.parse().map(Timestamp::from_millis) {
            Ok(at) if at <= now && now.since(at) < REPAIR_INTERVAL => {}
            Ok(at) if at <= now => {
                fs::remove_dir_all(&copy)?;
                tracing::info!("deleted the damaged data in {}", copy.display());
            }
            _ => fs::write(copy.join(REJOINED), now.millis().to_string())?,
        }
    }
    Ok(())
}

/// Deletes the damaged data that repairs have set aside, once it has been kept long enough. Returns when none is left.
/// No more can appear while the node runs, because data is set aside only at startup.
pub(super) async fn delete_copies(
    directory: PathBuf,
    consensus: Arc<dyn Consensus>,
    rt: Arc<dyn Runtime>,
) {
    let mut is_left = !copies(&directory).is_empty();
    while is_left {
        tokio::time::sleep(LOOK_EVERY).await;
        let status = consensus.status();
        if status.members.voters.contains_key(&status.id) && !status.members.joint {
            let (path, now) = (directory.clone(), rt.clock().wall());
            let work = move || sweep(&path, now).map(|()| copies(&path).is_empty());
            match blocking(rt.as_ref(), work).await {
                Some(Err(error)) => tracing::warn!(%error, "cannot delete the damaged data"),
                done => is_left = matches!(done, Some(Ok(false))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn damaged_directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("state/1")).unwrap();
        for name in ["state/1/7.sst", "identity", "new-cluster", "notes.txt"] {
            fs::write(dir.path().join(name), "old").unwrap();
        }
        dir
    }

    fn names(directory: &Path) -> Vec<String> {
        let name = |path: &PathBuf| name_after(path, "").unwrap().to_owned();
        let mut names = Vec::from_iter(entries(directory).iter().map(name));
        names.sort();
        names
    }

    #[test]
    fn a_repair_that_is_interrupted_at_any_step_ends_alike() {
        for steps in 0..=4 {
            let dir = damaged_directory();
            let (data, aside) = (dir.path(), dir.path().join("repairing-3-70000003"));
            begin(data, 3, 70_000_003).unwrap();
            for name in ["identity", "state", "new-cluster"].iter().take(steps) {
                fs::rename(data.join(name), aside.join(name)).unwrap();
            }
            let new = NodeIdentity {
                cluster: "c".into(),
                node: 70_000_003,
            };
            if steps == 4 {
                new.claim(data).unwrap();
            }
            finish(data, "c").unwrap();
            finish(data, "c").unwrap();
            assert_eq!(names(data), ["damaged-3", "identity", "notes.txt"]);
            assert_eq!(NodeIdentity::read(data).unwrap(), Some(new));
            assert_eq!(fs::read(data.join("damaged-3/identity")).unwrap(), b"old");
        }
    }

    #[test]
    fn the_copy_is_deleted_three_days_after_the_node_has_rejoined() {
        let dir = damaged_directory();
        fs::create_dir(dir.path().join("damaged-by-hand")).unwrap();
        begin(dir.path(), 3, 70_000_003).unwrap();
        finish(dir.path(), "c").unwrap();
        let three_days = 3 * 86_400_000;
        for (after, left) in [(0, 1), (three_days - 1, 1), (three_days, 0)] {
            sweep(dir.path(), Timestamp::from_millis(1_000 + after)).unwrap();
            assert_eq!(copies(dir.path()).len(), left);
        }
        assert_eq!(
            names(dir.path()),
            ["damaged-by-hand", "identity", "notes.txt"]
        );
    }

    #[test]
    fn a_lack_of_space_or_a_linked_database_prevents_a_repair() {
        let dir = damaged_directory();
        let with_reserve = |bytes| {
            obstacle(&ServeConfig {
                data_dir: dir.path().to_owned(),
                disk_reserve: Some(bytes),
                ..ServeConfig::default()
            })
        };
        assert_eq!(with_reserve(0), None);
        assert!(with_reserve(1 << 60).unwrap().contains("MiB free"));
        std::os::unix::fs::symlink("state", dir.path().join("log")).unwrap();
        assert!(with_reserve(0).unwrap().contains("`log` is a link"));

        note_mounts(dir.path());
        fs::remove_file(dir.path().join("log")).unwrap();
        assert!(with_reserve(0).unwrap().contains("and is not now"));
        note_mounts(dir.path());
        assert_eq!(with_reserve(0), None);
    }
}
