//! Recognises a write-ahead log whose last record was only partly written (torn) because of a power cut.
//!
//! A disk may write only some sectors of a record that was never synced. RocksDB accepts a last record that is short or
//! all zeros, but reports any other bad checksum as corruption. The log writer syncs each record before it writes the
//! next, so a bad record is a torn write only if no valid record follows it. As at every start, the saved high-water
//! mark then confirms that nothing durable is missing.
//!
//! The file format is RocksDB's (`db/log_format.h`): blocks of 32 KiB that hold fragments, each with a checksum, a
//! length and a type.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use punctual_base::width;

const BLOCK_BYTES: usize = 32 * 1024;
const HEADER_BYTES: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;
/// RocksDB stores checksums rotated and offset by this (`util/crc32c.h`).
const CHECKSUM_MASK: u32 = 0xa282_ead8;

/// The torn end of the newest write-ahead log file.
pub(super) struct TornWrite {
    path: PathBuf,
    /// Length of the file up to the end of its last whole record.
    intact_bytes: u64,
}

impl TornWrite {
    /// Looks for a torn record in the newest write-ahead log file. Returns `None` if the file is intact, or is damaged
    /// before its last record.
    pub(super) fn find(directory: &Path) -> io::Result<Option<Self>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let number = name.and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok());
            if let Some(number) = number
                && path.metadata()?.len() > 0
            {
                files.push((number, path));
            }
        }
        let Some((_, path)) = files.into_iter().max() else {
            return Ok(None);
        };
        let intact = before_torn_record(&fs::read(&path)?);
        Ok(intact.map(|bytes| Self {
            path,
            intact_bytes: width::to_u64(bytes),
        }))
    }

    /// Removes the torn record from the file.
    pub(super) fn remove(self) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(self.intact_bytes)?;
        file.sync_all()?;
        tracing::warn!(
            path = %self.path.display(),
            "removed an incomplete record from the end of the log; a power cut during a write leaves such a record"
        );
        Ok(())
    }
}

/// The type and the end of the fragment at `at`, if its checksum is right.
fn fragment(file: &[u8], at: usize) -> Option<(u8, usize)> {
    let &[a, b, c, d, low, high, kind] = file.get(at..)?.first_chunk::<HEADER_BYTES>()?;
    let size = HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
    if !(FULL..=LAST).contains(&kind) || at % BLOCK_BYTES + size > BLOCK_BYTES {
        return None;
    }
    let checksum = crc32c::crc32c(file.get(at + HEADER_BYTES - 1..at + size)?);
    let stored = checksum.rotate_right(15).wrapping_add(CHECKSUM_MASK);
    (stored == u32::from_le_bytes([a, b, c, d])).then_some((kind, at + size))
}

/// Returns the offset at which the last intact record ends, if only a partly written record follows it. Returns `None`
/// if the file is undamaged, or another record begins after the damage.
fn before_torn_record(file: &[u8]) -> Option<usize> {
    let (mut intact, mut at) = (0, 0);
    while let Some((kind, end)) = fragment(file, at) {
        if matches!(kind, FULL | LAST) {
            intact = end;
        }
        // The rest of a block is padding if no header fits in it.
        let rest = BLOCK_BYTES - end % BLOCK_BYTES;
        at = if rest < HEADER_BYTES { end + rest } else { end };
    }
    // The damaged length cannot say where a next record would begin, so every position is tried.
    let begins_record = |at| matches!(fragment(file, at), Some((FULL | FIRST, _)));
    (at < file.len() && !(at..file.len()).any(begins_record)).then_some(intact)
}
