//! Builds the keys of the problem index, in the `live` column family.

use punctual_base::ids::{Kind, TenantNo};
use punctual_base::time::Timestamp;

/// First key byte for a row of the problem index.
pub const PROBLEM: u8 = b'Q';

/// The kinds of rows in the problem index. The value is the key byte after the tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ProblemRow {
    Acknowledgement = b'a',
    /// A queue, by its number, in which the tenant's jobs fall further and further behind.
    Backlog = b'b',
    FailedJobs = b'd',
    /// An open execution without a schedule.
    Job = b'e',
    /// For one schedule group, the counts of its schedules that may have a problem.
    Group = b'g',
    /// See [`missed_host`].
    MissedHost = b'h',
    /// See [`set_member`].
    SetMember = b'm',
    /// A problem that a channel has been notified of. The row's name is the channel, a space and the problem's id.
    Heard = b'n',
    /// See [`super::held_sequence`].
    HeldSequence = b'o',
    /// A paused schedule without a group.
    Paused = b'p',
    /// A paused schedule with a group.
    PausedInGroup = b'q',
    /// An open execution of a schedule.
    Run = b'r',
    Schedule = b's',
}

/// Key of a row of the problem index. An empty name gives the prefix of all the tenant's rows of that kind.
#[must_use]
pub fn problem(tenant: TenantNo, kind: ProblemRow, name: &str) -> Vec<u8> {
    let prefix = super::of_tenant(PROBLEM, tenant);
    [prefix.as_slice(), &[kind as u8], name.as_bytes()].concat()
}

/// Decodes the tenant and name in a key built by [`problem`]. Returns `None` for a row of another kind.
#[must_use]
pub fn problem_in(key: &[u8], kind: ProblemRow) -> Option<(TenantNo, &str)> {
    let (tenant, rest) = key.strip_prefix(&[PROBLEM])?.split_first_chunk()?;
    let name = std::str::from_utf8(rest.strip_prefix(&[kind as u8])?).ok()?;
    Some((TenantNo(u32::from_be_bytes(*tenant)), name))
}

/// Key that records a schedule as a member of `set`. A set holds the schedules of `group` that fail in the same way.
/// Keys sort by the time at which the schedule was added. If `schedule` is `None`, returns the prefix of all the set's
/// keys.
#[must_use]
pub fn set_member(
    tenant: TenantNo,
    group: &Kind,
    set: &str,
    schedule: Option<(Timestamp, &str)>,
) -> Vec<u8> {
    let member = schedule.map(|(since, id)| format!("{:012x}\0{id}", since.millis()));
    let name = format!("{group}\0{set}\0{}", member.unwrap_or_default());
    problem(tenant, ProblemRow::SetMember, &name)
}

/// Key that says that `host` missed a run of `schedule`. An empty schedule gives the prefix of all the host's rows.
#[must_use]
pub fn missed_host(tenant: TenantNo, host: &str, schedule: &str) -> Vec<u8> {
    problem(
        tenant,
        ProblemRow::MissedHost,
        &format!("{host}\0{schedule}"),
    )
}
