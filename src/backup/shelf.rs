//! A directory of backups.
//!
//! Callers: `cli::backup`.

use std::fs;
use std::path::{Path, PathBuf};

use super::check::manifest;
use super::incoming::UNFINISHED;
use punctual_base::fault::Fault;
use punctual_state::backup::manifest::{Manifest, NAME};

/// A folder that is a backup, or was to become one.
#[derive(Clone, Debug)]
pub struct Found {
    pub path: PathBuf,
    /// What it is; else why it is not a backup.
    pub manifest: Result<Manifest, String>,
}

/// The backups in `shelf`, by name, so that each cluster's are in the order in which they were made. Their files are not read:
/// that is for `check`.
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
