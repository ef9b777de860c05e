//! Writes and reads a backup as a streamed tar archive, so that `curl` and `tar` are enough to take and inspect one.
//!
//! Invariants:
//! 1. The length is known before the first byte is sent, so any receiver can detect a truncated archive.
//! 2. The manifest comes last, after the rows' checksums have been verified.

use std::sync::Arc;

use tar::{EntryType, Header};
use xxhash_rust::xxh3::Xxh3;

use super::manifest::{BackupFile, FOLDER, Manifest, NAME};
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_store::Checkpoint;

/// The tar block size. A header is one block, and file contents are padded to whole blocks.
const BLOCK: usize = 512;
/// Number of zero bytes that end a tar archive.
const END: usize = 2 * BLOCK;
/// Maximum number of file bytes in one chunk of the stream.
const CHUNK_BYTES: usize = 256 * 1024;

/// Streams a store checkpoint as a tar archive.
pub struct ArchiveWriter {
    checkpoint: Arc<dyn Checkpoint>,
    manifest: Manifest,
    step: WriteStep,
}

/// The part of the archive to write next.
enum WriteStep {
    Folder,
    /// The header of the file with this index in the manifest.
    File(usize),
    /// A file's remaining content: the file's index, the next offset, and the checksum so far.
    Content(usize, u64, Box<Xxh3>),
    Manifest,
    Done,
}

impl ArchiveWriter {
    /// Creates a writer for `checkpoint`. `about` supplies all manifest fields except the file list.
    #[must_use]
    pub fn new(checkpoint: Arc<dyn Checkpoint>, about: Manifest) -> Self {
        let listed = |file: &punctual_store::CheckpointFile| BackupFile {
            name: file.name.clone(),
            len: file.len,
            sum: 0,
        };
        let files = checkpoint.files().iter().map(listed).collect();
        Self {
            manifest: Manifest { files, ..about },
            checkpoint,
            step: WriteStep::Folder,
        }
    }

    /// Returns the manifest so far. A file's checksum is filled in once the file has been written.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Size of the whole archive in bytes.
    #[must_use]
    pub fn total(&self) -> u64 {
        let entry = |len: u64| width::to_u64(BLOCK) + len + width::to_u64(padding(len));
        let files = self.manifest.files.iter().map(|file| entry(file.len));
        let manifest = width::to_u64(self.manifest.render().len());
        files.fold(entry(0), u64::saturating_add) + entry(manifest) + width::to_u64(END)
    }

    /// Returns the next chunk of the archive, or `None` at the end. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] or [`Fault::Storage`]. The backup is then unusable.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        let at = self.manifest.taken_at.millis() / 1_000;
        let time = u64::try_from(at).unwrap_or(0);
        let (piece, step) = match std::mem::replace(&mut self.step, WriteStep::Done) {
            WriteStep::Folder => {
                let name = format!("{FOLDER}/");
                (
                    head(&name, 0, EntryType::Directory, time)?,
                    WriteStep::File(0),
                )
            }
            WriteStep::File(place) => match self.manifest.files.get(place) {
                None => (Vec::new(), WriteStep::Manifest),
                Some(file) => {
                    let name = format!("{FOLDER}/{}", file.name);
                    let content = WriteStep::Content(place, 0, Box::new(Xxh3::new()));
                    (head(&name, file.len, EntryType::Regular, time)?, content)
                }
            },
            WriteStep::Content(place, offset, sum) => self.content(place, offset, sum)?,
            WriteStep::Manifest => {
                // File checksums only detect later changes. This check shows that the data was intact to begin with.
                self.checkpoint.verify()?;
                let text = self.manifest.render().into_bytes();
                let len = width::to_u64(text.len());
                let mut piece = head(NAME, len, EntryType::Regular, time)?;
                piece.extend_from_slice(&text);
                piece.resize(piece.len() + padding(len) + END, 0);
                (piece, WriteStep::Done)
            }
            WriteStep::Done => return Ok(None),
        };
        self.step = step;
        match piece.is_empty() {
            true => self.next_chunk(),
            false => Ok(Some(piece)),
        }
    }

    fn content(
        &mut self,
        place: usize,
        offset: u64,
        mut sum: Box<Xxh3>,
    ) -> Result<(Vec<u8>, WriteStep), Fault> {
        let Some(file) = self.manifest.files.get_mut(place) else {
            return Err(Fault::invariant("only listed files are packed"));
        };
        let mut piece = match offset < file.len {
            true => self.checkpoint.read(&file.name, offset, CHUNK_BYTES)?,
            false => Vec::new(),
        };
        sum.update(&piece);
        let end = offset.saturating_add(width::to_u64(piece.len()));
        if end < file.len {
            if piece.is_empty() {
                return Err(Fault::corrupt(format!(
                    "the file {} is shorter than the backup's manifest says",
                    file.name
                )));
            }
            return Ok((piece, WriteStep::Content(place, end, sum)));
        }
        file.sum = sum.digest();
        piece.resize(piece.len() + padding(file.len), 0);
        Ok((piece, WriteStep::File(place + 1)))
    }
}

/// Number of zero bytes that pad `len` bytes of content to a whole block.
fn padding(len: u64) -> usize {
    let over = width::to_usize(len) % BLOCK;
    (BLOCK - over) % BLOCK
}

/// Builds a tar header. Only the owner may read the files, because they hold payloads.
fn head(name: &str, len: u64, kind: EntryType, time: u64) -> Result<Vec<u8>, Fault> {
    let mut header = Header::new_ustar();
    header
        .set_path(name)
        .map_err(|why| Fault::invariant(format!("cannot put {name} into the backup: {why}")))?;
    header.set_mode(if kind.is_dir() { 0o700 } else { 0o600 });
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(len);
    header.set_mtime(time);
    header.set_entry_type(kind);
    header.set_cksum();
    Ok(header.as_bytes().to_vec())
}

/// Parses a backup archive incrementally, as its bytes arrive.
#[derive(Debug, Default)]
pub struct ArchiveReader {
    /// The bytes of the current tar header received so far.
    head: Vec<u8>,
    /// Number of content bytes of the current file that have not arrived yet.
    left: u64,
    padding: usize,
}

/// A parsed part of a backup archive.
#[derive(Debug, PartialEq, Eq)]
pub enum ArchivePart<'a> {
    /// A file begins; its content follows.
    FileStart {
        /// The file's path in the archive.
        name: String,
        /// The file's length in bytes.
        len: u64,
    },
    /// The next bytes of the current file.
    Content(&'a [u8]),
}

impl ArchiveReader {
    /// Consumes the next part from the front of `bytes`. Returns `None` if more input is needed.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input is not an archive written by [`ArchiveWriter`].
    pub fn next_part<'a>(
        &mut self,
        bytes: &mut &'a [u8],
    ) -> Result<Option<ArchivePart<'a>>, Fault> {
        while !bytes.is_empty() {
            if self.left > 0 {
                let content = take_prefix(bytes, width::to_usize(self.left));
                self.left -= width::to_u64(content.len());
                return Ok(Some(ArchivePart::Content(content)));
            }
            if self.padding > 0 {
                self.padding -= take_prefix(bytes, self.padding).len();
                continue;
            }
            let more = take_prefix(bytes, BLOCK - self.head.len());
            self.head.extend_from_slice(more);
            if self.head.len() < BLOCK {
                break;
            }
            let head = std::mem::take(&mut self.head);
            if head.iter().all(|byte| *byte == 0) {
                continue;
            }
            let damaged = || Fault::corrupt("the archive is damaged, or is not a backup");
            let (name, len, kind) = read_header(&head).ok_or_else(damaged)?;
            if kind.is_file() {
                self.left = len;
                self.padding = padding(len);
                return Ok(Some(ArchivePart::FileStart { name, len }));
            }
        }
        Ok(None)
    }
}

fn take_prefix<'a>(bytes: &mut &'a [u8], at_most: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(at_most.min(bytes.len()));
    *bytes = rest;
    taken
}

/// The path, length and type in a header of [`BLOCK`] bytes; `None` if it is damaged.
fn read_header(head: &[u8]) -> Option<(String, u64, EntryType)> {
    let header = Header::from_byte_slice(head);
    let mut recounted = header.clone();
    recounted.set_cksum();
    if header.cksum().ok()? != recounted.cksum().ok()? {
        return None;
    }
    let name = String::from_utf8(header.path_bytes().into_owned()).ok()?;
    Some((name, header.entry_size().ok()?, header.entry_type()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_beyond_eight_gibibytes_are_written_and_read() {
        for len in [0, 1, (1 << 33) - 1, 1 << 33, u64::MAX / 2] {
            let head = head("state/x", len, EntryType::Regular, 1_800_000_000).expect("a header");
            let read = read_header(&head).expect("a head");
            assert_eq!(read, ("state/x".to_owned(), len, EntryType::Regular));
        }
    }
}
