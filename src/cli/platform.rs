//! Holds the code of this crate that differs between operating systems.

pub(super) mod orphans;
pub(super) mod systemd;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// The program that opens a URL in the user's browser.
pub(super) const URL_OPENER: &str = if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};

/// Whether this process ignores SIGHUP.
pub(super) fn ignores_hangup() -> Option<bool> {
    has_signal("self", "SigIgn:", Signal::SIGHUP)
}

/// Whether a process has a handler for `signal`.
pub(super) fn handles(pid: Pid, signal: Signal) -> bool {
    has_signal(&pid.to_string(), "SigCgt:", signal) == Some(true)
}

/// Only Linux's `/proc` shows these sets without unsafe code.
fn has_signal(process: &str, set: &str, signal: Signal) -> Option<bool> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix(set))?;
    // Signal 1 is the lowest bit.
    Some((u128::from_str_radix(mask.trim(), 16).ok()? >> (signal as i32 - 1)) & 1 == 1)
}

/// When a running process started. This tells it from a later process with the same id.
pub(super) fn start_time(pid: Pid) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.nth(18).map(str::to_owned)
}

/// The value that a process got for an option, from its command line or else from its environment.
pub(super) fn option_of(pid: Pid, flag: &str, variable: &str) -> Option<String> {
    let read = |file: &str| {
        let bytes = std::fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let value = |list: &str, name: &str| {
        let mut words = list.split('\0').take_while(|word| *word != "--");
        words.find_map(|word| Some(word.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    let arguments = read("cmdline").replace(&format!("\0{flag}\0"), &format!("\0{flag}="));
    value(&arguments, flag).or_else(|| value(&read("environ"), variable))
}
