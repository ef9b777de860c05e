//! Verifies that a backup is complete and unmodified, and that its state is consistent.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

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

/// Reads the manifest of the backup in `path`, and checks that this release supports its format.
///
/// # Errors
/// [`Fault::Corrupt`] if the manifest is missing or damaged; [`Fault::UnknownFormat`] for a backup from a newer
/// release.
pub fn manifest(path: &Path) -> Result<Manifest, Fault> {
    let file = path.join(NAME);
    let bytes = match std::fs::read(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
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

/// Passes a file to `take` in chunks, then checks its length and checksum against the manifest.
pub(super) fn read_file(
    backup: &Path,
    listed: &BackupFile,
    mut take: impl FnMut(&[u8]) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let path = backup.join(FOLDER).join(&listed.name);
    let damaged =
        |what: &str| Fault::corrupt(format!("{} {what}; use another backup", path.display()));
    let mut file = match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(damaged("is missing"));
        }
        opened => opened.map_err(|e| Fault::storage(format!("open {}", path.display()), e))?,
    };
    let (mut piece, mut sum, mut len) = (vec![0; PIECE], Xxh3::new(), 0);
    loop {
        let read = file.read(&mut piece);
        let read = read.map_err(|e| Fault::storage(format!("read {}", path.display()), e))?;
        let content = piece.get(..read).unwrap_or_default();
        if content.is_empty() {
            break;
        }
        sum.update(content);
        len += width::to_u64(read);
        take(content)?;
    }
    match (len == listed.len, sum.digest() == listed.sum) {
        (true, true) => Ok(()),
        (true, false) => Err(damaged("has changed since the backup was made")),
        (false, _) => Err(damaged(&format!(
            "has {len} bytes, but the manifest lists {}",
            listed.len
        ))),
    }
}
