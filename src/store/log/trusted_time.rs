//! Stores the time at which the machine booted, according to a trusted clock. A process that restarts without a reboot
//! adds the machine's uptime to this value, and so detects a wall clock that was changed meanwhile.
//!
//! Invariant: a file from an earlier boot is ignored. So is a damaged file, because its content can be determined
//! again.

use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::atomic_file;
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;

const FILE: &str = "trusted-time";

fn render(boot: &str, zero: Timestamp) -> String {
    let text = format!(
        "punctual trusted time 1\nmachine started {boot}\nat {}\n",
        zero.millis()
    );
    let sum = xxh3_64(text.as_bytes());
    format!("{text}checksum {sum:016x}\n")
}

/// Reads the boot time stored in `directory`, if it belongs to the boot id `boot`. Blocks on disk I/O.
///
/// # Errors
/// [`Fault::Storage`].
pub fn read(directory: &Path, boot: &str) -> Result<Option<Timestamp>, Fault> {
    let bytes = atomic_file::read(&directory.join(FILE))?.unwrap_or_default();
    let text = String::from_utf8(bytes).unwrap_or_default();
    let at = text.lines().find_map(|line| line.strip_prefix("at "));
    let zero = at
        .and_then(|at| at.parse().ok())
        .map(Timestamp::from_millis);
    Ok(zero.filter(|zero| render(boot, *zero) == text))
}

/// Stores `zero` as the boot time for the boot id `boot`. Blocks on disk I/O.
///
/// # Errors
/// [`Fault::Storage`].
pub fn replace(directory: &Path, boot: &str, zero: Timestamp) -> Result<(), Fault> {
    atomic_file::replace(&directory.join(FILE), render(boot, zero).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_time_is_ignored_after_a_reboot_or_file_damage() -> Result<(), Fault> {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        assert_eq!(read(at, "a")?, None);
        let zero = Timestamp::from_millis(1_800_000_000_000);
        replace(at, "a", zero)?;
        assert_eq!(read(at, "a")?, Some(zero));
        assert_eq!(read(at, "b")?, None);
        let text = std::fs::read_to_string(at.join(FILE)).expect("it was written");
        std::fs::write(at.join(FILE), text.replace("at 18", "at 19")).expect("writable");
        assert_eq!(read(at, "a")?, None);
        Ok(())
    }
}
