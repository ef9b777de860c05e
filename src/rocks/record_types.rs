//! Detects the one kind of corruption that makes RocksDB hang while it opens a database.
//!
//! Each record in a manifest or write-ahead log has a type, and some types are only for recycled log files. If a
//! flipped bit gives a record such a type, RocksDB's `ReadPhysicalRecord` rejects the record without moving past it,
//! and is called again forever. We never recycle log files, so such a type always means corruption.

use std::fs;
use std::path::Path;

use punctual_base::fault::Fault;

const BLOCK_BYTES: usize = 32 * 1024;
const HEADER_BYTES: usize = 7;

/// Checks the manifest and write-ahead logs in `directory` for a record type that would make RocksDB hang. Other damage
/// is reported when the database is opened.
pub(super) fn check(directory: &Path) -> Result<(), Fault> {
    let manifest = fs::read_to_string(directory.join("CURRENT")).unwrap_or_default();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        if (name == manifest.trim_end() || path.extension().is_some_and(|it| it == "log"))
            && fs::read(&path).is_ok_and(|file| file.chunks(BLOCK_BYTES).any(has_recycled_type))
        {
            let path = path.display();
            return Err(Fault::corrupt(format!("{path} has a damaged record")));
        }
    }
    Ok(())
}

/// Whether a block of a RocksDB log has a record whose type is only used in recycled files. RocksDB's `db/log_format.h`
/// defines the record headers and types.
fn has_recycled_type(mut block: &[u8]) -> bool {
    while let Some(&[_, _, _, _, low, high, kind]) = block.first_chunk::<HEADER_BYTES>() {
        let size = HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
        match kind {
            5..=8 | 11 | 131 => return true,
            // Type 0 marks zero padding. RocksDB skips the rest of the block, so later records cannot make it hang.
            0 => return false,
            _ => block = block.get(size..).unwrap_or_default(),
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::RocksLog;

    #[test]
    fn a_flipped_record_type_is_an_error_and_no_endless_loop() {
        let dir = tempfile::tempdir().unwrap();
        drop(RocksLog::open(dir.path()).unwrap());
        let log = dir.path().join("log");
        let name = fs::read_to_string(log.join("CURRENT")).unwrap();
        let path = log.join(name.trim_end());
        let mut bytes = fs::read(&path).unwrap();
        let second = HEADER_BYTES + usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
        bytes[second + HEADER_BYTES - 1] ^= 4;
        fs::write(path, bytes).unwrap();
        let fault = RocksLog::open(dir.path()).err().unwrap();
        assert!(fault.to_string().contains("a damaged record"), "{fault}");
    }
}
