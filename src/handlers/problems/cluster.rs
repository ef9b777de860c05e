//! Finds the problems of the cluster itself and of bulk operations.

use std::cmp::Reverse;

use super::{Finder, NAMED_MAX, NO_TENANT, Problem, concern};
use crate::backup_status::backup_status;
use crate::{cluster, operations};
use punctual_api::disk::DiskSpace;
use punctual_api::memory::{Part, remedy};
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_base::time::duration::rough;
use punctual_model::policy::PauseInfo;
use punctual_state::quotas::check_queue_memory;
use punctual_wire::{Concern, ConcernObject as About};

/// Firing is reported from this delay on.
const FIRING_LATE: Millis = Millis::secs(10);
/// A node is reported as behind if it lacks at least this many log entries.
const BEHIND: u64 = 10_000;
/// Compaction is reported from this backlog of files on. Smaller ones are common, and hardly delay large jobs.
const COMPACTION_BEHIND: u64 = 20;

fn paused(pause: &PauseInfo) -> String {
    match &pause.reason {
        Some(reason) => format!("paused by {}: {reason}", pause.by),
        None => format!("paused by {}", pause.by),
    }
}

impl Finder<'_> {
    pub(super) fn cluster(&self) -> Vec<Concern> {
        let mut all = Vec::new();
        let mut add = |condition, detail| all.push(concern(About::Cluster, "", condition, detail));
        let pause = self.api.replica.memory().cluster.paused.clone();
        let late = self.api.leader.oldest_due().map(|at| self.now.since(at));
        if let Some(pause) = pause {
            add("paused", format!("Everything is {}", paused(&pause)));
        } else if let Some(late) = late.filter(|late| *late >= FIRING_LATE) {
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
        if self
            .api
            .leader
            .budget()
            .is_some_and(|it| it.compaction_backlog() >= COMPACTION_BEHIND)
        {
            add("compaction", "The leader's disk is behind with compaction, so large jobs are slowed down; send smaller payloads, or raise memory_limit".to_owned());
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

    pub(super) fn memory_shortages(&mut self) {
        let Some(budget) = self.api.leader.budget() else {
            return;
        };
        let definitions =
            "the tenant's share of the memory for definitions is used up, so new ones are rejected";
        if self.rights.is_unscoped() && budget.state.is_short(Part::Definitions, None) {
            let text =
                "the memory for definitions is used up, so new queues and tenants can be rejected";
            self.add_shortage(NO_TENANT, Part::Definitions, text);
        }
        let mut without_queues = Vec::new();
        for tenant in Vec::from_iter(self.tenants.keys().copied()) {
            if let Some(text) = self.api.lease_shortage(tenant) {
                self.add_shortage(tenant, Part::Leases, text);
            }
            if budget.state.is_short(Part::Definitions, Some(tenant)) {
                self.add_shortage(tenant, Part::Definitions, definitions);
            }
            let state = self.api.replica.memory();
            if budget.state.is_short(Part::Queues, Some(tenant))
                || check_queue_memory(&state, tenant, None, 0).is_err()
            {
                without_queues.push((Reverse(state.queues_in_use.get(&tenant).copied()), tenant));
            }
        }
        without_queues.sort_unstable();
        let largest = without_queues.iter().take(NAMED_MAX);
        let names =
            Vec::from_iter(largest.filter_map(|(_, no)| Some(self.tenants.get(no)?.as_str())))
                .join(", ");
        let affected = match without_queues.len() {
            1 => format!("tenant {names}"),
            count => format!("{count} tenants, including {names}"),
        };
        let text = format!(
            "the memory for queues is used up for {affected}, so jobs can start late or out of priority order, and further queues can reject jobs and notifications"
        );
        for (_, tenant) in without_queues {
            self.add_shortage(tenant, Part::Queues, &text);
        }
    }

    fn add_shortage(&mut self, tenant: TenantNo, part: Part, text: &str) {
        let about = concern(About::Cluster, "", "memory", text.to_owned());
        let subject = match part {
            // Thousands of tenants can lack this part at once, so operators see one problem.
            Part::Queues => "memory queues".to_owned(),
            _ => format!("{} memory {}", tenant.0, part.name()),
        };
        let mut problem = Problem::new(tenant, &subject, about);
        problem.shown.next_step = format!("{}, or raise memory_limit", remedy(part));
        self.add(problem);
    }

    pub(super) fn operations(&self) -> Vec<Concern> {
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
