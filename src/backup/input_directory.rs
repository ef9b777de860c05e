//! Presents a tar archive or a stopped node's data directory as a backup directory, which `check` and `restore` read.

use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;

use super::check::{CACHE_BYTES, MEMTABLE_BYTES, PIECE, manifest, read_file};
use super::{Incoming, RestoreError};
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_calendar::ZoneData;
use punctual_node::DataDir;
use punctual_rocks::log::RocksLog;
use punctual_rocks::{RocksResourceLimits, RocksStore};
use punctual_state::backup::archive::ArchiveWriter;
use punctual_state::backup::manifest::{FOLDER, Manifest, NAME};
use punctual_state::memory::MemoryState;
use punctual_state::replica::{Replica, log_index_of};
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::StateStore;
use punctual_store::log::identity::NodeIdentity;
use punctual_store::log::{LogStore, divergence_marker};

/// The name prefix of the temporary directories that hold a copy of a backup.
const TEMPORARY: &str = "punctual-backup-copy-";

/// A backup directory. A temporary one is deleted when this value is dropped.
#[derive(Debug)]
pub struct Source {
    pub path: PathBuf,
    _temporary: Option<Temporary>,
}

impl Source {
    /// Opens a backup's directory, its tar archive or a stopped node's data directory. The last two are copied to `TMPDIR`.
    ///
    /// # Errors
    /// If `path` is unreadable or damaged, or a node is using it.
    pub fn open(path: &Path) -> Result<Self, RestoreError> {
        let node = match path.is_dir() {
            true => NodeIdentity::read(path)?,
            false => None,
        };
        if path.is_dir() && node.is_none() {
            return Ok(Self {
                path: path.to_owned(),
                _temporary: None,
            });
        }
        let temporary = temporary_directory()?;
        let unpacked = match node {
            Some(node) => {
                reject_links(path, true)?;
                back_up_node(&DataDir::lock(path)?, node.cluster, temporary.path())?
            }
            None => unpack(path, temporary.path()).map_err(|fault| match fault {
                Fault::Corrupt(why) => Fault::corrupt(format!(
                    "{}: {why}. If the file is compressed or encrypted, undo that first. If you packed it yourself, unpack it \
                     and name the directory. Otherwise use another backup",
                    path.display()
                )),
                other => other,
            })?,
        };
        Ok(Self {
            path: unpacked,
            _temporary: Some(temporary),
        })
    }

    /// Copies a backup to a private temporary directory, so that nobody can change or add a file after its signature is
    /// checked. If the backup is a directory, only the manifest and the files that it lists are copied.
    pub(crate) fn private_copy(path: &Path) -> Result<Self, RestoreError> {
        if !path.is_dir() {
            return Self::open(path);
        }
        let (manifest, temporary) = (manifest(path)?, temporary_directory()?);
        let unwritable = |e| Fault::storage("copy the backup to TMPDIR", e);
        let folder = temporary.path().join(FOLDER);
        fs::create_dir(&folder).map_err(unwritable)?;
        for listed in &manifest.files {
            let mut copy = File::create_new(folder.join(&listed.name)).map_err(unwritable)?;
            read_file(path, listed, |it| copy.write_all(it).map_err(unwritable))?;
        }
        fs::write(temporary.path().join(NAME), manifest.render()).map_err(unwritable)?;
        Ok(Self {
            path: temporary.path().to_owned(),
            _temporary: Some(temporary),
        })
    }
}

pub(crate) fn is_data_directory(path: &Path) -> bool {
    path.is_dir() && !path.join(NAME).exists() && matches!(NodeIdentity::read(path), Ok(Some(_)))
}

/// Fails if a data directory contains a symbolic link. Opening a data directory writes to its files, often as root, so
/// a link could redirect those writes to any file. A top-level link to a directory is allowed, so that the state or the
/// log can be on another disk.
fn reject_links(directory: &Path, is_top: bool) -> Result<(), Fault> {
    // Skip an unreadable directory, such as `lost+found`: the node cannot open files in it either.
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_symlink() && !(is_top && path.is_dir()) {
            return Err(Fault::corrupt(format!(
                "{} is a symbolic link, which no node creates; remove it, or use another data directory or a backup",
                path.display()
            )));
        }
        if path.is_dir() {
            reject_links(&path, false)?;
        }
    }
    Ok(())
}

/// A temporary directory, which is locked for as long as its process uses it.
#[derive(Debug)]
struct Temporary {
    directory: TempDir,
    _lock: File,
}

impl Temporary {
    fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Creates a temporary directory that only its owner can read, because it will hold payloads.
fn temporary_directory() -> Result<Temporary, Fault> {
    remove_abandoned(&std::env::temp_dir());
    let failed = |e| Fault::storage("create a directory in TMPDIR", e);
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let created = tempfile::Builder::new()
        .prefix(TEMPORARY)
        .permissions(private)
        .tempdir();
    let directory = created.map_err(failed)?;
    let lock = File::open(directory.path()).map_err(failed)?;
    // Locking can fail if the file system does not support it. That is safe, because `remove_abandoned` deletes only
    // the directories that it can lock.
    let _may_be_unsupported = lock.lock();
    Ok(Temporary {
        directory,
        _lock: lock,
    })
}

/// Deletes the temporary backup copies that this user's interrupted commands left in `parent`, because a retry needs
/// the disk space.
fn remove_abandoned(parent: &Path) {
    let user = nix::unistd::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        // Keep empty directories, because another command may have just created one and not locked
        // it yet.
        let is_abandoned = entry.file_name().to_string_lossy().starts_with(TEMPORARY)
            && entry
                .metadata()
                .is_ok_and(|it| it.is_dir() && it.uid() == user)
            && fs::read_dir(&path).is_ok_and(|mut it| it.next().is_some())
            && File::open(&path).is_ok_and(|it| it.try_lock().is_ok());
        if is_abandoned {
            let _stays = fs::remove_dir_all(path);
        }
    }
}

fn unpack(archive: &Path, to: &Path) -> Result<PathBuf, Fault> {
    let unreadable = |e| Fault::storage(format!("read {}", archive.display()), e);
    let mut file = File::open(archive).map_err(unreadable)?;
    let (mut incoming, mut buffer) = (Incoming::begin(to)?, vec![0; PIECE]);
    while let count @ 1.. = file.read(&mut buffer).map_err(unreadable)? {
        incoming.take(buffer.get(..count).unwrap_or_default())?;
    }
    Ok(incoming.finish()?.0)
}

fn back_up_node(data: &DataDir, cluster: String, to: &Path) -> Result<PathBuf, Fault> {
    divergence_marker::check(data.path())?;
    // Replay the Raft log on a copy of the state. The log may have uncommitted entries, which must not reach the node's
    // own state in case its cluster recovers.
    let copy = temporary_directory()?;
    let replica = Replica::open(Arc::new(copy_state(data.path(), copy.path())?))?;
    replay_log(data.path(), &replica)?;
    let checkpoint = replica.store().checkpoint()?;
    let state = MemoryState::load(checkpoint.view()?.as_ref())?;
    if state.applied.position.is_none() {
        let what = format!(
            "the node in {} has no data; use another node or a backup",
            data.path().display()
        );
        return Err(Fault::corrupt(what));
    }
    let manifest = Manifest {
        cluster,
        cluster_id: state.cluster.id,
        index: log_index_of(&state),
        log_time: state.cluster.corrections.shown(state.applied.now),
        taken_at: state.cluster.corrections.shown(state.applied.now),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        level: state.cluster.level(),
        zones: match &state.calendar_data.zones.active {
            Some(zones) => zones.release.name.clone(),
            None => ZoneData::bundled().release().to_owned(),
        },
        files: Vec::new(),
    };
    let (mut archive, mut incoming) = (
        ArchiveWriter::new(checkpoint, manifest),
        Incoming::begin(to)?,
    );
    while let Some(chunk) = archive.next_chunk()? {
        incoming.take(&chunk)?;
    }
    Ok(incoming.finish()?.0)
}

fn copy_state(from: &Path, to: &Path) -> Result<RocksStore, Fault> {
    let memory = RocksResourceLimits::new(CACHE_BYTES, MEMTABLE_BYTES);
    let (original, copy) = (
        RocksStore::open(from, &memory)?,
        RocksStore::open(to, &memory)?,
    );
    let (checkpoint, mut staging) = (original.checkpoint()?, copy.stage()?);
    for file in checkpoint.files() {
        staging.append(&file.name, &[])?;
        for offset in (0..file.len).step_by(PIECE) {
            staging.append(&file.name, &checkpoint.read(&file.name, offset, PIECE)?)?;
        }
    }
    staging.seal()?;
    copy.install(staging)?;
    Ok(copy)
}

/// Applies the whole log. A node alone cannot tell which of its last entries were acknowledged, so none may be left out.
fn replay_log(data_dir: &Path, replica: &Replica) -> Result<(), Fault> {
    let log = RocksLog::open(data_dir)?;
    let end = log.status()?.last.map_or(0, |last| last.index + 1);
    loop {
        let next = replica.applied().position.map_or(0, |at| at.index + 1);
        if next >= end {
            return Ok(());
        }
        let entries = log.read(next, end, width::to_u64(PIECE))?;
        if entries.first().map(|entry| entry.position.index) != Some(next) {
            let what = format!(
                "the log in {} lacks entry {next}; use another node or a backup",
                data_dir.display()
            );
            return Err(Fault::corrupt(what));
        }
        replica.apply(entries)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_that_no_process_uses_is_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let names = [
            format!("{TEMPORARY}left"),
            format!("{TEMPORARY}used"),
            "punctual-notes".into(),
        ];
        let paths = names.map(|name| parent.path().join(name));
        for path in &paths {
            fs::create_dir_all(path.join(FOLDER)).unwrap();
        }
        let used = File::open(&paths[1]).unwrap();
        used.lock().unwrap();
        remove_abandoned(parent.path());
        assert_eq!(paths.map(|it| it.exists()), [false, true, true]);
    }
}
