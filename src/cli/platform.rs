//! Holds the code of this crate that differs between operating systems.

pub(super) mod orphans;

/// The program that opens a URL in the user's browser.
pub(super) const URL_OPENER: &str = if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};

/// Whether this process ignores SIGHUP. Only Linux's `/proc` shows that without unsafe code.
pub(super) fn ignores_hangup() -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    // SIGHUP is signal 1, the lowest bit.
    Some(u128::from_str_radix(mask.trim(), 16).ok()? & 1 == 1)
}
