//! Generates worker ids, and tells from an id whether its worker has ended.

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

/// The parts of an id that [`fresh_worker_id`] generated.
struct Origin<'a> {
    host: &'a str,
    boot_id: Option<&'a str>,
    pid: u32,
}

fn origin(worker_id: &str) -> Option<Origin<'_>> {
    let mut parts = worker_id.rsplitn(3, '-');
    let (end, pid, host) = (parts.next()?, parts.next()?.parse().ok()?, parts.next()?);
    let mut ids = end.split('.');
    let (random, boot_id) = (ids.next()?, ids.next());
    let is_random = random.len() == 8 && random.bytes().all(|it| it.is_ascii_hexdigit());
    is_random.then_some(Origin { host, boot_id, pid })
}

/// Whether `worker_id` has the form of a generated id. A generated id is never reused, whereas a later worker may reuse
/// an id that a user chose.
pub(super) fn is_generated(worker_id: &str) -> bool {
    origin(worker_id).is_some()
}

/// Whether `worker_id` proves that its worker has ended. That is so if the id was generated on this machine since the
/// latest boot, by a process that no longer runs.
pub(super) fn has_ended(worker_id: &str) -> bool {
    let own = fresh_worker_id();
    let origins = origin(worker_id).zip(origin(&own));
    origins.is_some_and(|(other, own)| {
        own.boot_id.is_some()
            && (other.host, other.boot_id) == (own.host, own.boot_id)
            && !platform::may_be_running(other.pid)
    })
}
