//! Deletes the store's unused directories on a thread of its own. An old checkpoint can hold the last links to gigabytes
//! of files, and some file systems take seconds to free them. That would delay a start, or stop Raft's heartbeats.
//!
//! Invariant: a directory that is not deleted only wastes space until the next start removes it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

use punctual_base::fault::Fault;

type Job = Box<dyn FnOnce() + Send>;

/// A queue of deletions. Dropping it waits for them.
pub(super) struct Remover(Sender<Job>);

impl Remover {
    pub(super) fn start() -> Result<Self, Fault> {
        let (sender, jobs) = channel::<Job>();
        std::thread::Builder::new()
            .name("store-remover".into())
            .spawn(move || jobs.iter().for_each(|job| job()))
            .map_err(|error| Fault::storage("start the thread that deletes files", error))?;
        Ok(Self(sender))
    }

    pub(super) fn remove(&self, path: PathBuf) {
        self.enqueue(move || {
            if let Err(error) = remove_tree(&path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove an unused directory of the store; the next start will try again");
            }
        });
    }

    /// Blocks until all earlier deletions have ended.
    pub(super) fn wait(&self) {
        let (done, ended) = channel::<()>();
        self.enqueue(move || drop(done));
        let _disconnected = ended.recv();
    }

    pub(super) fn enqueue(&self, job: impl FnOnce() + Send + 'static) {
        let _the_thread_outlives_the_sender = self.0.send(Box::new(job));
    }
}

impl Drop for Remover {
    fn drop(&mut self) {
        self.wait();
    }
}

/// Removes a file or directory if it exists.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
