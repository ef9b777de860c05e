//! Reads this process's environment variables, host name and cgroup memory limit.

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
        memory_limit: crate::platform::memory_limit(),
    }
}
