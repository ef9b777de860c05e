//! Finds the problems of the cluster itself and of bulk operations.

use std::cmp::Reverse;

use super::{Finder, FoundProblem, LASTING, NAMED_MAX, NO_TENANT, concern};
use crate::backup_status::backup_status;
use crate::{cluster, operations};
use punctual_api::memory::remedy;
use punctual_api::problems::node_warnings::own_warnings;
use punctual_api::problems::{CLUSTER_PAUSE, FORGOTTEN_AFTER};
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_base::time::duration::rough;
use punctual_budget::Part;
use punctual_model::policy::PauseInfo;
use punctual_model::problem::ProblemCause;
use punctual_raft::MemberFault;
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

/// Splits a name such as `2025b` or `2025b-rearguard` into its year and the rest. Other names have no known age.
fn iana_version(release: &str) -> Option<(u16, &str)> {
    let (year, rest) = release.split_at_checked(4)?;
    rest.starts_with(|it: char| it.is_ascii_lowercase())
        .then_some((year.parse().ok()?, rest))
}

fn describe_fault(node: u64, fault: MemberFault) -> String {
    match fault {
        MemberFault::Silent => format!("Node {node} is not responding to the leader"),
        MemberFault::DiskStalled => format!("The disk of node {node} is not responding"),
        MemberFault::CannotConnect => {
            format!("Node {node} cannot connect to the leader, so it cannot serve requests")
        }
    }
}

impl Finder<'_> {
    pub(super) fn cluster(&mut self) {
        let pause = self.api.replica.memory().cluster.paused.clone();
        let late = self.api.leader.oldest_due().map(|at| self.now.since(at));
        match (pause, late) {
            (Some(pause), _) if pause.until.is_none() => {
                let detail = format!("Everything is {}", paused(&pause));
                let about = concern(About::Cluster, "", ProblemCause::Paused, detail);
                let mut problem = FoundProblem::new(NO_TENANT, CLUSTER_PAUSE, about);
                problem.shown.pending = self.now.since(pause.since) < FORGOTTEN_AFTER;
                self.add(problem);
            }
            (None, Some(late)) if late >= FIRING_LATE => {
                self.add_of_cluster(
                    None,
                    ProblemCause::Late,
                    format!("Schedules are firing {} late", rough(late)),
                );
            }
            _ => {}
        }
        if !self.api.leader.clock().accepted {
            let detail = "No other node confirms the leader's wall clock, so the cluster is not following it";
            self.add_of_cluster(None, ProblemCause::Clock, detail.to_owned());
        }
        if let Some(error) = backup_status(self.api).error {
            self.add_of_cluster(
                None,
                ProblemCause::Backup,
                format!("The scheduled backup failed {error}"),
            );
        }
        if self.api.budget().compaction_backlog() >= COMPACTION_BEHIND {
            let detail = "The leader's disk is behind with compaction, so large jobs are slowed down; send smaller payloads, or raise memory_limit";
            self.add_of_cluster(None, ProblemCause::Compaction, detail.to_owned());
        }
        self.nodes();
        self.missing_addresses();
        self.old_zone_data();
        self.rejected_crontab();
    }

    fn rejected_crontab(&mut self) {
        let Some(why) = self.api.runner.lock().rejected_file.clone() else {
            return;
        };
        let about = Concern {
            object: About::Cluster,
            condition: "rejected".to_owned(),
            detail: format!(
                "The edited crontab was rejected, so its previous jobs stay in effect: {why}"
            ),
            ..Concern::default()
        };
        let mut problem = FoundProblem::new(NO_TENANT, "0 Cluster crontab", about);
        problem.incident = punctual_state::problems::problem_id(&why);
        problem.title = Some("the crontab".to_owned());
        problem.shown.next_step = "correct the file before `punctual cron` restarts".to_owned();
        self.add(problem);
    }

    fn missing_addresses(&mut self) {
        let members = self.api.consensus.status().members;
        if members.voters.len() + members.learners.len() < 2 {
            return;
        }
        for (node, address) in members.voters.iter().chain(&members.learners) {
            if !punctual_raft::names_a_host(&address.peer) {
                let detail =
                    format!("Node {node} has no peer address that other machines can connect to");
                self.add_of_cluster(Some(*node), ProblemCause::Address, detail);
            }
        }
    }

    fn old_zone_data(&mut self) {
        let active = self
            .api
            .compiler
            .zones(&self.api.replica.memory().calendar_data);
        let bundled = punctual_calendar::ZoneData::bundled();
        let (active, bundled) = (active.release(), bundled.release());
        if iana_version(active).is_some_and(|it| Some(it) < iana_version(bundled)) {
            let detail = format!(
                "The cluster uses time zone data {active}, but this version of Punctual has {bundled}, so schedules can run at the wrong local time"
            );
            let about = concern(About::Cluster, "", ProblemCause::Tzdata, detail);
            let mut problem = FoundProblem::new(NO_TENANT, "0 Cluster tzdata", about);
            // An acknowledgement lasts until an upgrade brings still newer data.
            bundled.clone_into(&mut problem.incident);
            problem.shown.next_step =
                "preview with `punctual tzdata put --bundled`, then repeat it with --apply"
                    .to_owned();
            self.add(problem);
        }
    }

    fn nodes(&mut self) {
        let status = self.api.consensus.status();
        for (cause, detail) in own_warnings(self.api) {
            self.add_of_cluster(Some(status.id), cause, detail);
        }
        for member in cluster::members(self.api, &status) {
            let node = member.node;
            if node == status.id {
                continue;
            }
            let fault = cluster::fault_of(self.api, &status, node);
            let lacks = status
                .last_log
                .unwrap_or(0)
                .saturating_sub(member.replicated_index.unwrap_or(0));
            let mut warnings = self.api.problems.nodes.of(node, fault.is_some());
            if let Some(fault) = fault {
                warnings.push((ProblemCause::Away, describe_fault(node, fault)));
            } else if lacks >= BEHIND {
                warnings.push((
                    ProblemCause::Behind,
                    format!("Node {node} is {lacks} log entries behind"),
                ));
            }
            for (cause, detail) in warnings {
                self.add_of_cluster(Some(node), cause, detail);
            }
        }
    }

    fn add_of_cluster(&mut self, node: Option<u64>, cause: ProblemCause, detail: String) {
        // A node that comes back is behind at first, which is the same problem.
        let kind = if cause == ProblemCause::Behind {
            ProblemCause::Away
        } else {
            cause
        };
        let id = node.map(|id| id.to_string()).unwrap_or_default();
        let subject = format!("0 Cluster {id} {}", kind.as_str());
        let mut problem = FoundProblem::new(
            NO_TENANT,
            &subject,
            concern(About::Cluster, "", cause, detail),
        );
        problem.incident = problem.shown.count.to_string();
        problem.title = node.map(|id| format!("node {}", punctual_raft::configured_id(id)));
        let fix = match cause {
            ProblemCause::Disk => Some("free some space on the node's disk"),
            ProblemCause::Certificate => {
                Some("replace the certificate's files, which the node then reloads")
            }
            ProblemCause::Address => {
                Some("set peer_listen and peer_addr in the node's configuration, and restart it")
            }
            ProblemCause::Backup => Some("fix the error, and wait for the next scheduled backup"),
            _ => None,
        };
        match fix {
            Some(fix) => problem.shown.next_step = fix.to_owned(),
            // The others can be part of a restart or a burst.
            None => self.must_last(&mut problem, LASTING),
        }
        self.add(problem);
    }

    pub(super) fn memory_shortages(&mut self) {
        let budget = self.api.budget();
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
        let about = concern(About::Cluster, "", ProblemCause::Memory, text.to_owned());
        let subject = match part {
            // Thousands of tenants can lack this part at once, so operators see one problem.
            Part::Queues => "memory queues".to_owned(),
            _ => format!("{} memory {}", tenant.0, part.name()),
        };
        let mut problem = FoundProblem::new(tenant, &subject, about);
        problem.shown.next_step = format!("{}, or raise memory_limit", remedy(part));
        if matches!(part, Part::Queues) {
            problem.neutral_detail = Some(
                "the memory for queues is used up, so jobs can start late or be rejected"
                    .to_owned(),
            );
        }
        self.must_last(&mut problem, LASTING);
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
                ..concern(
                    About::Operation,
                    &row.id.to_string(),
                    ProblemCause::Paused,
                    detail,
                )
            })
        };
        memory.operations.values().filter_map(one).collect()
    }
}
