//! Reads this process's environment variables, host name and cgroup memory limit.

use std::path::Path;

use punctual_config::Environment;

/// Reads the environment variables, host name and memory limit.
#[must_use]
pub fn environment() -> Environment {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok())));
    let system = nix::sys::utsname::uname();
    let host_name = system.map(|system| system.nodename().to_string_lossy().into_owned());
    Environment {
        variables: variables.collect(),
        host_name: host_name.unwrap_or_default(),
        memory_limit: memory_limit(),
    }
}

/// The memory limit of this process's cgroup in bytes, if it is below the machine's memory.
pub(super) fn memory_limit() -> Option<u64> {
    cgroup_limit("memory.max")
}

/// Like [`memory_limit`], but reads `memory.high`, above which the kernel throttles the process.
pub(super) fn memory_high() -> Option<u64> {
    // cgroup v1 has no such limit, and yields its hard one.
    cgroup_limit("memory.high").filter(|high| Some(*high) != memory_limit())
}

fn cgroup_limit(v2_file: &str) -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = lowest_limit(&groups, Path::new("/sys/fs/cgroup"), v2_file)?;
    (limit < nix::sys::sysinfo::sysinfo().ok()?.ram_total()).then_some(limit)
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
