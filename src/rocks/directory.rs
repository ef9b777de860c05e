//! Manages the state store's directories: names them, switches between them atomically, and removes leftovers after a
//! crash. Only one process may use the data directory; the `node` crate locks it.
//!
//! ```text
//! <data>/state/CURRENT          names the generation in use; replaced by write, sync and rename
//! <data>/state/<generation>/    a RocksDB instance; staged or left over unless CURRENT names it
//! <data>/state/creating/        the first instance, until it is complete
//! <data>/state/checkpoint-<n>/  hard links for a snapshot being sent
//! ```
//!
//! Invariants:
//! 1. A numbered directory is never renamed once RocksDB has opened it, and its number is never reused while CURRENT
//!    names a lower one.
//! 2. Nothing is deleted before the instance that CURRENT names has opened.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use super::remover::{Remover, remove_tree};
use punctual_base::fault::Fault;
use punctual_store::log::format_line::is_newer_format;

const POINTER: &str = "CURRENT";
const POINTER_ASIDE: &str = "CURRENT.tmp";
const CREATING: &str = "creating";
const CHECKPOINT_PREFIX: &str = "checkpoint-";

/// First line of the `CURRENT` file. A build that changes the layout raises the number.
const POINTER_HEAD: &str = "punctual state directory, format 1";

/// A directory that can be marked for deletion when this handle is dropped.
pub(super) struct Directory {
    path: PathBuf,
    remove: AtomicBool,
    remover: Option<Arc<Remover>>,
}

impl Directory {
    /// A directory that is never deleted.
    pub(super) fn kept(path: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            path,
            remove: AtomicBool::new(false),
            remover: None,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Sets whether the directory is deleted on drop.
    pub(super) fn set_remove(&self, remove: bool) {
        self.remove.store(remove, Ordering::Relaxed);
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if *self.remove.get_mut()
            && let Some(remover) = &self.remover
        {
            remover.remove(self.path.clone());
        }
    }
}

/// The `state` directory of a node.
pub(super) struct StateDirLayout {
    root: PathBuf,
    pub(super) remover: Arc<Remover>,
}

impl StateDirLayout {
    /// Opens the `state` directory in `data_dir`, creating it if needed.
    pub(super) fn open(data_dir: &Path) -> Result<Self, Fault> {
        let root = data_dir.join("state");
        fs::create_dir_all(&root).map_err(|e| io_fault("create", &root, e))?;
        sync_dir(data_dir)?;
        let remover = Arc::new(Remover::start()?);
        Ok(Self { root, remover })
    }

    /// Returns a handle to `path`. `remove` says whether the directory is deleted when the handle is dropped.
    pub(super) fn directory(&self, path: PathBuf, remove: bool) -> Arc<Directory> {
        Arc::new(Directory {
            path,
            remove: AtomicBool::new(remove),
            remover: Some(Arc::clone(&self.remover)),
        })
    }

    pub(super) fn generation(&self, number: u64) -> PathBuf {
        self.root.join(number.to_string())
    }

    pub(super) fn checkpoint(&self, number: u64) -> PathBuf {
        self.root.join(format!("{CHECKPOINT_PREFIX}{number}"))
    }

    /// Returns the path for creating the first database, after removing any earlier attempt.
    pub(super) fn creating(&self) -> Result<PathBuf, Fault> {
        let path = self.root.join(CREATING);
        remove_tree(&path).map_err(|e| io_fault("remove", &path, e))?;
        Ok(path)
    }

    /// Renames the newly created and closed database's directory to `state/<number>`.
    pub(super) fn created(&self, number: u64) -> Result<(), Fault> {
        let from = self.root.join(CREATING);
        sync_dir(&from)?;
        fs::rename(&from, self.generation(number)).map_err(|e| io_fault("rename", &from, e))?;
        sync_dir(&self.root)
    }

    /// Returns the number of the live database directory from the `CURRENT` file, or `None` if that file does not
    /// exist.
    ///
    /// # Errors
    /// [`Fault::UnknownFormat`] for a layout of another build, [`Fault::Corrupt`] for a damaged file.
    pub(super) fn current(&self) -> Result<Option<u64>, Fault> {
        let path = self.root.join(POINTER);
        match fs::read(&path) {
            Ok(bytes) => parse_pointer(&bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_fault("read", &path, error)),
        }
    }

    /// Lists the numbers of all database directories, in ascending order.
    pub(super) fn generations(&self) -> Result<Vec<u64>, Fault> {
        let names = self.names()?;
        let mut found: Vec<u64> = names.iter().filter_map(|name| number(name)).collect();
        found.sort_unstable();
        Ok(found)
    }

    /// First step of switching to another database directory: writes and syncs `CURRENT.tmp`.
    pub(super) fn write_pointer_aside(&self, generation: u64) -> Result<(), Fault> {
        let path = self.root.join(POINTER_ASIDE);
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(pointer(generation).as_bytes())?;
            file.sync_all()
        };
        write().map_err(|e| io_fault("write", &path, e))
    }

    /// Second step of switching to another database directory: durably renames `CURRENT.tmp` to `CURRENT`.
    pub(super) fn switch_pointer(&self) -> Result<(), Fault> {
        let aside = self.root.join(POINTER_ASIDE);
        fs::rename(&aside, self.root.join(POINTER)).map_err(|e| io_fault("rename", &aside, e))?;
        sync_dir(&self.root)
    }

    /// Returns the highest number of an existing checkpoint, or 0. RocksDB adds `.tmp` to the name of an unfinished one.
    pub(super) fn last_checkpoint(&self) -> Result<u64, Fault> {
        let names = self.names()?;
        let numbers = names.iter().filter_map(|name| {
            number(
                name.strip_prefix(CHECKPOINT_PREFIX)?
                    .trim_end_matches(".tmp"),
            )
        });
        Ok(numbers.max().unwrap_or(0))
    }

    /// Starts to remove old database directories, checkpoints and temporary files. Keeps the database numbered `current`
    /// and any unrecognised files.
    pub(super) fn remove_leftovers(&self, current: u64) -> Result<(), Fault> {
        for name in self.names()? {
            let leftover = match number(&name) {
                Some(number) => number != current,
                None => {
                    name == CREATING || name == POINTER_ASIDE || name.starts_with(CHECKPOINT_PREFIX)
                }
            };
            if leftover {
                self.remover.remove(self.root.join(&name));
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, Fault> {
        let fault = |e| io_fault("list", &self.root, e);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(fault)? {
            if let Ok(name) = entry.map_err(fault)?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }
}

/// Syncs a directory's entries to disk.
pub(super) fn sync_dir(path: &Path) -> Result<(), Fault> {
    let sync = || File::open(path)?.sync_all();
    sync().map_err(|e| io_fault("sync", path, e))
}

/// Converts a file system error to a fault that names the action and the path.
pub(super) fn io_fault(doing: &str, path: &Path, error: io::Error) -> Fault {
    Fault::storage(format!("{doing} {}", path.display()), error)
}

/// Parses a database directory's name as its number. Rejects non-canonical forms such as `07`.
fn number(name: &str) -> Option<u64> {
    let number: u64 = name.parse().ok()?;
    (number.to_string() == name).then_some(number)
}

fn pointer(generation: u64) -> String {
    let text = format!("{POINTER_HEAD}\ngeneration {generation}\n");
    let sum = xxh3_64(text.as_bytes());
    format!("{text}sum {sum:016x}\n")
}

fn parse_pointer(bytes: &[u8]) -> Result<u64, Fault> {
    let damaged = || Fault::corrupt("the state's CURRENT file is damaged");
    let text = str::from_utf8(bytes).map_err(|_| damaged())?;
    let mut lines = text.lines();
    let head = lines.next().unwrap_or_default();
    if head != POINTER_HEAD {
        let (known, _) = POINTER_HEAD.rsplit_once(' ').unwrap_or_default();
        return match head.strip_prefix(known) {
            Some(format) if is_newer_format(text, POINTER_HEAD) => Err(Fault::UnknownFormat(
                format!("state directory of format{format}"),
            )),
            _ => Err(damaged()),
        };
    }
    let line = lines
        .next()
        .and_then(|line| line.strip_prefix("generation "));
    let generation = line.and_then(number).ok_or_else(damaged)?;
    if pointer(generation) != text {
        return Err(damaged());
    }
    Ok(generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_reads_back() {
        for generation in [0, 1, 42, u64::MAX] {
            let text = pointer(generation);
            assert_eq!(parse_pointer(text.as_bytes()).unwrap(), generation);
        }
    }

    #[test]
    fn any_flipped_bit_or_missing_byte_of_a_pointer_is_rejected() {
        let good = pointer(42).into_bytes();
        for place in 0..good.len() {
            assert!(parse_pointer(&good[..place]).is_err());
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[place] ^= 1 << bit;
                let is_damage = matches!(parse_pointer(&bad), Err(Fault::Corrupt(_)));
                assert!(is_damage, "byte {place}, bit {bit}");
            }
        }
    }

    #[test]
    fn a_pointer_of_another_format_is_named_as_such() {
        let text = pointer(1).replace("format 1", "format 12");
        let fault = parse_pointer(text.as_bytes()).unwrap_err();
        assert!(
            matches!(&fault, Fault::UnknownFormat(what) if what.contains("12")),
            "{fault}"
        );
    }

    #[test]
    fn only_canonical_numbers_name_generations() {
        assert_eq!(number("7"), Some(7));
        for name in ["07", "+7", "-7", "7a", "", "checkpoint-7"] {
            assert_eq!(number(name), None, "{name}");
        }
    }
}
