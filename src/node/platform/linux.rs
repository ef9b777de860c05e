//! Reads the machine's state and this process's limits on Linux.

use std::fs::File;
use std::path::Path;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

/// The random id that the kernel generates at each boot.
pub(crate) fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// The most files that a process with this hard limit can open.
pub(crate) fn open_files_max(hard_limit: u64) -> u64 {
    hard_limit
}

/// Makes the next read of `file` go to the disk.
pub(crate) fn drop_cached_pages(file: &File) -> nix::Result<()> {
    posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
}

/// The machine's memory in bytes.
pub(crate) fn total_memory() -> Option<u64> {
    Some(nix::sys::sysinfo::sysinfo().ok()?.ram_total())
}

/// The memory of this process that the kernel cannot reclaim.
pub(crate) fn anonymous_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.split_once("RssAnon:")?.1.split_whitespace().next()?;
    kibibytes.parse::<usize>().ok()?.checked_mul(1_024)
}

/// The memory limit of this process's cgroup in bytes, if it is below the machine's memory.
pub(crate) fn memory_limit() -> Option<u64> {
    cgroup_limit("memory.max")
}

/// Like [`memory_limit`], but reads `memory.high`, above which the kernel throttles the process.
pub(crate) fn memory_high() -> Option<u64> {
    // cgroup v1 has no such limit, and yields its hard one.
    cgroup_limit("memory.high").filter(|high| Some(*high) != memory_limit())
}

fn cgroup_limit(v2_file: &str) -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = lowest_limit(&groups, Path::new("/sys/fs/cgroup"), v2_file)?;
    (limit < total_memory()?).then_some(limit)
}

/// The lowest memory limit of the process's cgroup and its ancestors, up to `root`. A container sees its own cgroup at
/// `root`, whatever path `groups` names, and a systemd service may be limited by its slice.
fn lowest_limit(groups: &str, root: &Path, v2_file: &str) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), v2_file),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let read = |group: &Path| {
            let text = std::fs::read_to_string(mount.join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        let group = Path::new(group.trim_start_matches('/'));
        group.ancestors().filter_map(read).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        limit_in("memory.max", groups, files)
    }

    fn limit_in(v2_file: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        lowest_limit(groups, root.path(), v2_file)
    }

    #[test]
    fn memory_high_is_read_but_is_not_the_limit() {
        let files = [("a/memory.high", "100\n"), ("a/memory.max", "max\n")];
        assert_eq!(limit_in("memory.high", "0::/a\n", &files), Some(100));
        assert_eq!(limit("0::/a\n", &files), None);
    }

    #[test]
    fn the_lowest_limit_of_either_cgroup_version_counts() {
        assert_eq!(limit("0::/\n", &[("memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        let slice = [("a/memory.max", "100\n"), ("a/b/memory.max", "200\n")];
        assert_eq!(limit("0::/a/b\n", &slice), Some(100));
        let first_version = "5:cpu,cpuacct:/x\n4:memory:/docker/abc\n0::/\n";
        let mounted = [("memory/memory.limit_in_bytes", "300\n")];
        assert_eq!(limit(first_version, &mounted), Some(300));
        assert_eq!(limit("nonsense", &mounted), None);
    }
}
