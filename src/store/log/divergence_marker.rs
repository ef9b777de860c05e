//! Marks a data directory whose state has diverged from the cluster's, so that the node cannot start. Otherwise a
//! supervisor would restart it, and it could become leader before its state is compared again.

use std::path::Path;

use super::atomic_file;
use punctual_base::fault::Fault;

const FILE: &str = "diverged";

/// Writes the marker that prevents a node from starting in `directory`. Blocks.
///
/// # Errors
/// [`Fault::Storage`].
pub fn note(directory: &Path, why: &str) -> Result<(), Fault> {
    atomic_file::replace(&directory.join(FILE), why.as_bytes())
}

/// Fails if `directory` is marked as diverged. Blocks.
///
/// # Errors
/// [`Fault::Diverged`] with the recorded reason; [`Fault::Storage`].
pub fn check(directory: &Path) -> Result<(), Fault> {
    let path = directory.join(FILE);
    let Some(why) = atomic_file::read(&path)? else {
        return Ok(());
    };
    let (path, why) = (path.display(), String::from_utf8_lossy(&why));
    Err(Fault::Diverged(format!(
        "the file {path} marks this node's data as inconsistent and keeps the node from starting: {why}"
    )))
}
