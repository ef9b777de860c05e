//! Creates RocksDB checkpoints for sending while writes continue, and stages received ones for installation.
//!
//! Invariants:
//! 1. A checkpoint uses hard links rather than copies, and is deleted when its last reference is dropped.
//! 2. A staged checkpoint must be complete, synced and opened before it can be installed.

use std::any::Any;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::directory::{Directory, io_fault, sync_dir};
use super::file_list;
use super::instance::{RocksInstance, fault};
use super::options::RocksResourceLimits;
use super::pending_reads::tracked;
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_store::{
    Checkpoint, CheckpointFile, Direction, Family, KeyRange, StagingArea, View, is_plain_file_name,
};

/// Memory budget for verifying a checkpoint.
const VERIFY_BYTES: usize = 8 << 20;
/// Maximum number of open files while verifying a checkpoint.
const VERIFY_FILES: u16 = 40;
/// Name prefix of RocksDB's options files. They are not sent, because the receiver has its own options.
const SETTINGS: &str = "OPTIONS-";

/// A point-in-time copy of the database, made of hard links.
pub(super) struct RocksCheckpoint {
    directory: Arc<Directory>,
    files: Vec<CheckpointFile>,
    memory: RocksResourceLimits,
    is_verified: Mutex<bool>,
}

impl RocksCheckpoint {
    /// Creates a checkpoint of `instance` in `directory`, which must not exist. This flushes first, because without a
    /// write-ahead log only flushed rows are in files.
    pub(super) fn take(
        instance: &RocksInstance,
        directory: Arc<Directory>,
        memory: &RocksResourceLimits,
    ) -> Result<Self, Fault> {
        let path = directory.path();
        // Even an empty flush waits until compaction has caught up, which takes long after a large load. Raft
        // takes a checkpoint during every start, so skip the flush if there is nothing to write.
        let flush_above = if instance.is_unchanged() { u64::MAX } else { 0 };
        rocksdb::checkpoint::Checkpoint::new(instance.db())
            .and_then(|engine| engine.create_checkpoint_with_log_size(path, flush_above))
            .map_err(|e| fault(format!("checkpoint to {}", path.display()), e))?;
        remove_settings(path).map_err(|e| io_fault("clean", path, e))?;
        file_list::write(path)?;
        let files = list(&directory)?;
        Ok(Self {
            directory,
            files,
            memory: memory.clone(),
            is_verified: Mutex::new(false),
        })
    }
}

fn remove_settings(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(SETTINGS) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn list(directory: &Directory) -> Result<Vec<CheckpointFile>, Fault> {
    let path = directory.path();
    let list = || {
        let mut files = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().into_string();
            let name = name.map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
            let len = entry.metadata()?.len();
            files.push(CheckpointFile { name, len });
        }
        Ok(files)
    };
    let mut files = list().map_err(|e| io_fault("list", path, e))?;
    files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

impl Checkpoint for RocksCheckpoint {
    fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fault> {
        let path = self.directory.path().join(name);
        let file = self
            .files
            .binary_search_by(|file| file.name.as_str().cmp(name));
        let Some(file) = file.ok().and_then(|place| self.files.get(place)) else {
            let missing = io::Error::from(io::ErrorKind::NotFound);
            return Err(io_fault("read", &path, missing));
        };
        let left = width::to_usize(file.len.saturating_sub(offset));
        let mut bytes = vec![0; len.min(left)];
        let read = || {
            let mut file = File::open(&path)?;
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(&mut bytes)
        };
        tracked(read).map_err(|e| io_fault("read", &path, e))?;
        Ok(bytes)
    }

    fn verify(&self) -> Result<(), Fault> {
        let mut is_verified = self.is_verified.lock();
        if *is_verified {
            return Ok(());
        }
        // Use a separate cache, because intact blocks in the shared one would hide damage to the files.
        let memory =
            RocksResourceLimits::new(VERIFY_BYTES, VERIFY_BYTES).with_open_files(VERIFY_FILES);
        let image = RocksInstance::open_read_only(Arc::clone(&self.directory), &memory)?;
        for family in Family::ALL {
            let all = KeyRange::prefix(b"");
            let mut go_on = |_: &[u8], _: &[u8]| ControlFlow::Continue(());
            image.scan(family, &all, Direction::Forward, &mut go_on)?;
        }
        *is_verified = true;
        Ok(())
    }

    fn view(&self) -> Result<Arc<dyn View>, Fault> {
        let directory = Arc::clone(&self.directory);
        Ok(Arc::new(RocksInstance::open_read_only(
            directory,
            &self.memory,
        )?))
    }
}

/// A checkpoint that is being received into a new numbered database directory.
pub(super) struct RocksStagingArea {
    /// The number of the database directory (its generation), which `CURRENT` names once this checkpoint is installed.
    pub(super) number: u64,
    /// The opened database, once all files are received and verified.
    pub(super) sealed: Option<Arc<RocksInstance>>,
    /// The file being appended to.
    open: Option<(String, File)>,
    directory: Arc<Directory>,
    memory: RocksResourceLimits,
}

impl RocksStagingArea {
    /// Creates an empty staging area in `directory`, which must not exist yet. It is deleted on drop unless installed.
    pub(super) fn new(
        number: u64,
        directory: Arc<Directory>,
        memory: &RocksResourceLimits,
    ) -> Result<Self, Fault> {
        let path = directory.path();
        fs::create_dir(path).map_err(|e| io_fault("create", path, e))?;
        Ok(Self {
            number,
            sealed: None,
            open: None,
            directory,
            memory: memory.clone(),
        })
    }

    /// Syncs and closes the file being appended to.
    fn close_file(&mut self) -> Result<(), Fault> {
        if let Some((name, file)) = self.open.take() {
            let path = self.directory.path().join(name);
            file.sync_all().map_err(|e| io_fault("sync", &path, e))?;
        }
        Ok(())
    }
}

impl StagingArea for RocksStagingArea {
    fn append(&mut self, name: &str, bytes: &[u8]) -> Result<(), Fault> {
        if !is_plain_file_name(name) {
            return Err(Fault::corrupt(format!("{name:?} is not a plain file name")));
        }
        if self.sealed.is_some() {
            return Err(Fault::invariant("nothing is appended to a sealed staging"));
        }
        if self.open.as_ref().is_none_or(|(open, _)| open != name) {
            self.close_file()?;
        }
        let path = self.directory.path().join(name);
        let doing = |e| io_fault("append to", &path, e);
        let mut file = match self.open.take() {
            Some((_, file)) => file,
            None => OpenOptions::new()
                .create(true)
                .append(true)
                .open(&path)
                .map_err(doing)?,
        };
        file.write_all(bytes).map_err(doing)?;
        self.open = Some((name.to_owned(), file));
        Ok(())
    }

    fn seal(&mut self) -> Result<Arc<dyn View>, Fault> {
        self.close_file()?;
        file_list::verify_and_remove(self.directory.path())?;
        sync_dir(self.directory.path())?;
        let directory = Arc::clone(&self.directory);
        let instance = Arc::new(RocksInstance::open(directory, &self.memory)?);
        self.sealed = Some(Arc::clone(&instance));
        Ok(instance)
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
