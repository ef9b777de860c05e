//! Lists and deletes the backups in a directory.

use std::fs;
use std::path::{Path, PathBuf};

use super::check::manifest;
use super::receive::UNFINISHED;
use punctual_base::fault::Fault;
use punctual_state::backup::manifest::{Manifest, NAME};

/// A directory that contains a complete or unfinished backup.
#[derive(Clone, Debug)]
pub struct Found {
    pub path: PathBuf,
    /// The backup's manifest, or the reason why the backup is unusable.
    pub manifest: Result<Manifest, String>,
}

/// Lists the backups in the directory `shelf` by name, which sorts each cluster's backups by time. It reads only the
/// manifests; `check` verifies the other files.
///
/// # Errors
/// [`Fault::Storage`].
pub fn list(shelf: &Path) -> Result<Vec<Found>, Fault> {
    let fault = |e| Fault::storage(format!("list {}", shelf.display()), e);
    let mut found = Vec::new();
    for entry in fs::read_dir(shelf).map_err(fault)? {
        let entry = entry.map_err(fault)?;
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(UNFINISHED) {
            let why = "unfinished: it is still being made, or its process was killed and you can remove it"
                .to_owned();
            let manifest = Err(why);
            found.push(Found { path, manifest });
        } else if path.join(NAME).is_file() {
            let manifest = manifest(&path).map_err(|fault| fault.to_string());
            found.push(Found { path, manifest });
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(found)
}

/// Deletes one backup. It is renamed first, so that a crash cannot leave a partial backup under a good name.
pub(super) fn remove(backup: &Path) -> Result<(), Fault> {
    let name = backup.file_name().unwrap_or_default().to_string_lossy();
    let doomed = backup.with_file_name(format!("{UNFINISHED}{name}"));
    let removed = fs::rename(backup, &doomed).and_then(|()| fs::remove_dir_all(&doomed));
    removed.map_err(|e| Fault::storage(format!("delete {}", backup.display()), e))
}

/// Keeps the `keep` newest backups of the cluster that `newest` came from, and deletes its others. Also deletes unfinished
/// backups that nothing has written to for two days.
pub(super) fn prune(shelf: &Path, newest: &Manifest, keep: u32) -> Result<(), Fault> {
    let mut own = Vec::new();
    for Found { path, manifest } in list(shelf)? {
        match manifest {
            Ok(it) if (&it.cluster, it.cluster_id) == (&newest.cluster, newest.cluster_id) => {
                own.push((it.index, it.taken_at, path));
            }
            Err(_) if is_abandoned(&path) => remove(&path)?,
            _ => {}
        }
    }
    own.sort();
    let mut old = own
        .iter()
        .rev()
        .skip(punctual_base::width::to_usize(keep.into()));
    old.try_for_each(|(.., path)| remove(path))
}

fn is_abandoned(path: &Path) -> bool {
    const AGE: std::time::Duration = std::time::Duration::from_secs(2 * 86_400);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let changed_at = fs::metadata(path).and_then(|it| it.modified());
    name.starts_with(UNFINISHED)
        && changed_at.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > AGE))
}
