//! Compares the free space on a node's disk with `disk_reserve`, and formats a warning if space is low.

/// How much disk space is left, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// Free space is at least 1.5 times the setting `disk_reserve`.
    Enough,
    /// Free space is at least the setting `disk_reserve`, but less than 1.5 times that.
    Low,
    /// Free space is below the setting `disk_reserve`, so a leader rejects new work.
    Reserved,
}

impl DiskSpace {
    /// Classifies `free` bytes of disk space.
    #[must_use]
    pub const fn of(free: u64, reserve: u64) -> Self {
        if free < reserve {
            Self::Reserved
        } else if free < reserve.saturating_add(reserve / 2) {
            Self::Low
        } else {
            Self::Enough
        }
    }

    /// A warning to put after the disk's name, such as "is running low: …". Returns `None` if there is enough space.
    #[must_use]
    pub fn warning(self, free: u64, reserve: u64) -> Option<String> {
        let (free, reserve) = (free >> 20, reserve >> 20);
        let state = match self {
            Self::Enough => return None,
            Self::Low => format!(
                "is running low: {free} MiB are free, and a leader rejects new work below disk_reserve ({reserve} MiB)"
            ),
            Self::Reserved => format!(
                "has {free} MiB free, less than disk_reserve ({reserve} MiB), so it rejects new work with 507 if no other node can lead"
            ),
        };
        Some(format!(
            "{state}. Enlarge the disk, delete finished executions or shorten their retention"
        ))
    }
}
