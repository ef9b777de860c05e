//! Records how far the `mission` benchmark has loaded its data directory, so that a later run can continue.

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

const FILE: &str = "progress.json";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Describes the schedules.
    contents: String,
    /// A time that the nodes' clocks have not reached. The next run starts there.
    pub(super) resume_at_ms: u64,
    pub(super) aged_days: usize,
    /// The batches whose idle schedules are loaded.
    pub(super) batches: usize,
    pub(super) wall_ms: u64,
    pub(super) server_cpu_ms: u64,
    pub(super) client_cpu_ms: u64,
    pub(super) peak_mib: u64,
    /// The time to start after SIGKILL, in the middle of the load and at its end.
    pub(super) start_ms: Vec<u64>,
}

impl Progress {
    /// Reads the record in `dir`, or starts a new one if `dir` is empty.
    pub(super) fn open(dir: &Path, contents: String) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        if fs::read_dir(dir)?.next().is_none() {
            return Ok(Self {
                contents,
                ..Self::default()
            });
        }
        let rejected = |why| io::Error::other(format!("{why}; give --keep an empty directory"));
        let text = fs::read(dir.join(FILE)).map_err(|e| rejected(format!("{FILE}: {e}")))?;
        let found: Self = serde_json::from_slice(&text)?;
        if found.contents != contents {
            return Err(rejected(format!(
                "it has {}, not {contents}",
                found.contents
            )));
        }
        Ok(found)
    }

    pub(super) fn save(&self, dir: &Path) -> io::Result<()> {
        let new = dir.join("progress.new");
        fs::write(&new, serde_json::to_vec(self)?)?;
        fs::rename(new, dir.join(FILE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_continues_only_with_the_same_schedules() {
        let dir = tempfile::tempdir().unwrap();
        let kept = dir.path().join("kept");
        let mut progress = Progress::open(&kept, "a".into()).unwrap();
        progress.batches = 7;
        progress.save(&kept).unwrap();
        assert_eq!(Progress::open(&kept, "a".into()).unwrap().batches, 7);
        assert!(Progress::open(&kept, "b".into()).is_err());
        assert!(Progress::open(dir.path(), "a".into()).is_err());
    }
}
