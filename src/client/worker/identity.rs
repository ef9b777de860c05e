//! Generates worker ids, and tells which machine an id is from.

use super::platform;
use crate::random_id;

/// This machine's host name, for use as the value of [`HOST_LABEL`](super::HOST_LABEL). On Windows, it is `COMPUTERNAME`.
#[must_use]
pub fn host_name() -> Option<String> {
    platform::host_name().filter(|name| !name.is_empty())
}

/// Generates a worker id from the host name, the process id and random bits. It is easy to recognise, and unique for
/// each process start.
#[must_use]
pub fn fresh_worker_id() -> String {
    let name = host_name().unwrap_or_default();
    let mut host: String = name
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
        .take(60)
        .collect();
    if host.is_empty() {
        host.push_str("worker");
    }
    let random = random_id();
    // The boot id lets the server tell two machines with one host name apart. Only Linux has it.
    let boot_id = platform::boot_id().unwrap_or_default();
    let suffix = boot_id.get(..8).map(|id| format!(".{id}"));
    format!(
        "{host}-{}-{}{}",
        std::process::id(),
        random.get(..8).unwrap_or(&random),
        suffix.unwrap_or_default()
    )
}

/// The host name and boot id in a worker id, if [`fresh_worker_id`] generated it.
fn machine_of(worker_id: &str) -> Option<(&str, Option<&str>)> {
    let mut parts = worker_id.rsplitn(3, '-');
    let (end, pid, host) = (parts.next()?, parts.next()?, parts.next()?);
    let mut ids = end.split('.');
    let (random, boot_id) = (ids.next()?, ids.next());
    let is_random = random.len() == 8 && random.bytes().all(|it| it.is_ascii_hexdigit());
    (is_random && pid.parse::<u32>().is_ok()).then_some((host, boot_id))
}

/// Whether the id was generated, so that no later worker has it too.
pub(super) fn is_generated(worker_id: &str) -> bool {
    machine_of(worker_id).is_some()
}

/// Whether the id was generated under another host name, and not since this machine's latest boot.
pub(super) fn may_be_remote(worker_id: &str) -> bool {
    let own = fresh_worker_id();
    let machines = machine_of(worker_id).zip(machine_of(&own));
    machines.is_some_and(|((host, boot_id), (own_host, own_boot_id))| {
        host != own_host && (boot_id.is_none() || boot_id != own_boot_id)
    })
}
