//! Records which data directory belongs to each node id, and the cluster's id, in the file `births`.
//!
//! A node that lost its disk must not return under its old id, because it has forgotten its votes and acknowledged
//! entries. So each data directory gets a random id on first use, and nodes compare these ids in every handshake.
//!
//! Invariants:
//! 1. A directory's own id is on disk before it is sent to any node, and never changes.
//! 2. The first directory id seen for a node is kept forever, even after that node is removed. Only members are
//!    recorded.
//! 3. At most [`NODES_MAX`] nodes are recorded.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::atomic_file;
use super::format_line::is_newer_format;
use punctual_base::fault::Fault;

/// Maximum number of recorded nodes. A cluster has at most nine members, and only replacing a machine uses up an id.
pub const NODES_MAX: usize = 10_000;

const HEAD: &str = "punctual births 1";

/// The result of comparing a node's data directory id with the recorded one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryIdMatch {
    /// The id matches, or is the first one seen for this node.
    Same,
    /// A different data directory is recorded for this node.
    Other,
}

/// The contents of the file of data directory ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DirectoryIdFile {
    own: u64,
    /// The cluster's id, or 0 if unknown. Like `members_at`, it is left out of the file while 0, so that older files
    /// stay valid.
    cluster: u64,
    members_at: u64,
    nodes: BTreeMap<u64, u64>,
}

/// The data directory ids of this node and of the members that it has seen.
pub struct DirectoryIds {
    /// The file's path, or `None` to keep the ids only in memory.
    path: Option<PathBuf>,
    own: u64,
    is_new: bool,
    known: Mutex<DirectoryIdFile>,
}

impl DirectoryIdFile {
    fn render(&self) -> String {
        let mut text = format!("{HEAD}\nown {:016x}\n", self.own);
        // Writing to a string cannot fail.
        if self.cluster != 0 {
            let _infallible = writeln!(text, "cluster {:016x}", self.cluster);
        }
        if self.members_at != 0 {
            let _infallible = writeln!(text, "members {}", self.members_at);
        }
        for (node, directory_id) in &self.nodes {
            let _infallible = writeln!(text, "node {node} {directory_id:016x}");
        }
        let sum = xxh3_64(text.as_bytes());
        let _infallible = writeln!(text, "checksum {sum:016x}");
        text
    }

    fn parse(text: &str) -> Option<Self> {
        let hex = |digits: &str| u64::from_str_radix(digits, 16).ok();
        let mut known = Self::default();
        for line in text.lines().skip(1) {
            let (word, rest) = line.split_once(' ')?;
            match word {
                "own" => known.own = hex(rest)?,
                "cluster" => known.cluster = hex(rest)?,
                "members" => known.members_at = rest.parse().ok()?,
                "node" => {
                    let (node, directory_id) = rest.split_once(' ')?;
                    known.nodes.insert(node.parse().ok()?, hex(directory_id)?);
                }
                _ => {}
            }
        }
        // Render the result again and compare, which detects any edited, missing or repeated line.
        (known.render() == text).then_some(known)
    }
}

impl DirectoryIds {
    /// Reads the file in `directory`, or creates it with the random number `draw` as this directory's id. Blocks.
    ///
    /// # Errors
    /// [`Fault::Corrupt`], [`Fault::UnknownFormat`], [`Fault::Storage`].
    pub fn open(directory: &Path, draw: u64) -> Result<Self, Fault> {
        let path = directory.join("births");
        let (known, is_new) = match atomic_file::read(&path)? {
            Some(bytes) => {
                let corrupt = || Fault::corrupt(format!("{} is damaged", path.display()));
                let text = String::from_utf8(bytes).map_err(|_| corrupt())?;
                if is_newer_format(&text, HEAD) {
                    return Err(Fault::UnknownFormat(path.display().to_string()));
                }
                (DirectoryIdFile::parse(&text).ok_or_else(corrupt)?, false)
            }
            None => {
                let known = DirectoryIdFile {
                    // Zero means "unknown" in a handshake.
                    own: draw.max(1),
                    ..DirectoryIdFile::default()
                };
                atomic_file::replace(&path, known.render().as_bytes())?;
                (known, true)
            }
        };
        Ok(Self {
            path: Some(path),
            own: known.own,
            is_new,
            known: Mutex::new(known),
        })
    }

    /// Creates an instance without a file, for tests.
    #[must_use]
    pub fn in_memory(own: u64) -> Self {
        let known = DirectoryIdFile {
            own,
            ..DirectoryIdFile::default()
        };
        Self {
            path: None,
            own,
            is_new: true,
            known: Mutex::new(known),
        }
    }

    /// This node's data directory id.
    #[must_use]
    pub const fn own(&self) -> u64 {
        self.own
    }

    /// Whether this process generated the directory's id.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    /// The recorded data directory id of `node`.
    #[must_use]
    pub fn of(&self, node: u64) -> Option<u64> {
        self.known.lock().nodes.get(&node).copied()
    }

    /// The largest recorded node id, ignoring the generated ids of replacement nodes.
    #[must_use]
    pub fn last_node(&self) -> Option<u64> {
        self.known
            .lock()
            .nodes
            .range(..=1_000_000)
            .next_back()
            .map(|(node, _)| *node)
    }

    /// The id of this directory's cluster, or 0 if it is not known yet.
    #[must_use]
    pub fn cluster(&self) -> u64 {
        self.known.lock().cluster
    }

    /// Log index of the newest membership under which a node was recorded.
    #[must_use]
    pub fn members_at(&self) -> u64 {
        self.known.lock().members_at
    }

    /// Records this directory's cluster id, unless it already has one. Durable on return. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn set_cluster(&self, cluster: u64) -> Result<(), Fault> {
        let mut known = self.known.lock();
        if known.cluster != 0 {
            return Ok(());
        }
        let next = DirectoryIdFile {
            cluster,
            ..known.clone()
        };
        self.replace(&mut known, next)
    }

    /// Compares a node's data directory id with the recorded one. For a new node, durably records the id, which blocks.
    /// `members_at` is the log index of a membership that includes the node.
    ///
    /// # Errors
    /// [`Fault::Storage`]; [`Fault::Invariant`] if [`NODES_MAX`] is reached.
    pub fn check_or_record(
        &self,
        node: u64,
        directory_id: u64,
        members_at: u64,
    ) -> Result<DirectoryIdMatch, Fault> {
        let mut known = self.known.lock();
        match known.nodes.get(&node) {
            Some(before) if *before == directory_id => return Ok(DirectoryIdMatch::Same),
            Some(_) => return Ok(DirectoryIdMatch::Other),
            None => {}
        }
        if known.nodes.len() >= NODES_MAX {
            return Err(Fault::invariant("too many node numbers were used"));
        }
        let mut next = known.clone();
        next.nodes.insert(node, directory_id);
        next.members_at = next.members_at.max(members_at);
        self.replace(&mut known, next)?;
        Ok(DirectoryIdMatch::Same)
    }

    fn replace(&self, known: &mut DirectoryIdFile, next: DirectoryIdFile) -> Result<(), Fault> {
        if let Some(path) = &self.path {
            atomic_file::replace(path, next.render().as_bytes())?;
        }
        *known = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_directory_id_of_a_node_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory_ids = DirectoryIds::open(dir.path(), 7).expect("a first start");
        assert!(directory_ids.is_new());
        assert_eq!(
            directory_ids.check_or_record(2, 20, 0).expect("met"),
            DirectoryIdMatch::Same
        );
        assert_eq!(
            directory_ids.check_or_record(3, 30, 7).expect("met"),
            DirectoryIdMatch::Same
        );
        directory_ids.set_cluster(99).expect("noted");
        directory_ids.set_cluster(98).expect("the first one stays");
        let again = DirectoryIds::open(dir.path(), 8).expect("a second start");
        assert_eq!((again.own(), again.is_new()), (7, false));
        assert_eq!(
            again.check_or_record(2, 20, 0).expect("met"),
            DirectoryIdMatch::Same
        );
        assert_eq!(
            again.check_or_record(3, 31, 9).expect("met"),
            DirectoryIdMatch::Other
        );
        assert_eq!((again.of(3), again.last_node()), (Some(30), Some(3)));
        assert_eq!((again.cluster(), again.members_at()), (99, 7));
    }

    #[test]
    fn a_file_from_before_clusters_had_numbers_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let text = "punctual births 1\nown 0000000000000007\nnode 2 0000000000000014\n";
        let sum = xxh3_64(text.as_bytes());
        let text = format!("{text}checksum {sum:016x}\n");
        std::fs::write(dir.path().join("births"), text).expect("written");
        let directory_ids = DirectoryIds::open(dir.path(), 8).expect("readable");
        assert_eq!(
            (
                directory_ids.own(),
                directory_ids.of(2),
                directory_ids.cluster()
            ),
            (7, Some(20), 0)
        );
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory_ids = DirectoryIds::open(dir.path(), 7).expect("a first start");
        directory_ids.check_or_record(2, 20, 5).expect("met");
        directory_ids.set_cluster(99).expect("noted");
        let path = dir.path().join("births");
        let good = std::fs::read(&path).expect("the file");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).expect("written");
            assert!(DirectoryIds::open(dir.path(), 8).is_err(), "byte {at}");
        }
    }

    #[test]
    fn the_node_past_the_limit_is_an_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory_ids = DirectoryIds::open(dir.path(), 7).expect("a first start");
        let earlier = (1..10_000).map(|node| (node, node));
        directory_ids.known.lock().nodes.extend(earlier);
        assert!(directory_ids.check_or_record(10_000, 1, 0).is_ok());
        assert!(directory_ids.check_or_record(10_001, 1, 0).is_err());
        let again = DirectoryIds::open(dir.path(), 8).expect("a second start");
        assert_eq!(again.last_node(), Some(10_000));
    }
}
