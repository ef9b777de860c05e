//! Describes the symptoms of the cluster, and of other objects that are not jobs.

use crate::EXAMINED_MAX;
use crate::facts::{ManagedGroup, MissingBackup};
use crate::symptom::{SettingsOwner, SystemSymptom};
use punctual_base::time::duration::rough;
use punctual_model::policy::PauseInfo;
use punctual_raft::MemberFault;
use punctual_wire::ConcernObject;
use punctual_wire::health_state::PAUSED;

pub const LEASE_SHORTAGE: &str = "the tenant's share of the memory for running jobs is used up, so ready jobs can wait and progress can be lost";
const SLOW_COMPACTION: &str = "The leader's disk is behind with compaction, so large jobs are slowed down; send smaller payloads, or raise memory_limit";
const UNCONFIRMED_CLOCK: &str =
    "No other node confirms the leader's wall clock, so the cluster is not following it";
const INCOMPLETE: &str = "so this list and its counts are incomplete";

#[must_use]
pub fn disk_warning(node: u64, warning: &str) -> String {
    format!("The disk of node {node} {warning}")
}

pub(super) fn describe(symptom: &SystemSymptom) -> String {
    use SystemSymptom as S;
    match symptom {
        S::ClusterPaused(pause) => format!("Everything is {}", paused(pause)),
        S::Held(span) => format!(
            "The cluster was restored {} ago and is held, so no job starts and no alert is sent",
            rough(*span)
        ),
        S::FiringLate(late) => format!("Schedules are firing {} late", rough(*late)),
        S::ClockUnconfirmed => UNCONFIRMED_CLOCK.to_owned(),
        S::BackupFailed(error) => format!("The scheduled backup failed {error}"),
        S::BackupMissing(MissingBackup::NoSchedule(node)) => {
            format!("No backups are taken, because the leader, node {node}, has no backup schedule")
        }
        S::BackupMissing(MissingBackup::NoUpload(node)) => format!(
            "Backups are no longer uploaded, because the leader, node {node}, has no backup.command"
        ),
        S::BackupMissing(MissingBackup::Overdue(late)) => {
            format!("The scheduled backup is {} overdue", rough(*late))
        }
        S::BackupMissing(MissingBackup::OnRemovedNode { name, node }) => format!(
            "The only copy of the newest backup, {name}, was on node {node}, which has been removed"
        ),
        S::CompactionBehind => SLOW_COMPACTION.to_owned(),
        S::CrontabRejected(why) => {
            format!("The edited crontab was rejected, so its previous jobs stay in effect: {why}")
        }
        S::NodeDamaged(node) => format!("Node {node} has found damaged data on its disk"),
        S::NodeRepaired(node) => format!(
            "Node {node} has set damaged data aside to repair itself, so its disk may be failing"
        ),
        S::NoAddress(node) => {
            format!("Node {node} has no peer address that other machines can connect to")
        }
        S::OldZoneData { active, bundled } => format!(
            "The cluster uses time zone data {active}, but this version of Punctual has {bundled}, so schedules can run at the wrong local time"
        ),
        S::NodeFault(node, MemberFault::Silent) => {
            format!("Node {node} is not responding to the leader")
        }
        S::NodeFault(node, MemberFault::DiskStalled) => disk_warning(*node, "is not responding"),
        S::NodeFault(node, MemberFault::CannotConnect) => {
            format!("Node {node} cannot connect to the leader, so it cannot serve requests")
        }
        S::NodeBeingReplaced(node) => format!(
            "Node {node} is being replaced. Leave the new node running: it votes once it has copied the cluster's data. With auto_replace = false, also run `punctual cluster replace {node}`"
        ),
        S::NodeBehind { node, entries } => format!("Node {node} is {entries} log entries behind"),
        S::NodeLogStandsStill { node, entries } => format!(
            "Node {node} responds, but has stored no log entry for over a minute and is {entries} behind. Unless it is receiving a snapshot, check its disk and its link to the leader"
        ),
        S::NodeWarning(text) => text.clone(),
        S::Deadline(deadline) => super::deadline_detail(deadline),
        S::NoMemoryForDefinitions { is_of_tenant: true } => {
            "the tenant's share of the memory for definitions is used up, so new ones are rejected"
                .to_owned()
        }
        S::NoMemoryForDefinitions { .. } => {
            "the memory for definitions is used up, so new queues and tenants can be rejected"
                .to_owned()
        }
        S::NoMemoryForLeases => LEASE_SHORTAGE.to_owned(),
        S::NoMemoryForQueues { count, largest } => {
            let affected = match count {
                1 => format!("tenant {}", largest.join(", ")),
                _ => format!("{count} tenants, including {}", largest.join(", ")),
            };
            format!(
                "the memory for queues is used up for {affected}, so jobs can start late or out of priority order, and further queues can reject jobs and notifications"
            )
        }
        S::TooManyFailures => {
            format!("More than {EXAMINED_MAX} schedules or jobs have not succeeded, {INCOMPLETE}")
        }
        S::TooManyBatches => format!("More batches are blocked than can be listed, {INCOMPLETE}"),
        S::TooManyQueues => format!("More queues have late jobs than fit in memory, {INCOMPLETE}"),
        S::TooManyAlerts(counts) => {
            let causes = counts
                .iter()
                .map(|(cause, count)| format!("{count} {cause}"));
            format!(
                "This channel has reached its limit of open alerts. Further problems: {}",
                Vec::from_iter(causes).join(", ")
            )
        }
        S::OperationPaused(it) => format!(
            "Operation {} ({}) is {}",
            it.id,
            it.action,
            paused(&it.pause)
        ),
        S::ChannelFailing {
            tenant,
            channel,
            age,
            error,
        } => format!(
            "Channel {tenant}/{channel} has been failing for {}: {error}",
            rough(*age)
        ),
        S::ChannelMissing { tenant, channel } => format!(
            "Channel {tenant}/{channel} does not exist, but the tenant's notification settings name it"
        ),
        S::MessagesLost {
            tenant,
            channel,
            owner,
        } => {
            let owner = match owner {
                SettingsOwner::Queue(name) => format!("queue {name}"),
                SettingsOwner::Schedule(id) => format!("schedule {id}"),
                SettingsOwner::JobOrBreaker => "a job or circuit breaker".to_owned(),
            };
            format!(
                "Channel {tenant}/{channel} does not exist, so notifications of {owner} were lost"
            )
        }
        S::BatchBlocked { batch, error } => {
            format!("Batch {batch} cannot submit its next job: {error}")
        }
        S::SharedHostName(name, [one, other]) => format!(
            "Workers {one} and {other} are on different machines but both have the label host={name}, so only one machine runs that host's jobs; give each machine its own name"
        ),
        S::Managed(group) => managed(group),
    }
}

fn paused(pause: &PauseInfo) -> String {
    match &pause.reason {
        Some(reason) => format!("paused by {}: {reason}", pause.by),
        None => format!("paused by {}", pause.by),
    }
}

fn managed(group: &ManagedGroup) -> String {
    let id = &group.id;
    let noun = match (group.object, &group.unfinished_in) {
        (_, Some(collection)) => {
            return format!("Plan {id} of collection {collection} is only partly applied");
        }
        (ConcernObject::Provider, _) => {
            return format!("Provider {id} has no recent complete scan");
        }
        (ConcernObject::Plans, _) => "plan",
        _ if group.condition == PAUSED => "managed schedule",
        _ => "managed resource",
    };
    let names = group.names.join(", ");
    match (group.count, group.count.saturating_sub(group.names.len())) {
        (1, _) => format!("1 {noun}: {names}"),
        (count, 0) => format!("{count} {noun}s: {names}"),
        (count, more) => format!("{count} {noun}s: {names} and {more} more"),
    }
}
