//! Finds the directory in which a user's CLI processes share their write epoch. The epoch is a counter that each write
//! carries in `X-Write-Epoch`. It lets the server reject a delayed write that arrives after a newer one.
//!
//! The directory is under the system's temporary directory, because an epoch matters only while a request is in flight,
//! and because services and containers often have no writable home.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

pub(crate) fn find() -> io::Result<PathBuf> {
    find_in(&std::env::temp_dir(), geteuid().as_raw())
}

fn find_in(parent: &Path, user: u32) -> io::Result<PathBuf> {
    let path = parent.join(format!("punctual-epoch-{user}"));
    match DirBuilder::new().mode(0o700).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Check the owner and permissions, because another user may have created this path first.
    let found = fs::symlink_metadata(&path)?;
    if !found.is_dir() || found.uid() != user || found.mode() & 0o077 != 0 {
        let why = format!("{} is not a private directory of this user", path.display());
        return Err(io::Error::other(why));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn only_a_private_epoch_directory_is_used() {
        let (parent, user) = (tempfile::tempdir().unwrap(), geteuid().as_raw());
        let parent = parent.path();
        let path = find_in(parent, user).unwrap();
        assert_eq!(find_in(parent, user).unwrap(), path);
        assert!(find_in(parent, user + 1).is_err());
        fs::rename(&path, parent.join("target")).unwrap();
        symlink("target", &path).unwrap();
        assert!(find_in(parent, user).is_err());
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o770)).unwrap();
        assert!(find_in(parent, user).is_err());
    }
}
