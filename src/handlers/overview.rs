//! Handles `GET /v1/overview`, which lists the problems that need attention and summarises the last hour.
//!
//! Invariant: it reads in-memory state and a limited number of rows, however large the cluster is. Managed resources
//! are counted in the same way as for metrics.

mod batches_and_hosts;

use std::cmp::Reverse;
use std::sync::Arc;

use crate::backup_status::backup_status;
use crate::{cluster, operations};
use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::disk::DiskSpace;
use punctual_api::reads::show_execution;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::fault::Fault;
use punctual_base::time::duration::rough;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_control::metrics::recent_summary;
use punctual_leader::recent_activity::ActivityCounts;
use punctual_model::history::DeadGroup;
use punctual_model::policy::PauseInfo;
use punctual_model::schedule::{PAUSED_BY_ITSELF, ScheduleState};
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::filters::group_name;
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, Concern, ConcernObject as About, v1};

/// Maximum number of problems listed. The rest are only counted.
const SHOWN: usize = 20;
/// Maximum number of tenants checked for dead letters, and of queues checked for late jobs.
const CHECKED_MAX: usize = 50;
/// A group of dead letters is reported for this long after its latest failure.
const RECENT: Millis = Millis::days(1);
/// A ready job counts as late after this long if nothing runs in its queue. Otherwise [`LATE_IF_BUSY`] applies.
const LATE_IF_IDLE: Millis = Millis::secs(10);
const LATE_IF_BUSY: Millis = Millis::minutes(5);
/// An error message is cut to this length.
const MESSAGE_BYTES: usize = 200;
/// A node is reported as behind if it lacks at least this many log entries.
const BEHIND: u64 = 10_000;

pub(super) fn route() -> Route {
    Route::new("GET", "/v1/overview", "getOverview", handler!(get))
        .summary("cluster", "Shows problems that need attention, most severe first, and the load and lateness of the last hour.")
        .asks_leader()
        .needs(Permission::Read)
        .scoped()
        .response::<wire::Overview>(200, "Dead letters are listed for up to 50 tenants. The list of queues has the 50 queues with the most ready jobs.")
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let found = api.long_read(move |api| {
        let look = ProblemFinder {
            api,
            rights: &call.rights,
            now: api.leader.now(),
        };
        let mut all = [
            look.dead_letters()?,
            look.schedules()?,
            look.queues()?,
            look.operations(),
            super::channels::concerns(api, &call.rights),
            batches_and_hosts::blocked_batches(api, &call.rights)?,
            batches_and_hosts::shared_host_names(api, &call.rights, look.now),
        ]
        .concat();
        let mut answer = wire::Overview::default();
        if call.rights.is_unscoped() {
            all.extend(look.cluster());
            all.extend(control(&*recent_summary(api)?));
            let (minutes, mut hour) = (api.leader.last_hour(), ActivityCounts::default());
            for (from, minute) in &minutes {
                hour.join(minute);
                answer.minutes.push(activity_out(*from, minute));
            }
            answer.hour = minutes.first().map(|(from, _)| activity_out(*from, &hour));
        }
        all.sort_by_key(|concern| (concern.object, Reverse(concern.count)));
        answer.more = width::to_u64(all.len().saturating_sub(SHOWN));
        all.truncate(SHOWN);
        answer.concerns = all;
        Ok(answer)
    });
    Reply::json(200, &found.await?)
}

fn activity_out(from: Timestamp, activity: &ActivityCounts) -> wire::Activity {
    wire::Activity {
        from: Some(wire::Instant(from)),
        started: activity.started(),
        succeeded: activity.succeeded,
        failed: activity.failed,
        skipped: activity.skipped,
        lateness_p50_ms: activity.lateness(50).0,
        lateness_p99_ms: activity.lateness(99).0,
    }
}

fn concern(object: About, id: &str, condition: &str, detail: String) -> Concern {
    Concern {
        object,
        id: id.to_owned(),
        condition: condition.to_owned(),
        detail,
        ..Concern::default()
    }
}

fn paused(pause: &PauseInfo) -> String {
    match &pause.reason {
        Some(reason) => format!("paused by {}: {reason}", pause.by),
        None => format!("paused by {}", pause.by),
    }
}

fn control(summary: &v1::ControlSummary) -> Vec<Concern> {
    use wire::SyncState::{Drifted, Duplicate, Failed, Missing, Quarantined, Stale};
    use wire::health_state::{FAILING, NOT_RUNNING};
    let counted = |object, id: &str, count: u64, noun: &str| Concern {
        count,
        ..concern(
            object,
            id,
            id,
            format!("{count} {noun}{}", if count == 1 { "" } else { "s" }),
        )
    };
    let mut all = vec![counted(
        About::Plans,
        "awaiting_approval",
        summary.awaiting_approval,
        "plan",
    )];
    let mut states = Vec::from([Quarantined, Failed, Stale].map(wire::SyncState::as_str));
    states.extend([FAILING, NOT_RUNNING]);
    // Drift means that a resource differs from its manifest. Its age is zero if all drift is set to be ignored, and
    // then it is not reported.
    if summary.drift_age_ms > 0 {
        states.extend([Missing, Duplicate, Drifted].map(wire::SyncState::as_str));
    }
    for state in states {
        let count = summary.resources.get(state).copied().unwrap_or_default();
        all.push(counted(About::Resources, state, count, "managed resource"));
    }
    for (collection, it) in &summary.collections {
        all.extend(it.unfinished_plans.iter().map(|plan| {
            let detail = format!("Plan {plan} of collection {collection} is only partly applied");
            Concern {
                count: 1,
                ..concern(About::Plans, plan, "unfinished", detail)
            }
        }));
    }
    all.retain(|concern| concern.count > 0);
    for it in summary.providers.iter().filter(|it| it.stale) {
        let detail = format!("Provider {} has no recent complete scan", it.name);
        all.push(concern(About::Provider, &it.name, "stale", detail));
    }
    all
}

/// Finds the problems that one caller may see.
struct ProblemFinder<'a> {
    api: &'a Api,
    rights: &'a CallerPermissions,
    now: Timestamp,
}

impl ProblemFinder<'_> {
    fn cluster(&self) -> Vec<Concern> {
        let mut all = Vec::new();
        let mut add = |condition, detail| all.push(concern(About::Cluster, "", condition, detail));
        let pause = self.api.replica.memory().cluster.paused.clone();
        let late = self.api.leader.oldest_due().map(|at| self.now.since(at));
        if let Some(pause) = pause {
            add("paused", format!("Everything is {}", paused(&pause)));
        } else if let Some(late) = late.filter(|late| *late >= LATE_IF_IDLE) {
            add("late", format!("Schedules are firing {} late", rough(late)));
        }
        if !self.api.leader.clock().accepted {
            add(
                "clock",
                "No other node confirms the leader's wall clock, so the cluster is not following it".to_owned(),
            );
        }
        if let Some(error) = backup_status(self.api).error {
            add("backup", format!("The scheduled backup failed {error}"));
        }
        let status = self.api.consensus.status();
        let reserve = self.api.config.disk_reserve;
        if let Some(free) = (self.api.free_bytes)()
            && let Some(warning) = DiskSpace::of(free, reserve).warning(free, reserve)
        {
            add(
                "disk",
                format!("The disk of the leader, node {}, {warning}", status.id),
            );
        }
        for member in cluster::members(self.api, &status)
            .iter()
            .filter(|m| m.node != status.id)
        {
            let lacks = status
                .last_log
                .unwrap_or(0)
                .saturating_sub(member.replicated_index.unwrap_or(0));
            if member.clock_ahead_ms.is_none() {
                add(
                    "away",
                    format!("Node {} is not responding to the leader", member.node),
                );
            } else if lacks >= BEHIND {
                add(
                    "behind",
                    format!("Node {} is {lacks} log entries behind", member.node),
                );
            }
        }
        all
    }

    fn dead_letters(&self) -> Result<Vec<Concern>, Fault> {
        let listing = ListReader::of(&self.api.replica);
        let tenants = self.api.replica.memory().tenant_numbers.clone();
        let reached = tenants
            .iter()
            .filter(|(name, _)| self.rights.allows_tenant(name.as_str()));
        let mut recent = Vec::new();
        for (tenant, no) in reached.take(CHECKED_MAX) {
            let (groups, _) = listing.dead_groups(*no)?;
            let memory = self.api.replica.memory();
            let groups = groups.into_iter().filter(|(_, row)| {
                self.now.since(row.last_at) <= RECENT
                    && self.rights.allows_work_in(&memory, row.queue)
            });
            recent.extend(groups.map(|(group, row)| (tenant, *no, group, row)));
        }
        recent.sort_by_key(|(.., row)| Reverse(row.count));
        let mut all = Vec::new();
        for (place, (tenant, no, group, row)) in recent.into_iter().enumerate() {
            // Read executions only for the groups that are listed.
            let latest = match row.last.as_ref().filter(|_| place < SHOWN) {
                Some(id) => self.api.replica.read().execution(no, id)?,
                None => None,
            };
            let latest = latest.map(|found| {
                show_execution(&self.api.replica.memory(), self.now, tenant, &found, None)
            });
            let detail = self.failure(&row, latest.as_ref());
            all.push(Concern {
                tenant: Some(tenant.to_string()),
                count: row.count,
                ..concern(About::DeadLetters, &group_name(group), "failed", detail)
            });
        }
        Ok(all)
    }

    /// Describes the latest failure in a group of dead letters. It prefers that job's own message, because the group's
    /// message has placeholders for numbers.
    fn failure(&self, group: &DeadGroup, latest: Option<&v1::Execution>) -> String {
        let schedule = latest.and_then(|it| it.schedule_id.clone());
        let job = schedule.or_else(|| group.kind.as_ref().map(ToString::to_string));
        let mut text = format!("{} failed", job.as_deref().unwrap_or("A job"));
        if self.rights.sees_payloads() {
            // The execution that stands for a job on every host has no attempts, so its error message is in its result.
            let error = latest.map(|it| it.attempts.last().map_or(&it.result, |last| &last.error));
            let error = error.and_then(|error| error.parse().ok());
            let message = error.and_then(|error: wire::WorkerError| error.message);
            let message = message.as_deref().unwrap_or(&group.message);
            let line = message.trim_start().lines().next().unwrap_or_default();
            let shown = line.get(..line.floor_char_boundary(MESSAGE_BYTES));
            let parts = [&group.error_type, shown.unwrap_or_default()].into_iter();
            text.extend(
                parts
                    .filter(|part| !part.is_empty())
                    .map(|part| format!(": {part}")),
            );
            if line.len() > MESSAGE_BYTES {
                text.push('…');
            }
        }
        let count = match group.count {
            1 => "1 dead letter".to_owned(),
            count => format!("latest of {count} dead letters"),
        };
        match self.api.replica.memory().queue_name(group.queue) {
            Some(queue) => format!("{text} ({count} in {queue})"),
            None => format!("{text} ({count})"),
        }
    }

    /// Lists the schedules that recently paused themselves after failures or exceeded `not_succeeded_within`, and have
    /// not recovered.
    fn schedules(&self) -> Result<Vec<Concern>, Fault> {
        let troubled = self.api.replica.memory().cluster.troubled.clone();
        let mut all = Vec::new();
        for (no, id) in troubled.iter().rev() {
            // Take the state lock separately for each schedule, because it blocks the state machine.
            let reader = self.api.replica.read();
            let tenant = reader
                .tenants
                .get(no)
                .filter(|row| self.rights.allows_tenant(row.id.as_str()));
            let found = reader
                .schedule(*no, id)?
                .filter(|(row, _)| self.rights.allows_work_in(&reader, row.queue));
            let Some((tenant, (_, status))) = tenant.zip(found) else {
                continue;
            };
            let (condition, what) = match (&status.state, status.alarm) {
                (ScheduleState::Paused(pause), _) if pause.by == PAUSED_BY_ITSELF => (
                    "paused",
                    format!(
                        "paused itself after {} failures in a row",
                        status.failures_in_row
                    ),
                ),
                (_, Some(alarm)) if alarm.due_key.is_none() => (
                    "late",
                    format!(
                        "has not succeeded for {}",
                        rough(self.now.since(alarm.since))
                    ),
                ),
                _ => continue,
            };
            all.push(Concern {
                tenant: Some(tenant.id.to_string()),
                ..concern(
                    About::Schedule,
                    id.as_str(),
                    condition,
                    format!("{id} {what}"),
                )
            });
        }
        Ok(all)
    }

    fn queues(&self) -> Result<Vec<Concern>, Fault> {
        let mut waiting = Vec::new();
        let memory = self.api.replica.memory();
        for (no, row) in &memory.queues {
            let depth = punctual_api::reads::backlog(&memory, *no);
            if depth.ready > 0 && self.rights.allows_queue(row.id.as_str()) {
                waiting.push((*no, row.id.clone(), row.paused.clone(), depth));
            }
        }
        drop(memory);
        waiting.sort_by_key(|(.., depth)| Reverse(depth.ready));
        let mut all = Vec::new();
        for (no, name, pause, depth) in waiting.into_iter().take(CHECKED_MAX) {
            let oldest = self.api.replica.read().oldest_ready(no)?;
            let wait = self.now.since(oldest.unwrap_or(self.now));
            let (condition, why) = match pause {
                Some(pause) => ("paused", paused(&pause)),
                None if depth.leased == 0 && wait >= LATE_IF_IDLE => {
                    ("late", "none is running".to_owned())
                }
                None if wait >= LATE_IF_BUSY => ("late", format!("{} running", depth.leased)),
                None => continue,
            };
            let detail = format!(
                "{} ready in queue {name}, waiting up to {}; {why}",
                depth.ready,
                rough(wait)
            );
            all.push(Concern {
                count: depth.ready,
                ..concern(About::Queue, name.as_str(), condition, detail)
            });
        }
        Ok(all)
    }

    fn operations(&self) -> Vec<Concern> {
        let memory = self.api.replica.memory();
        let one = |row: &punctual_model::operation::Operation| {
            let punctual_model::operation::OperationState::Paused(pause) = &row.state else {
                return None;
            };
            let shown = operations::shown(&memory, self.rights, row)?;
            let detail = format!(
                "Operation {} ({}) is {}",
                row.id,
                shown.action.as_str(),
                paused(pause)
            );
            Some(Concern {
                tenant: Some(shown.tenant),
                count: shown.left,
                ..concern(About::Operation, &row.id.to_string(), "paused", detail)
            })
        };
        memory.operations.values().filter_map(one).collect()
    }
}
