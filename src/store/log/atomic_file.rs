//! Reads and atomically replaces small files, so that a crash leaves either the old or the new content.

use bytes::Bytes;
use punctual_base::framing::fields::{Reader, Writer};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

use punctual_base::fault::Fault;

/// The content of `path`; `None` if there is no such file.
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, Fault> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Fault::storage(format!("read {}", path.display()), error)),
    }
}

/// Makes `bytes` the content of `path`, durable on return. The directory must exist.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> Result<(), Fault> {
    replace_with(path, |_| bytes.to_vec())
}

/// Like [`replace`], but builds the content from the new file's handle, so that it can include the file's metadata.
pub(super) fn replace_with(path: &Path, bytes: impl FnOnce(&File) -> Vec<u8>) -> Result<(), Fault> {
    let step = |what: &str| format!("{what} {}", path.display());
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary).map_err(|e| Fault::storage(step("create"), e))?;
    let bytes = bytes(&file);
    file.write_all(&bytes)
        .and_then(|()| file.sync_all())
        .map_err(|e| Fault::storage(step("write"), e))?;
    fs::rename(&temporary, path).map_err(|e| Fault::storage(step("rename"), e))?;
    let parent = path.parent().unwrap_or(Path::new("."));
    File::open(parent)
        .and_then(|directory| directory.sync_all())
        .map_err(|e| Fault::storage(step("sync the directory of"), e))
}

/// Encodes a record: format, version, the fields that `put` writes, and a checksum.
pub(super) fn seal(format: u8, version: u8, put: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut w = Writer::with_capacity(64);
    w.u8(format);
    w.u8(version);
    put(&mut w);
    let sum = xxh3_64(w.written());
    w.u64(sum);
    w.finish()
}

/// Verifies a record made by [`seal`], and returns a reader for its fields. `what` names the record in errors.
pub(super) fn unseal(
    bytes: &[u8],
    format: u8,
    version: u8,
    what: &'static str,
) -> Result<Reader, Fault> {
    let Some((body, sum)) = bytes.split_last_chunk::<8>() else {
        return Err(Fault::corrupt(format!("{what} is too short")));
    };
    if xxh3_64(body) != u64::from_le_bytes(*sum) {
        return Err(Fault::corrupt(format!("{what} has a wrong checksum")));
    }
    let mut r = Reader::new(Bytes::copy_from_slice(body), what);
    let found = (r.u8()?, r.u8()?);
    if found != (format, version) {
        return Err(Fault::UnknownFormat(format!("{what}, version {}", found.1)));
    }
    Ok(r)
}
