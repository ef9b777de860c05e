//! Measures a process's CPU time, memory and disk use, mostly from `/proc`. On macOS, where only the demo runs, those
//! values are zero or missing.

use std::fs;

/// CPU time and memory of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// User and system time since its start, in milliseconds.
    pub cpu_ms: u64,
    /// Resident memory in bytes.
    pub rss_bytes: u64,
}

/// Reads the usage of process `pid`. Returns zeros if it has exited.
#[must_use]
pub fn usage(pid: u32) -> ProcessUsage {
    ProcessUsage {
        cpu_ms: cpu_ms(pid).unwrap_or(0),
        rss_bytes: status_bytes(pid, "VmRSS:").unwrap_or(0),
    }
}

/// Reads the process's CPU clock, because `/proc` has a resolution of only 10 ms.
#[cfg(target_os = "linux")]
fn cpu_ms(pid: u32) -> Option<u64> {
    let pid = nix::unistd::Pid::from_raw(pid.try_into().ok()?);
    let used = nix::time::clock_getcpuclockid(pid).ok()?.now().ok()?;
    std::time::Duration::from(used).as_millis().try_into().ok()
}

#[cfg(not(target_os = "linux"))]
fn cpu_ms(_: u32) -> Option<u64> {
    None
}

/// The id of each thread with this name, and its CPU time in milliseconds.
#[must_use]
pub fn threads_cpu_ms(pid: u32, name: &str) -> Vec<(u32, u64)> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let used = threads.into_iter().flatten().flatten().filter_map(|task| {
        let stat = fs::read_to_string(task.path().join("stat")).ok()?;
        let (id, fields) = stat.split_once(&format!("({name}) "))?;
        // User and system time, in hundredths of a second.
        let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<u64>);
        Some((id.trim().parse().ok()?, 10 * ticks.flatten().sum::<u64>()))
    });
    used.collect()
}

/// The resident memory of process `pid` without mapped files, which is what `memory_limit` limits.
#[must_use]
pub fn anonymous_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|l| l.starts_with(field))?;
    let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib * 1024)
}

/// The total size of all files under `dir`, in bytes.
#[must_use]
pub fn bytes_below(dir: &std::path::Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(meta) if meta.is_dir() => bytes_below(&entry.path()),
            Ok(meta) => meta.len(),
            Err(_) => 0,
        })
        .sum()
}

/// The load average of the last minute.
#[must_use]
pub fn load_average() -> f64 {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace()
        .next()
        .and_then(|w| w.parse().ok())
        .unwrap_or(0.0)
}

/// The number of CPUs and their model name.
#[must_use]
pub fn machine() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = info
        .lines()
        .find_map(|l| l.strip_prefix("model name"))
        .unwrap_or(": unknown");
    let count = info.lines().filter(|l| l.starts_with("processor")).count();
    format!("{count} x {}", name.trim_start_matches([' ', '\t', ':']))
}
