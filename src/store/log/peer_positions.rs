//! Stores the highest vote and log index that each of the other nodes has reported.
//!
//! A node that starts from an old copy of its data directory has lost votes and entries that others rely on, and its
//! own disk does not show the loss. It detects the loss by asking its peers for these positions. It then stores
//! the position that it has lost under its own id, so that it still knows after a restart.
//!
//! Invariants:
//! 1. The position stored for a node only grows, and was once durable on that node's disk.
//! 2. The positions are only advisory: losing the file, or its last minute of updates, only weakens this check.
//! 3. The file lists at most `NODES_MAX` nodes.
//! 4. The file records its own inode and creation time, so a copy can be detected. Until
//!    [`PeerLogPositions::adopt`], a copy is written with values that do not match, so it is detected after a restart too.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;

use super::atomic_file;
use super::directory_ids::NODES_MAX;
use super::high_water_mark::Witnessed;
use punctual_base::fault::Fault;

const FORMAT: u8 = 0xAA;
const VERSION: u8 = 2;

#[derive(Default)]
struct PeerPositionsState {
    logs: BTreeMap<u64, Witnessed>,
    /// Whether there are changes that have not been written to the file.
    is_dirty: bool,
    is_copy: bool,
}

/// The last known log positions of the other nodes.
#[derive(Default)]
pub struct PeerLogPositions {
    /// Path of the file, or `None` to keep the positions only in memory. Locked while the file is written.
    path: Mutex<Option<PathBuf>>,
    known: Mutex<PeerPositionsState>,
}

/// Returns a number that differs between a file and its copies. The inode alone is not enough, because the inode of a
/// deleted file is reused immediately.
fn file_identity(file: io::Result<Metadata>) -> u64 {
    let Ok(file) = file else { return 0 };
    let created = file.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    file.ino().rotate_left(40)
        ^ created.as_secs().rotate_left(30)
        ^ u64::from(created.subsec_nanos())
}

fn encode(mark: u64, logs: &BTreeMap<u64, Witnessed>) -> Vec<u8> {
    atomic_file::seal(FORMAT, VERSION, |w| {
        w.u64(mark);
        w.count(logs.len());
        for (node, log) in logs {
            w.u64(*node);
            log.put(w);
        }
    })
}

fn decode(bytes: &[u8]) -> Result<(u64, BTreeMap<u64, Witnessed>), Fault> {
    let what = "the file `remembered` (the other nodes' last known log positions)";
    let mut r = atomic_file::unseal(bytes, FORMAT, VERSION, what)?;
    let (mark, mut logs) = (r.u64()?, BTreeMap::new());
    for _ in 0..r.count(10)? {
        logs.insert(r.u64()?, Witnessed::take(&mut r)?);
    }
    r.end()?;
    Ok((mark, logs))
}

impl PeerLogPositions {
    /// Reads the file in `directory`, if it exists. A damaged file is replaced with an empty one. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn open(directory: &Path) -> Result<Self, Fault> {
        let path = directory.join("remembered");
        let read = atomic_file::read(&path)?.and_then(|bytes| decode(&bytes).ok());
        let known = PeerPositionsState {
            is_dirty: read.is_none(),
            is_copy: read
                .as_ref()
                .is_some_and(|(own, _)| *own != file_identity(fs::metadata(&path))),
            logs: read.unwrap_or_default().1,
        };
        let remembered = Self {
            path: Mutex::new(Some(path)),
            known: Mutex::new(known),
        };
        remembered.write()?;
        Ok(remembered)
    }

    /// Creates an in-memory instance that reports a copied data directory. The simulation uses it.
    #[must_use]
    pub fn simulated_copy() -> Self {
        let remembered = Self::default();
        remembered.known.lock().is_copy = true;
        remembered
    }

    /// Whether the data directory was copied file by file. A copy made from a whole-disk image is not detected.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.known.lock().is_copy
    }

    /// Accepts the copy as the node's data directory. The next [`Self::write`] saves this.
    pub fn adopt(&self) {
        let mut known = self.known.lock();
        (known.is_copy, known.is_dirty) = (false, true);
    }

    /// Returns the highest vote and log index that `node` has reported.
    #[must_use]
    pub fn position_of(&self, node: u64) -> Witnessed {
        let known = self.known.lock();
        known.logs.get(&node).copied().unwrap_or_default()
    }

    /// Records the log position that `node` reported. The next [`Self::write`] saves it.
    pub fn record(&self, node: u64, log: Witnessed) {
        let mut known = self.known.lock();
        let before = known.logs.get(&node).copied();
        if before.is_none() && known.logs.len() >= NODES_MAX {
            return;
        }
        let now = before.unwrap_or_default().merge_max(log);
        if before != Some(now) {
            known.logs.insert(node, now);
            known.is_dirty = true;
        }
    }

    /// Writes the file if there are unsaved changes. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn write(&self) -> Result<(), Fault> {
        let path = self.path.lock();
        let Some(path) = path.as_ref() else {
            return Ok(());
        };
        let (logs, is_copy) = {
            let mut known = self.known.lock();
            if !std::mem::take(&mut known.is_dirty) {
                return Ok(());
            }
            (known.logs.clone(), known.is_copy)
        };
        atomic_file::replace_with(path, |file| {
            let own = file_identity(file.metadata());
            encode(if is_copy { !own } else { own }, &logs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogVote;

    fn log(term: u64, last: u64) -> Witnessed {
        let vote = LogVote {
            term,
            leader: 1,
            committed: true,
        };
        Witnessed {
            vote: Some(vote),
            last: Some(last),
        }
    }

    #[test]
    fn highest_position_of_each_node_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let remembered = PeerLogPositions::open(dir.path()).expect("a first start");
        assert_eq!(remembered.position_of(2), Witnessed::default());
        remembered.record(2, log(3, 100));
        remembered.record(2, log(4, 50));
        remembered.record(3, log(1, 7));
        remembered.write().expect("written");
        remembered.record(3, log(1, 8));
        let again = PeerLogPositions::open(dir.path()).expect("a second start");
        assert_eq!(
            (again.position_of(2), again.position_of(3)),
            (log(4, 100), log(1, 7))
        );
    }

    #[test]
    fn a_copied_file_is_detected_until_it_is_adopted() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let open = |n: usize| PeerLogPositions::open(dirs[n].path()).expect("a start");
        assert!(!open(0).is_copy());
        let [from, to] = dirs.each_ref().map(|dir| dir.path().join("remembered"));
        fs::copy(from, to).expect("a copy");
        let copy = open(1);
        copy.record(2, log(3, 100));
        copy.write().expect("no error");
        assert!(!open(0).is_copy() && open(1).is_copy());
        assert_eq!(open(1).position_of(2), log(3, 100));
        copy.adopt();
        copy.write().expect("written");
        assert!(!open(1).is_copy());
    }

    #[test]
    fn a_damaged_file_is_reset() {
        let dir = tempfile::tempdir().expect("a directory");
        let remembered = PeerLogPositions::open(dir.path()).expect("a first start");
        remembered.record(2, log(3, 100));
        remembered.write().expect("written");
        let path = dir.path().join("remembered");
        let good = std::fs::read(&path).expect("the file");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).expect("written");
            let again = PeerLogPositions::open(dir.path()).expect("it starts");
            assert_eq!(again.position_of(2), Witnessed::default(), "byte {at}");
        }
    }
}
