//! Saves the last time known to be correct in the data directory, so that a wrong clock is detected after the process
//! restarts. On systems without a boot id nothing is saved, and every restart is treated as a reboot.

use std::path::{Path, PathBuf};

use punctual_base::time::Timestamp;
use punctual_leader::clock::TrustedTimeStore;
use punctual_store::log::trusted_time;

pub(super) struct BootClock {
    directory: PathBuf,
    boot: Option<String>,
}

impl BootClock {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            boot: crate::platform::boot_id(),
        }
    }
}

impl TrustedTimeStore for BootClock {
    fn zero(&self) -> Option<Timestamp> {
        match trusted_time::read(&self.directory, self.boot.as_deref()?) {
            Ok(zero) => zero,
            Err(fault) => {
                tracing::warn!(%fault, "cannot read the last trusted time, which the node saves to detect a wrong clock after a restart");
                None
            }
        }
    }

    fn save(&self, zero: Timestamp) {
        let Some(boot) = &self.boot else { return };
        if let Err(fault) = trusted_time::replace(&self.directory, boot, zero) {
            tracing::warn!(%fault, "cannot save the current time, which the node uses to detect a wrong clock after a restart");
        }
    }
}
