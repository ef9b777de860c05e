//! Locks the data directory, because two processes would corrupt it. The lock is released however the process ends.
//!
//! The lock file is `<data_dir>/LOCK`. The process id in it is only informational.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

/// Name of the marker file that exists while a restore is in progress and the data is incomplete.
const RESTORING: &str = "restoring";
/// The files and directories that a restore creates in the data directory, apart from temporary files. A restore that
/// follows an interrupted one first deletes the leftovers. It keeps all other entries, because they may be the user's.
const RESTORED: [&str; 7] = [
    "state",
    "log",
    "witness",
    "witness-spare",
    "identity",
    "restored-from",
    "restored-held",
];

/// A locked data directory; unlocked when dropped.
pub struct DataDir {
    path: PathBuf,
    _lock: Flock<File>,
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The directory cannot be created or opened.
    #[error("data directory {path}: {source}; check that it exists and belongs to this user")]
    Unusable {
        path: PathBuf,
        source: std::io::Error,
    },
    /// Another process has locked the directory.
    #[error(
        "data directory {path} is in use by another process (pid {holder}); stop it first, or use another --data-dir"
    )]
    InUse {
        path: PathBuf,
        /// The process id in the lock file.
        holder: String,
    },
    /// A restore was interrupted.
    #[error(
        "data directory {0}: a restore was interrupted, so the data is incomplete; repeat the restore"
    )]
    HalfRestored(PathBuf),
    /// A restore needs an empty directory.
    #[error(
        "data directory {0} is not empty, and a restore never overwrites data; move its contents away, or use another --data-dir"
    )]
    NotEmpty(PathBuf),
}

impl DataDir {
    /// Makes the directory if it does not exist (readable by this user only) and locks it.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn lock(path: &Path) -> Result<Self, DataDirError> {
        let data = Self::hold(path)?;
        match Self::is_half_restored(path) {
            true => Err(DataDirError::HalfRestored(path.to_owned())),
            false => Ok(data),
        }
    }

    /// Whether a restore into `path` has begun, and has not finished.
    #[must_use]
    pub fn is_half_restored(path: &Path) -> bool {
        path.join(RESTORING).exists()
    }

    /// Locks a directory for a restore. It must be empty, apart from the remains of an interrupted restore, which are
    /// deleted. No node can start in it until [`Self::restored`] is called.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn begin_restore(path: &Path) -> Result<Self, DataDirError> {
        use std::os::unix::fs::PermissionsExt;
        let unusable = |source| DataDirError::Unusable {
            path: path.to_owned(),
            source,
        };
        let data = Self::hold(path)?;
        let (is_repeat, mut remains) = (Self::is_half_restored(path), Vec::new());
        for entry in fs::read_dir(path).map_err(unusable)? {
            let entry = entry.map_err(unusable)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours =
                RESTORED.contains(&name.trim_end_matches(".new")) || name.starts_with(".tmp");
            if is_repeat && is_ours {
                remains.push(entry);
            // A newly formatted file system already contains `lost+found`.
            } else if !["LOCK", "lost+found", RESTORING].contains(&name.as_str()) {
                return Err(DataDirError::NotEmpty(path.to_owned()));
            }
        }
        for entry in remains {
            let removed = match entry.file_type().is_ok_and(|it| it.is_dir()) {
                true => fs::remove_dir_all(entry.path()),
                false => fs::remove_file(entry.path()),
            };
            removed.map_err(unusable)?;
        }
        fs::set_permissions(path, fs::Permissions::from_mode(0o700)).map_err(unusable)?;
        let marked = File::create(path.join(RESTORING)).and_then(|file| file.sync_all());
        marked.and_then(|()| sync(path)).map_err(unusable)?;
        Ok(data)
    }

    /// Marks the restore as complete, so that a node may start here. All data must already be synced.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`].
    pub fn restored(&self) -> Result<(), DataDirError> {
        let removed = fs::remove_file(self.path.join(RESTORING));
        removed
            .and_then(|()| sync(&self.path))
            .map_err(|source| DataDirError::Unusable {
                path: self.path.clone(),
                source,
            })
    }

    fn hold(path: &Path) -> Result<Self, DataDirError> {
        let unusable = |source| DataDirError::Unusable {
            path: path.to_owned(),
            source,
        };
        let fresh = !path.exists();
        fs::create_dir_all(path).map_err(unusable)?;
        if fresh {
            use std::os::unix::fs::PermissionsExt;
            fs::set_permissions(path, fs::Permissions::from_mode(0o700)).map_err(unusable)?;
        }
        let name = path.join("LOCK");
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&name);
        let mut lock = match Flock::lock(file.map_err(unusable)?, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => lock,
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
                let holder = fs::read_to_string(&name).unwrap_or_default();
                let holder = holder.trim().to_owned();
                return Err(DataDirError::InUse {
                    path: path.to_owned(),
                    holder,
                });
            }
            Err((_, errno)) => return Err(unusable(errno.into())),
        };
        lock.set_len(0).map_err(unusable)?;
        writeln!(lock, "{}", std::process::id()).map_err(unusable)?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Names the parent process in the lock file, because users must signal that one to stop an embedded node.
    pub(super) fn name_parent(&self) {
        let _only_informational = fs::write(
            self.path.join("LOCK"),
            format!("{}\n", nix::unistd::getppid()),
        );
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn sync(directory: &Path) -> std::io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_takes_an_empty_directory_and_keeps_nodes_out_until_its_end() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("data");
        drop(DataDir::begin_restore(&path).expect("an empty one"));
        let half = DataDir::lock(&path).err().expect("refused").to_string();
        assert!(half.contains("repeat the restore"), "{half}");
        fs::create_dir_all(path.join("state/1")).expect("written");
        fs::write(path.join("backup.tar"), "x").expect("written");
        assert!(DataDir::begin_restore(&path).is_err());
        assert!(path.join("state/1").exists());
        fs::remove_file(path.join("backup.tar")).expect("it was kept");
        let data = DataDir::begin_restore(&path).expect("a repeat");
        fs::write(path.join("state"), "x").expect("written");
        data.restored().expect("ended");
        drop(data);
        assert!(DataDir::lock(&path).is_ok());
        let full = DataDir::begin_restore(&path).err().expect("refused");
        assert!(full.to_string().contains("not empty"), "{full}");
    }

    #[test]
    fn a_second_lock_fails_until_the_first_is_released() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("data");
        let first = DataDir::lock(&path).expect("the first");
        let second = DataDir::lock(&path).err().expect("refused").to_string();
        assert!(second.contains(&std::process::id().to_string()), "{second}");
        drop(first);
        assert!(DataDir::lock(&path).is_ok());
    }

    #[test]
    fn a_file_instead_of_the_directory_is_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("data");
        fs::write(&path, "x").expect("a file");
        let error = DataDir::lock(&path).err().expect("refused").to_string();
        assert!(error.contains("data"), "{error}");
    }
}
