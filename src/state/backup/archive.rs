//! A backup on its way: a tar archive that is made and taken apart piece by piece.
//!
//! Purpose: whoever has `curl` and `tar` can take a backup and look into it. Callers: `api` ([`Packing`]), the binary's room
//! `backup` ([`Unpacking`]).
//! Invariants:
//! 1. The length is known before the first byte, so a cut archive is noticed by everybody on the way.
//! 2. The manifest comes last, after the rows were compared with their checksums.

use std::sync::Arc;

use tar::{EntryType, Header};
use xxhash_rust::xxh3::Xxh3;

use super::manifest::{FOLDER, Listed, Manifest, NAME};
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_store::Checkpoint;

/// Bytes of a head, and what contents are filled up to.
const BLOCK: usize = 512;
/// Zeros that end an archive.
const END: usize = 2 * BLOCK;
/// Content of one piece.
const PIECE: usize = 256 * 1024;

/// Makes the archive of a checkpoint.
pub struct Packing {
    checkpoint: Arc<dyn Checkpoint>,
    manifest: Manifest,
    step: Step,
}

/// What comes next.
enum Step {
    Folder,
    /// The file at this place, from its beginning.
    File(usize),
    /// The rest of it.
    Content(usize, u64, Box<Xxh3>),
    Manifest,
    Done,
}

impl Packing {
    /// Of `checkpoint`; `about` says what it is, without its files.
    #[must_use]
    pub fn new(checkpoint: Arc<dyn Checkpoint>, about: Manifest) -> Self {
        let listed = |file: &punctual_store::CheckpointFile| Listed {
            name: file.name.clone(),
            len: file.len,
            sum: 0,
        };
        let files = checkpoint.files().iter().map(listed).collect();
        Self {
            manifest: Manifest { files, ..about },
            checkpoint,
            step: Step::Folder,
        }
    }

    /// What it is, as far as it is known: sums come with the files.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Bytes of the whole archive.
    #[must_use]
    pub fn total(&self) -> u64 {
        let entry = |len: u64| width::to_u64(BLOCK) + len + width::to_u64(filling(len));
        let files = self.manifest.files.iter().map(|file| entry(file.len));
        let manifest = width::to_u64(self.manifest.render().len());
        files.fold(entry(0), u64::saturating_add) + entry(manifest) + width::to_u64(END)
    }

    /// The next piece; `None` after the last. Blocks on the disk.
    ///
    /// # Errors
    /// [`Fault::Corrupt`], [`Fault::Storage`]. There is no backup then.
    pub fn piece(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        let at = self.manifest.taken_at.millis() / 1_000;
        let time = u64::try_from(at).unwrap_or(0);
        let (piece, step) = match std::mem::replace(&mut self.step, Step::Done) {
            Step::Folder => {
                let name = format!("{FOLDER}/");
                (head(&name, 0, EntryType::Directory, time)?, Step::File(0))
            }
            Step::File(place) => match self.manifest.files.get(place) {
                None => (Vec::new(), Step::Manifest),
                Some(file) => {
                    let name = format!("{FOLDER}/{}", file.name);
                    let content = Step::Content(place, 0, Box::new(Xxh3::new()));
                    (head(&name, file.len, EntryType::Regular, time)?, content)
                }
            },
            Step::Content(place, offset, sum) => self.content(place, offset, sum)?,
            Step::Manifest => {
                // What the sums say is that nothing changed since; that it was good, only this says.
                self.checkpoint.verify()?;
                let text = self.manifest.render().into_bytes();
                let len = width::to_u64(text.len());
                let mut piece = head(NAME, len, EntryType::Regular, time)?;
                piece.extend_from_slice(&text);
                piece.resize(piece.len() + filling(len) + END, 0);
                (piece, Step::Done)
            }
            Step::Done => return Ok(None),
        };
        self.step = step;
        match piece.is_empty() {
            true => self.piece(),
            false => Ok(Some(piece)),
        }
    }

    fn content(
        &mut self,
        place: usize,
        offset: u64,
        mut sum: Box<Xxh3>,
    ) -> Result<(Vec<u8>, Step), Fault> {
        let Some(file) = self.manifest.files.get_mut(place) else {
            return Err(Fault::invariant("only listed files are packed"));
        };
        let mut piece = match offset < file.len {
            true => self.checkpoint.read(&file.name, offset, PIECE)?,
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
            return Ok((piece, Step::Content(place, end, sum)));
        }
        file.sum = sum.digest();
        piece.resize(piece.len() + filling(file.len), 0);
        Ok((piece, Step::File(place + 1)))
    }
}

/// Zeros after a content of `len` bytes.
fn filling(len: u64) -> usize {
    let over = width::to_usize(len) % BLOCK;
    (BLOCK - over) % BLOCK
}

/// The header of an entry. Only the owner may read the files, because they hold payloads.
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

/// Takes an archive apart while it arrives.
#[derive(Debug, Default)]
pub struct Unpacking {
    /// As much of a head as is there.
    head: Vec<u8>,
    /// Content still to come, and zeros behind it.
    left: u64,
    filling: usize,
}

/// What was found.
#[derive(Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// A file begins; its content follows.
    Begins {
        /// Its path, as written.
        name: String,
        /// Its length.
        len: u64,
    },
    /// More of it.
    Content(&'a [u8]),
}

impl Unpacking {
    /// Takes the next part from the front of `bytes`; `None` when more have to come.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] for anything that is no archive of [`Packing`].
    pub fn part<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<Part<'a>>, Fault> {
        while !bytes.is_empty() {
            if self.left > 0 {
                let content = taken(bytes, width::to_usize(self.left));
                self.left -= width::to_u64(content.len());
                return Ok(Some(Part::Content(content)));
            }
            if self.filling > 0 {
                self.filling -= taken(bytes, self.filling).len();
                continue;
            }
            let more = taken(bytes, BLOCK - self.head.len());
            self.head.extend_from_slice(more);
            if self.head.len() < BLOCK {
                break;
            }
            let head = std::mem::take(&mut self.head);
            if head.iter().all(|byte| *byte == 0) {
                continue;
            }
            let damaged = || Fault::corrupt("the archive is damaged, or is not a backup");
            let (name, len, kind) = read_head(&head).ok_or_else(damaged)?;
            if kind.is_file() {
                self.left = len;
                self.filling = filling(len);
                return Ok(Some(Part::Begins { name, len }));
            }
        }
        Ok(None)
    }
}

fn taken<'a>(bytes: &mut &'a [u8], at_most: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(at_most.min(bytes.len()));
    *bytes = rest;
    taken
}

/// The path, length and type in a header of [`BLOCK`] bytes; `None` if it is damaged.
fn read_head(head: &[u8]) -> Option<(String, u64, EntryType)> {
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
            let read = read_head(&head).expect("a head");
            assert_eq!(read, ("state/x".to_owned(), len, EntryType::Regular));
        }
    }
}
