//! Shares a write epoch between processes, so that one command's abandoned write cannot undo the next command's.
//!
//! The file `epoch` holds the current epoch. Each attempt at a write has a marker file, whose name consists of the
//! epoch, the milliseconds for which writes of later epochs must wait for the attempt, and a random id. The process
//! locks the marker before it sends the request, and removes it after the response. So an unlocked marker means that
//! the attempt was abandoned or its process was killed. The next process that finds such a marker starts a new epoch,
//! if the marker's epoch is still the current one.
//!
//! Invariant: markers are created and inspected only under the lock of the file `epoch`.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Epoch, Rejection};
use crate::random_id;

/// A function that returns the shared epoch directory, and creates it if necessary. It is called for each attempt,
/// because the directory may have been removed.
pub(crate) type FindDirectory = Box<dyn Fn() -> io::Result<PathBuf> + Send + Sync>;

/// The fixed size of the file `epoch`. One write can thus replace the content without truncating the file, so a killed
/// process cannot leave it empty.
const EPOCH_BYTES: usize = 64;
const POLL: Duration = Duration::from_millis(5);
/// How long to wait for the lock on the file `epoch`. The wait is limited because the process that holds the lock may
/// be suspended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Marker {
    path: PathBuf,
    file: File,
}

impl Marker {
    pub(super) fn remove(&self) {
        let _only_costs_an_epoch = fs::remove_file(&self.path);
    }

    /// Unlocks the marker file, which tells other processes that the write attempt was abandoned. Closing the file is
    /// not enough, because a forked child process shares the lock until it calls `exec`.
    pub(super) fn abandon(&self) {
        let _closing_unlocks_too = self.file.unlock();
    }
}

/// Registers an attempt at a write before it is sent. Returns the epoch to send, and a marker file that shows other
/// processes that the write is in flight. `known` is the last epoch that this process has seen.
///
/// If other processes must first resend rejected writes, this waits for them, but not beyond `limit`. It fails with
/// `WouldBlock` if another process keeps the file `epoch` locked for too long.
pub(super) async fn begin(
    find: &FindDirectory,
    known: &Epoch,
    rejection: Option<&Rejection>,
    limit: Instant,
) -> io::Result<(Epoch, Marker)> {
    let began = Instant::now();
    loop {
        let directory = find()?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(directory.join("epoch"))?;
        if !try_lock(&file)? {
            if Instant::now() >= limit.min(began + LOCK_TIMEOUT) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        } else {
            let (epoch, wait) = update(&mut file, &directory, known, rejection)?;
            let may_send = Instant::now() >= limit.min(began + wait);
            let marker = may_send.then(|| mark(&directory, &epoch, rejection));
            file.unlock()?;
            if let Some(marker) = marker {
                return Ok((epoch, marker?));
            }
        }
        sleep(POLL).await;
    }
}

fn try_lock(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Brings the shared epoch in `file` up to date: it moves to a new epoch if a write attempt of the current one was
/// abandoned. Returns the resulting epoch, and how long a new write must wait, at most, for rejected writes that are
/// being resent in earlier epochs.
fn update(
    file: &mut File,
    directory: &Path,
    known: &Epoch,
    rejection: Option<&Rejection>,
) -> io::Result<(Epoch, Duration)> {
    let mut bytes = Vec::new();
    (&*file).take(EPOCH_BYTES as u64).read_to_end(&mut bytes)?;
    let stored = Epoch::parse(String::from_utf8_lossy(&bytes).trim_end());
    let is_current = |it: &Epoch| it.client != known.client || it.number >= known.number;
    let current = stored.clone().filter(is_current);
    let mut current = current.unwrap_or_else(|| known.clone());
    let (mut abandoned, mut in_flight) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let Some((epoch, priority)) = parse_marker(&path) else {
            continue;
        };
        match File::options().write(true).open(&path) {
            // A marker that is unlocked and still exists was abandoned, because a finished attempt
            // removes its marker before unlocking it.
            Ok(marker) if try_lock(&marker)? && path.exists() => {
                current.end(&epoch);
                abandoned.push(path);
            }
            Ok(_) => in_flight.push((epoch, priority)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    current.replace_if_rejected(rejection);
    if stored.as_ref() != Some(&current) {
        file.rewind()?;
        file.write_all(format!("{:EPOCH_BYTES$}", current.to_string()).as_bytes())?;
    }
    for path in abandoned {
        let _removed_next_time = fs::remove_file(path);
    }
    let earlier = in_flight.iter().filter(|(epoch, _)| *epoch != current);
    let wait = earlier.map(|(_, priority)| *priority).max();
    Ok((current, wait.unwrap_or_default()))
}

fn parse_marker(path: &Path) -> Option<(Epoch, Duration)> {
    let mut parts = path.file_name()?.to_str()?.split('_');
    let epoch = Epoch::parse(parts.next()?)?;
    let priority_ms: u32 = parts.next()?.parse().ok()?;
    Some((epoch, Duration::from_millis(priority_ms.into())))
}

fn mark(directory: &Path, epoch: &Epoch, rejection: Option<&Rejection>) -> io::Result<Marker> {
    let priority_ms = rejection.map_or(0, |it| it.priority.as_millis());
    let priority_ms = u32::try_from(priority_ms).unwrap_or(u32::MAX);
    let path = directory.join(format!("{epoch}_{priority_ms}_{}", random_id()));
    let file = File::create_new(&path)?;
    file.try_lock()?;
    Ok(Marker { path, file })
}
