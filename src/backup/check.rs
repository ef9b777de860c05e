//! Verifies that a backup is complete and unmodified, and that its state is consistent.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use super::receive::MANIFEST_MAX;
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_model::cluster::ClusterState;
use punctual_rocks::{RocksResourceLimits, read_image};
use punctual_state::backup::manifest::{BackupFile, FOLDER, Manifest, NAME};
use punctual_state::verify::{VerifyReport, verify};

/// Bytes that are read at a time.
pub(super) const PIECE: usize = 1 << 20;
/// Size of the block cache, which can be small because the data is read only once.
pub(super) const CACHE_BYTES: usize = 64 << 20;
/// Size of the write buffer, which can be small because almost nothing is written.
pub(super) const MEMTABLE_BYTES: usize = 8 << 20;

/// Opens a file of a backup, and returns it with its length. Accepts only a regular file, because
/// reading a named pipe or a device might never end.
fn open_regular(path: &Path) -> io::Result<(File, u64)> {
    let flags = nix::fcntl::OFlag::O_NONBLOCK.bits();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let about = file.metadata()?;
    match about.is_file() {
        true => Ok((file, about.len())),
        false => Err(io::Error::other("it is not a regular file")),
    }
}

/// Reads the manifest of the backup in `path`, and checks that this release supports its format.
///
/// # Errors
/// [`Fault::Corrupt`] if the manifest is missing or damaged; [`Fault::UnknownFormat`] for a backup from a newer
/// release.
pub fn manifest(path: &Path) -> Result<Manifest, Fault> {
    let file = path.join(NAME);
    let (mut bytes, limit) = (Vec::new(), width::to_u64(MANIFEST_MAX));
    match open_regular(&file).and_then(|(it, _)| it.take(limit).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let what = format!(
                "{} has no manifest, so it is unfinished, or is not a backup",
                path.display()
            );
            return Err(Fault::corrupt(what));
        }
        read => read.map_err(|e| Fault::storage(format!("read {}", file.display()), e))?,
    };
    let manifest = Manifest::parse(&bytes)?;
    ClusterState::check_level(manifest.level)?;
    Ok(manifest)
}

/// Verifies the backup in `path` without changing it: file checksums, row checksums, and the consistency checks of
/// `store verify`.
///
/// # Errors
/// As [`manifest`], and for any damaged file. Inconsistencies in undamaged data are listed in the report instead.
pub fn check(path: &Path) -> Result<VerifyReport, Fault> {
    check_with_cache(path, None)
}

/// Like [`check`], with a block cache of `cache_bytes` instead of the default size.
///
/// # Errors
/// As [`check`].
pub fn check_with_cache(path: &Path, cache_bytes: Option<usize>) -> Result<VerifyReport, Fault> {
    let manifest = manifest(path)?;
    for listed in &manifest.files {
        read_file(path, listed, |_| Ok(()))?;
    }
    let memory = RocksResourceLimits::new(cache_bytes.unwrap_or(CACHE_BYTES), MEMTABLE_BYTES);
    let image = read_image(&path.join(FOLDER), &memory)?;
    verify(image.as_ref())
}

/// Passes a file to `take` in chunks, and checks its length and checksum against the manifest.
pub(super) fn read_file(
    backup: &Path,
    listed: &BackupFile,
    mut take: impl FnMut(&[u8]) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let path = backup.join(FOLDER).join(&listed.name);
    let damaged =
        |what: &str| Fault::corrupt(format!("{} {what}; use another backup", path.display()));
    let (file, len) = match open_regular(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damaged("is missing"));
        }
        opened => opened.map_err(|e| Fault::storage(format!("open {}", path.display()), e))?,
    };
    if len != listed.len {
        return Err(damaged(&format!(
            "has {len} bytes, but the manifest lists {}",
            listed.len
        )));
    }
    let (mut file, mut piece, mut sum) = (file.take(len), vec![0; PIECE], Xxh3::new());
    loop {
        let read = file.read(&mut piece);
        let read = read.map_err(|e| Fault::storage(format!("read {}", path.display()), e))?;
        let content = piece.get(..read).unwrap_or_default();
        if content.is_empty() {
            break;
        }
        sum.update(content);
        take(content)?;
    }
    match file.limit() == 0 && sum.digest() == listed.sum {
        true => Ok(()),
        false => Err(damaged("has changed since the backup was made")),
    }
}
