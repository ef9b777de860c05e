//! Receives a backup archive as a stream, and unpacks it into a directory.
//!
//! Invariants:
//! 1. Until the backup is complete, its directory's name starts with `unfinished`. The directory is deleted on failure.
//!    If the process is killed, it remains and is listed as unfinished.
//! 2. Every file is verified against the sender's checksum.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_state::backup::archive::{ArchivePart, ArchiveReader};
use punctual_state::backup::manifest::{BackupFile, FOLDER, Manifest, NAME};
use punctual_store::is_plain_file_name;

/// Name prefix of the directory of an incomplete backup.
pub(super) const UNFINISHED: &str = "unfinished-";
/// Maximum size of a manifest, enough for a few hundred thousand files.
pub(super) const MANIFEST_MAX: usize = 16 << 20;
/// Maximum number of numbered suffixes to try when a backup's name is taken.
const NAMES_MAX: u32 = 1_000;

pub struct Incoming {
    backup_dir: PathBuf,
    /// The temporary directory, or `None` once it has been renamed to its final name.
    folder: Option<PathBuf>,
    unpacking: ArchiveReader,
    open: Option<ArchiveEntryWriter>,
    received_files: BTreeMap<String, (u64, u64)>,
    manifest: Vec<u8>,
}

/// The archive entry that is being received. `file` is `None` for the manifest, which is kept in memory.
struct ArchiveEntryWriter {
    name: String,
    file: Option<File>,
    len: u64,
    sum: Box<Xxh3>,
}

fn fault(doing: &str, path: &Path, error: std::io::Error) -> Fault {
    let advice = match error.kind() {
        std::io::ErrorKind::ReadOnlyFilesystem => {
            " (under systemd, add its directory to ReadWritePaths; in a container, mount a volume there)"
        }
        _ => "",
    };
    Fault::storage(format!("{doing} {}{advice}", path.display()), error)
}

fn make(path: &Path) -> std::io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn sync(path: &Path) -> Result<(), Fault> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(|e| fault("sync", path, e))
}

impl Incoming {
    /// Begins a backup in the directory `shelf`, which is made if it is missing.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn begin(shelf: &Path) -> Result<Self, Fault> {
        if !shelf.exists() {
            let made = DirBuilder::new().mode(0o700).recursive(true).create(shelf);
            made.map_err(|e| fault("create", shelf, e))?;
        }
        let folder = free_name(shelf, &format!("{UNFINISHED}{}", std::process::id()), make)?;
        let incoming = Self {
            backup_dir: shelf.to_owned(),
            folder: Some(folder.clone()),
            unpacking: ArchiveReader::default(),
            open: None,
            received_files: BTreeMap::new(),
            manifest: Vec::new(),
        };
        let files = folder.join(FOLDER);
        make(&files).map_err(|e| fault("create", &files, e))?;
        Ok(incoming)
    }

    /// Processes the next bytes of the archive. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the data is not a backup archive; [`Fault::Storage`].
    pub fn take(&mut self, mut bytes: &[u8]) -> Result<(), Fault> {
        let mut unpacking = std::mem::take(&mut self.unpacking);
        while let Some(part) = unpacking.next_part(&mut bytes)? {
            match part {
                ArchivePart::FileStart { name, .. } => {
                    self.next_file(name.trim_start_matches("./"))?
                }
                ArchivePart::Content(content) => self.write(content)?,
            }
        }
        self.unpacking = unpacking;
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        let folder = self.folder.clone().unwrap_or_default();
        folder.join(FOLDER).join(name)
    }

    fn next_file(&mut self, name: &str) -> Result<(), Fault> {
        self.close()?;
        let plain = name.strip_prefix(FOLDER).and_then(|n| n.strip_prefix('/'));
        let file = match plain.filter(|name| is_plain_file_name(name)) {
            Some(plain) => {
                let path = self.path(plain);
                let mut options = OpenOptions::new();
                let file = options.write(true).create_new(true).mode(0o600).open(&path);
                Some(file.map_err(|e| fault("create", &path, e))?)
            }
            None if name == NAME => None,
            None => {
                return Err(Fault::corrupt(format!(
                    "{name:?} is not a file that belongs in a backup"
                )));
            }
        };
        self.open = Some(ArchiveEntryWriter {
            name: plain.unwrap_or(NAME).to_owned(),
            file,
            len: 0,
            sum: Box::new(Xxh3::new()),
        });
        Ok(())
    }

    fn write(&mut self, content: &[u8]) -> Result<(), Fault> {
        let Some(open) = &mut self.open else {
            return Err(Fault::corrupt(
                "the backup stream has data before its first file name",
            ));
        };
        open.sum.update(content);
        open.len = open.len.saturating_add(width::to_u64(content.len()));
        let Some(file) = &mut open.file else {
            self.manifest.extend_from_slice(content);
            return match self.manifest.len() > MANIFEST_MAX {
                true => Err(Fault::corrupt("the backup's manifest is too long")),
                false => Ok(()),
            };
        };
        let written = file.write_all(content);
        let name = open.name.clone();
        written.map_err(|e| fault("write", &self.path(&name), e))
    }

    fn close(&mut self) -> Result<(), Fault> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        if let Some(file) = open.file {
            let path = self.path(&open.name);
            file.sync_all().map_err(|e| fault("sync", &path, e))?;
            self.received_files
                .insert(open.name, (open.len, open.sum.digest()));
        }
        Ok(())
    }

    /// Checks the received files against the manifest, and gives the backup its final name. Returns its path and
    /// manifest.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if a file is missing or was damaged in transit; [`Fault::Storage`].
    pub fn finish(mut self) -> Result<(PathBuf, Manifest), Fault> {
        self.close()?;
        if self.manifest.is_empty() {
            return Err(Fault::corrupt(
                "the backup is incomplete: it ends before its manifest",
            ));
        }
        let manifest = Manifest::parse(&self.manifest)?;
        let listed = manifest.files.iter();
        let listed = listed.map(|BackupFile { name, len, sum }| (name.clone(), (*len, *sum)));
        if listed.collect::<BTreeMap<_, _>>() != self.received_files {
            return Err(Fault::corrupt(
                "the received files do not match the backup's manifest; they were damaged in transit",
            ));
        }
        let folder = self.folder.clone().unwrap_or_default();
        let path = folder.join(NAME);
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| {
            file.write_all(&self.manifest)?;
            file.sync_all()
        });
        written.map_err(|e| fault("write", &path, e))?;
        sync(&folder.join(FOLDER))?;
        sync(&folder)?;
        let name = free_name(&self.backup_dir, &name_of(&manifest), |name| {
            // This cannot overwrite a backup, because `rename` replaces only empty directories.
            fs::rename(&folder, name)
        })?;
        self.folder = None;
        sync(&self.backup_dir)?;
        Ok((name, manifest))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(folder) = &self.folder {
            // If the deletion fails, the backup is listed as unfinished.
            let _stays = fs::remove_dir_all(folder);
        }
    }
}

/// Returns a backup name such as `demo-20261217-215439`, which sorts by time.
fn name_of(manifest: &Manifest) -> String {
    let digits = |text: &str| {
        text.chars()
            .filter(char::is_ascii_digit)
            .collect::<String>()
    };
    let at = manifest.taken_at.to_rfc3339();
    let (day, time) = at.split_once('T').unwrap_or_default();
    let time = time.split('.').next().unwrap_or_default();
    // Replace slashes, because the manifest is untrusted and must not place the backup in another directory.
    let cluster = manifest.cluster.replace('/', "_");
    format!("{cluster}-{}-{}", digits(day), digits(time))
}

/// Tries `take` on `name`, `name-2` and so on in the directory `shelf`, and returns the first path that works.
fn free_name(
    shelf: &Path,
    name: &str,
    take: impl Fn(&Path) -> std::io::Result<()>,
) -> Result<PathBuf, Fault> {
    let mut number = 1;
    loop {
        let path = match number {
            1 => shelf.join(name),
            _ => shelf.join(format!("{name}-{number}")),
        };
        match take(&path) {
            Ok(()) => return Ok(path),
            Err(_) if path.exists() && number < NAMES_MAX => number += 1,
            Err(error) => return Err(fault("create", &path, error)),
        }
    }
}
