//! The note in a data directory whose state is not that of the cluster.
//!
//! Purpose: a supervisor starts a node again at once, and it could lead before its state is compared the next time.
//! Callers: `node`.

use std::path::Path;

use super::durable;
use punctual_base::fault::Fault;

const FILE: &str = "diverged";

/// Keeps a node from starting on `directory`. Blocks.
///
/// # Errors
/// [`Fault::Storage`].
pub fn note(directory: &Path, why: &str) -> Result<(), Fault> {
    durable::replace(&directory.join(FILE), why.as_bytes())
}

/// Whether a node may start on `directory`. Blocks.
///
/// # Errors
/// [`Fault::Diverged`] with what was noted; [`Fault::Storage`].
pub fn check(directory: &Path) -> Result<(), Fault> {
    let path = directory.join(FILE);
    let Some(why) = durable::read(&path)? else {
        return Ok(());
    };
    let (path, why) = (path.display(), String::from_utf8_lossy(&why));
    Err(Fault::Diverged(format!(
        "the file {path} marks this node's data as inconsistent and keeps the node from starting: {why}"
    )))
}
