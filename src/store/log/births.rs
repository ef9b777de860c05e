//! Which data directory each node number belongs to.
//!
//! Purpose: a node whose disk was lost must not come back empty under its old number: it has forgotten its votes and
//! what it acknowledged, and others count on both. So every data directory draws a random number when it is first used,
//! its *birth*, and every node keeps the births of the nodes it has met. Beside them stands the number of its cluster.
//! Callers: `node` opens it at start; `raft::net` compares births in every handshake.
//! Invariants:
//! 1. The own birth is on disk before anybody is told of it, and never changes.
//! 2. The first birth met under a number is kept for ever, also after that node was removed. Only members are met.
//! 3. At most [`NODES_MAX`] numbers are kept.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::durable;
use punctual_base::fault::Fault;

/// Node numbers kept; a cluster has nine members at most, and a number is used up only when a machine is replaced.
pub const NODES_MAX: usize = 10_000;

const HEAD: &str = "punctual births 1";

/// What a node says of its birth, compared with what is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// The one that is known, or the first under this number.
    Same,
    /// Another data directory than the one that is known under this number.
    Other,
}

/// Everything in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Known {
    own: u64,
    /// 0: none yet. Written when it is there, so that earlier files stay as they are; the same holds for `members_at`.
    cluster: u64,
    members_at: u64,
    nodes: BTreeMap<u64, u64>,
}

/// The births that one node knows, its own included.
pub struct Births {
    /// `None` keeps them in memory only.
    path: Option<PathBuf>,
    own: u64,
    is_new: bool,
    known: Mutex<Known>,
}

impl Known {
    fn render(&self) -> String {
        let mut text = format!("{HEAD}\nown {:016x}\n", self.own);
        // Writing to a string cannot fail.
        if self.cluster != 0 {
            let _infallible = writeln!(text, "cluster {:016x}", self.cluster);
        }
        if self.members_at != 0 {
            let _infallible = writeln!(text, "members {}", self.members_at);
        }
        for (node, birth) in &self.nodes {
            let _infallible = writeln!(text, "node {node} {birth:016x}");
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
                    let (node, birth) = rest.split_once(' ')?;
                    known.nodes.insert(node.parse().ok()?, hex(birth)?);
                }
                _ => {}
            }
        }
        // Whatever was edited, cut or repeated renders to another text.
        (known.render() == text).then_some(known)
    }
}

impl Births {
    /// Reads the file in `directory`, or begins one with `draw`, a random number. Blocks.
    ///
    /// # Errors
    /// [`Fault::Corrupt`], [`Fault::UnknownFormat`], [`Fault::Storage`].
    pub fn open(directory: &Path, draw: u64) -> Result<Self, Fault> {
        let path = directory.join("births");
        let (known, is_new) = match durable::read(&path)? {
            Some(bytes) => {
                let corrupt = || Fault::corrupt(format!("{} is damaged", path.display()));
                let text = String::from_utf8(bytes).map_err(|_| corrupt())?;
                if text.lines().next() != Some(HEAD) {
                    return Err(Fault::UnknownFormat(path.display().to_string()));
                }
                (Known::parse(&text).ok_or_else(corrupt)?, false)
            }
            None => {
                let known = Known {
                    // Zero means "unknown" in a handshake.
                    own: draw.max(1),
                    ..Known::default()
                };
                durable::replace(&path, known.render().as_bytes())?;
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

    /// Births that are forgotten with the process, for tests.
    #[must_use]
    pub fn in_memory(own: u64) -> Self {
        let known = Known {
            own,
            ..Known::default()
        };
        Self {
            path: None,
            own,
            is_new: true,
            known: Mutex::new(known),
        }
    }

    /// This node's own.
    #[must_use]
    pub const fn own(&self) -> u64 {
        self.own
    }

    /// Whether this start drew it.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    /// What is known of `node`.
    #[must_use]
    pub fn of(&self, node: u64) -> Option<u64> {
        self.known.lock().nodes.get(&node).copied()
    }

    /// The largest number that is known and was not drawn.
    #[must_use]
    pub fn last_node(&self) -> Option<u64> {
        self.known
            .lock()
            .nodes
            .range(..=1_000_000)
            .next_back()
            .map(|(node, _)| *node)
    }

    /// The number that this directory's cluster drew; 0 as long as it is not known.
    #[must_use]
    pub fn cluster(&self) -> u64 {
        self.known.lock().cluster
    }

    /// The newest list of members by which somebody was met: the log entry that made it.
    #[must_use]
    pub fn members_at(&self) -> u64 {
        self.known.lock().members_at
    }

    /// Notes the cluster of this directory; the first one stays. Durable on return. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn belong_to(&self, cluster: u64) -> Result<(), Fault> {
        let mut known = self.known.lock();
        if known.cluster != 0 {
            return Ok(());
        }
        let next = Known {
            cluster,
            ..known.clone()
        };
        self.replace(&mut known, next)
    }

    /// Compares, and keeps the birth of a node that is met for the first time, a member by the list of entry `members_at`:
    /// durable on return. Blocks then.
    ///
    /// # Errors
    /// [`Fault::Storage`]; [`Fault::Invariant`] for one number too many.
    pub fn meet(&self, node: u64, birth: u64, members_at: u64) -> Result<Met, Fault> {
        let mut known = self.known.lock();
        match known.nodes.get(&node) {
            Some(before) if *before == birth => return Ok(Met::Same),
            Some(_) => return Ok(Met::Other),
            None => {}
        }
        if known.nodes.len() >= NODES_MAX {
            return Err(Fault::invariant("too many node numbers were used"));
        }
        let mut next = known.clone();
        next.nodes.insert(node, birth);
        next.members_at = next.members_at.max(members_at);
        self.replace(&mut known, next)?;
        Ok(Met::Same)
    }

    fn replace(&self, known: &mut Known, next: Known) -> Result<(), Fault> {
        if let Some(path) = &self.path {
            durable::replace(path, next.render().as_bytes())?;
        }
        *known = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_birth_under_a_number_stays_also_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let births = Births::open(dir.path(), 7).expect("a first start");
        assert!(births.is_new());
        assert_eq!(births.meet(2, 20, 0).expect("met"), Met::Same);
        assert_eq!(births.meet(3, 30, 7).expect("met"), Met::Same);
        births.belong_to(99).expect("noted");
        births.belong_to(98).expect("the first one stays");
        let again = Births::open(dir.path(), 8).expect("a second start");
        assert_eq!((again.own(), again.is_new()), (7, false));
        assert_eq!(again.meet(2, 20, 0).expect("met"), Met::Same);
        assert_eq!(again.meet(3, 31, 9).expect("met"), Met::Other);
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
        let births = Births::open(dir.path(), 8).expect("readable");
        assert_eq!(
            (births.own(), births.of(2), births.cluster()),
            (7, Some(20), 0)
        );
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let births = Births::open(dir.path(), 7).expect("a first start");
        births.meet(2, 20, 5).expect("met");
        births.belong_to(99).expect("noted");
        let path = dir.path().join("births");
        let good = std::fs::read(&path).expect("the file");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).expect("written");
            assert!(Births::open(dir.path(), 8).is_err(), "byte {at}");
        }
    }
}
