//! Keeps what a node must know when its databases are damaged, in the files `damaged` and `members`.
//!
//! Invariants:
//! 1. The saved membership is the one that was in effect at the saved position, and that position was committed.
//! 2. The saved position never decreases.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use parking_lot::Mutex;
use punctual_base::framing::fields::{Reader, Writer};

use super::{Position, atomic_file};
use punctual_base::fault::Fault;

pub const DAMAGED_FILE: &str = "damaged";
pub const MEMBERS_FILE: &str = "members";
const FORMAT: u8 = 0xAC;
const VERSION: u8 = 1;

/// The part of a data directory that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedPart {
    /// Only the state machine's data is damaged. The node still has its vote and all its log entries, so it may vote.
    State,
    /// The Raft log, the vote, the `witness` file (the log's high-water mark) or the node's identity. The node must not
    /// vote.
    Log,
    /// The data cannot be used, but it may be intact: the cause could be a wrong mount, for example. The node must
    /// neither vote nor repair itself.
    Unproven,
}

/// Damage that a node has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub part: DamagedPart,
    /// The error, for the operator.
    pub why: String,
}

impl Damage {
    #[must_use]
    pub fn render(&self) -> String {
        let part = match self.part {
            DamagedPart::State => "state",
            DamagedPart::Log => "log",
            DamagedPart::Unproven => "unproven",
        };
        format!("{part}: {}", self.why)
    }

    /// Parses the text that [`Self::render`] writes. Any other text yields `DamagedPart::Unproven`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (part, why) = match text.split_once(": ") {
            Some(("state", why)) => (DamagedPart::State, why),
            Some(("log", why)) => (DamagedPart::Log, why),
            Some(("unproven", why)) => (DamagedPart::Unproven, why),
            _ => (DamagedPart::Unproven, "the file `damaged` cannot be read"),
        };
        let why = why.to_owned();
        Self { part, why }
    }
}

/// The cluster's members at one log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedMembers {
    /// The Raft id of the node that saved this list of members.
    pub node: u64,
    /// The cluster's id, or 0 if the node did not know it yet. The id is normally read from the file `births`, and this
    /// copy is used if that file is damaged.
    pub cluster: u64,
    pub position: Position,
    /// The position of the log entry that set the membership, and the encoded membership.
    pub membership: (Position, Bytes),
}

impl SavedMembers {
    fn encode(&self) -> Vec<u8> {
        let put = |w: &mut Writer, at: &Position| {
            w.u64(at.term);
            w.u64(at.leader);
            w.u64(at.index);
        };
        atomic_file::seal(FORMAT, VERSION, |w| {
            w.u64(self.node);
            w.u64(self.cluster);
            put(w, &self.position);
            put(w, &self.membership.0);
            w.bytes(&self.membership.1);
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let take = |r: &mut Reader| {
            Ok::<_, Fault>(Position {
                term: r.u64()?,
                leader: r.u64()?,
                index: r.u64()?,
            })
        };
        let mut r = atomic_file::unseal(bytes, FORMAT, VERSION, "the file `members`")?;
        Ok(Self {
            node: r.u64()?,
            cluster: r.u64()?,
            position: take(&mut r)?,
            membership: (take(&mut r)?, r.bytes()?),
        })
    }
}

/// A node's record of any damage to its data, and of its cluster's members. `RecoveryFiles::default()` keeps both in
/// memory and writes no files.
#[derive(Default)]
pub struct RecoveryFiles {
    /// The directory of the files. This lock is held during each write. It is separate from the locks on the cached
    /// values, so that readers never wait for the disk.
    directory: Mutex<Option<PathBuf>>,
    damage: Mutex<Option<Damage>>,
    members: Mutex<Option<SavedMembers>>,
}

impl RecoveryFiles {
    /// Reads the files `damaged` and `members` in `directory`. A corrupt `members` file is treated as missing, because
    /// the state machine also stores the membership. Blocks on the disk.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn open(directory: &Path) -> Result<Self, Fault> {
        let damage = atomic_file::read(&directory.join(DAMAGED_FILE))?;
        let members = atomic_file::read(&directory.join(MEMBERS_FILE))?;
        Ok(Self {
            directory: Mutex::new(Some(directory.to_owned())),
            damage: Mutex::new(damage.map(|it| Damage::parse(&String::from_utf8_lossy(&it)))),
            members: Mutex::new(members.and_then(|it| SavedMembers::decode(&it).ok())),
        })
    }

    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        self.damage.lock().clone()
    }

    /// Records `damage` if no damage is recorded yet, or if the recorded damage affects only the state and `damage` is
    /// of a more serious kind. Blocks on the disk.
    ///
    /// # Errors
    /// [`Fault::Storage`]. This process remembers the damage anyway.
    pub fn note_damage(&self, damage: &Damage) -> Result<(), Fault> {
        let directory = self.directory.lock();
        let known = self.damage().map(|it| it.part);
        if known.is_some_and(|part| part != DamagedPart::State || part == damage.part) {
            return Ok(());
        }
        *self.damage.lock() = Some(damage.clone());
        directory.as_ref().map_or(Ok(()), |directory| {
            atomic_file::replace(&directory.join(DAMAGED_FILE), damage.render().as_bytes())
        })
    }

    /// Clears the record of damage to the state machine's data, after a snapshot has replaced that data. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn forget_damaged_state(&self) -> Result<(), Fault> {
        let directory = self.directory.lock();
        let is_state = |it: &mut Damage| it.part == DamagedPart::State;
        let forgotten = self.damage.lock().take_if(is_state);
        let path = directory.as_ref().map(|it| it.join(DAMAGED_FILE));
        match path.filter(|path| forgotten.is_some() && path.exists()) {
            Some(path) => std::fs::remove_file(&path)
                .map_err(|error| Fault::storage(format!("remove {}", path.display()), error)),
            None => Ok(()),
        }
    }

    #[must_use]
    pub fn members(&self) -> Option<SavedMembers> {
        self.members.lock().clone()
    }

    /// Saves `members`, unless this node has already saved the same or a later membership. Blocks on the disk.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn save_members(&self, members: SavedMembers) -> Result<(), Fault> {
        let directory = self.directory.lock();
        let is_newer = |it: SavedMembers| {
            let order = |it: &SavedMembers| (it.position.index, it.cluster != 0);
            it.node == members.node && order(&it) >= order(&members)
        };
        if self.members().is_some_and(is_newer) {
            return Ok(());
        }
        if let Some(directory) = directory.as_ref() {
            atomic_file::replace(&directory.join(MEMBERS_FILE), &members.encode())?;
        }
        *self.members.lock() = Some(members);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_survives_a_restart_and_only_gets_worse() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RecoveryFiles::open(dir.path()).unwrap();
        let [state, log] = ["state: a: b", "log: c"].map(Damage::parse);
        open().note_damage(&state).unwrap();
        assert_eq!(open().damage(), Some(state.clone()));
        open().forget_damaged_state().unwrap();
        assert_eq!(open().damage(), None);
        for damage in [&state, &log, &state] {
            open().note_damage(damage).unwrap();
        }
        open().forget_damaged_state().unwrap();
        assert_eq!(open().damage(), Some(log));
        std::fs::write(dir.path().join(DAMAGED_FILE), "stat\u{1}: a").unwrap();
        assert_eq!(open().damage().unwrap().part, DamagedPart::Unproven);
    }

    #[test]
    fn members_never_go_back_and_a_damaged_list_counts_as_missing() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RecoveryFiles::open(dir.path()).unwrap();
        let at = |index| {
            let position = Position {
                term: 2,
                leader: 1,
                index,
            };
            SavedMembers {
                node: 3,
                cluster: 7,
                position,
                membership: (position, Bytes::from_static(b"members")),
            }
        };
        for index in [5, 9, 7] {
            open().save_members(at(index)).unwrap();
        }
        assert_eq!(open().members(), Some(at(9)));
        std::fs::write(dir.path().join(MEMBERS_FILE), "something else").unwrap();
        assert_eq!(open().members(), None);
    }
}
