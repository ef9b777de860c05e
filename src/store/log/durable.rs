//! Small files that are replaced as a whole.
//!
//! Purpose: write a file so that a crash at any moment leaves the old or the new content.
//! Callers: [`super::witness`], [`super::identity`], [`super::births`], [`super::trusted_time`].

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

/// [`replace`], for content that says something about the file that holds it.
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

/// A binary record: format, version, what `put` writes, and a checksum.
pub(super) fn seal((format, version): (u8, u8), put: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut w = Writer::with_capacity(64);
    w.u8(format);
    w.u8(version);
    put(&mut w);
    let sum = xxh3_64(w.written());
    w.u64(sum);
    w.finish()
}

/// The fields of a record that [`seal`] made; `what` names it in faults.
pub(super) fn unseal(
    bytes: &[u8],
    expected: (u8, u8),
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
    if found != expected {
        return Err(Fault::UnknownFormat(format!("{what}, version {}", found.1)));
    }
    Ok(r)
}
