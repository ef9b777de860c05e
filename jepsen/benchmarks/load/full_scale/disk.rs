//! Makes the nodes' disk cold or slow, and counts the reads that reach it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The file that `disk.c` maps: the delay in microseconds, the number of reads, and their bytes.
pub(super) struct DiskMeter(File);

impl DiskMeter {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let meter = Self(File::create_new(path)?);
        meter.reset(0)?;
        Ok(meter)
    }

    /// Zeroes the counters, and adds `delay_us` to each later read that reaches the disk.
    pub(super) fn reset(&self, delay_us: u64) -> io::Result<()> {
        let words = [delay_us, 0, 0].map(u64::to_ne_bytes);
        self.0.write_all_at(words.as_flattened(), 0)
    }

    /// The reads and the bytes of all nodes since the last reset.
    pub(super) fn read(&self) -> io::Result<[u64; 2]> {
        let mut words = [[0; 8]; 2];
        self.0.read_exact_at(words.as_flattened_mut(), 8)?;
        Ok(words.map(u64::from_ne_bytes))
    }
}

/// Removes the files below `path` from the operating system's file cache.
pub(super) fn evict(path: &Path) -> io::Result<()> {
    let evicted = if path.is_dir() {
        fs::read_dir(path).and_then(|mut all| all.try_for_each(|entry| evict(&entry?.path())))
    } else {
        File::open(path).and_then(|file| evict_file(&file))
    };
    match evicted {
        // The node is running, and may delete a file meanwhile.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(target_os = "linux")]
fn evict_file(file: &File) -> io::Result<()> {
    use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_DONTNEED, posix_fadvise};
    // The kernel keeps pages that it has not written yet.
    file.sync_data()?;
    Ok(posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED)?)
}

#[cfg(not(target_os = "linux"))]
fn evict_file(_: &File) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
