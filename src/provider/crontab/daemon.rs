//! Determines which files the host's cron daemon reads, which differs between Debian's cron and cronie. The rules for
//! cronie follow `not_a_crontab` and `check_open` in its `database.c`.

use std::fs;
use std::sync::LazyLock;

use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CronDaemon {
    /// Ignores a whole file if one line is bad.
    Debian,
    /// Skips only the bad line.
    Cronie,
}

/// Whether a name has only letters, digits, `-` and `_`.
pub(super) fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

impl CronDaemon {
    /// The daemon on this host. cronie's program is `crond`, except on SUSE, where it is `cron` as on Debian.
    pub(super) fn installed() -> Self {
        static FOUND: LazyLock<CronDaemon> = LazyLock::new(|| {
            let is_cronie = match fs::read("/usr/sbin/cron") {
                Ok(program) => program.windows(6).any(|word| word == b"cronie"),
                Err(_) => ["/usr/sbin/crond", "/usr/bin/crond"]
                    .iter()
                    .any(|path| fs::metadata(path).is_ok()),
            };
            match is_cronie {
                true => CronDaemon::Cronie,
                false => CronDaemon::Debian,
            }
        });
        *FOUND
    }

    /// Why the daemon skips a file of this name.
    pub(super) fn name_problem(self, name: &str) -> Option<&'static str> {
        const BACKUPS: [&str; 4] = ["~", ".rpmsave", ".rpmorig", ".rpmnew"];
        match self {
            Self::Debian => (!is_plain(name))
                .then_some("its name has characters other than letters, digits, - and _"),
            Self::Cronie => (name.starts_with(['.', '#'])
                || BACKUPS.iter().any(|end| name.ends_with(end)))
            .then_some("its name marks it as a hidden or backup file"),
        }
    }

    pub(super) fn reads(self, name: &str) -> bool {
        self.name_problem(name).is_none()
    }

    /// Why the daemon skips a file with these permissions.
    pub(super) fn mode_problem(self, mode: u32) -> Option<&'static str> {
        if mode & 0o022 != 0 {
            return Some("group or others may write it");
        }
        (self == Self::Cronie && mode & 0o7533 != 0o400)
            .then_some("it is executable or has other unusual permissions; use mode 644 or 600")
    }
}
