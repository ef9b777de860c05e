//! Finds the problems of the cluster itself.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Finder, LASTING, NAMED_MAX, NO_TENANT};
use crate::deadlines::iana_version;
use crate::diagnosis::FORGOTTEN_AFTER;
use crate::facts::{ClusterFacts, NodeFacts};
use crate::symptom::{SystemSymptom, Title};
use crate::{FoundProblem, NextStep, Scope, Subject, Symptom};
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_budget::Part;
use punctual_model::problem::ProblemCause;
use punctual_raft::{MemberFault, configured_id};
use punctual_state::quotas::check_queue_memory;
use punctual_wire::Concern;

/// Firing is reported from this delay on.
const FIRING_LATE: Millis = Millis::secs(10);
/// A node is reported as behind if it lacks at least this many log entries.
const BEHIND: u64 = 10_000;
/// Compaction is reported from this backlog of files on. Smaller ones are common, and hardly delay large jobs.
const COMPACTION_BEHIND: u64 = 20;

impl Finder<'_> {
    pub(super) fn cluster(&mut self, facts: &ClusterFacts) {
        let pause = self.replica.memory().cluster.paused.clone();
        match (pause, facts.oldest_due.map(|at| self.now.since(at))) {
            (Some(pause), _) if pause.until.is_none() => {
                let is_recent = self.now.since(pause.since) < FORGOTTEN_AFTER;
                let mut problem = FoundProblem::of_system(
                    NO_TENANT,
                    Subject::ClusterPause,
                    ProblemCause::Paused,
                    SystemSymptom::ClusterPaused(pause),
                );
                problem.shown.pending = is_recent;
                problem.next_step = NextStep::Resume(Scope::Cluster);
                self.add(problem);
            }
            (None, Some(late)) if late >= FIRING_LATE => {
                self.add_of_cluster(None, ProblemCause::Late, SystemSymptom::FiringLate(late));
            }
            _ => {}
        }
        if facts.is_clock_unconfirmed {
            self.add_of_cluster(None, ProblemCause::Clock, SystemSymptom::ClockUnconfirmed);
        }
        self.backups(facts);
        if facts.compaction_backlog >= COMPACTION_BEHIND {
            self.add_of_cluster(
                None,
                ProblemCause::Compaction,
                SystemSymptom::CompactionBehind,
            );
        }
        if facts.lacks_memory_for_definitions {
            self.add_shortage(
                NO_TENANT,
                Part::Definitions,
                SystemSymptom::NoMemoryForDefinitions {
                    is_of_tenant: false,
                },
            );
        }
        for node in &facts.nodes {
            self.node(node, &facts.nodes);
        }
        // Visit each configured `node_id` once. While a node is being replaced, two Raft members share its `node_id`.
        for name in BTreeSet::from_iter(facts.nodes.iter().map(|it| configured_id(it.id))) {
            self.damage(name, &facts.nodes);
        }
        // If a second copy of this cluster is running, several nodes usually detect it. Report it only once.
        let mut warnings = facts.nodes.iter().flat_map(|it| &it.warnings);
        if let Some((cause, text)) = warnings.find(|it| it.0 == ProblemCause::OtherCopy) {
            self.add_of_cluster(None, *cause, SystemSymptom::NodeWarning(text.clone()));
        }
        for (node, address) in &facts.peer_addresses {
            if facts.peer_addresses.len() > 1 && !punctual_raft::names_a_host(address) {
                self.add_of_cluster(
                    Some(*node),
                    ProblemCause::Address,
                    SystemSymptom::NoAddress(*node),
                );
            }
        }
        self.old_zone_data(&facts.active_zone_data, &facts.bundled_zone_data);
        if let Some(why) = &facts.crontab_error {
            self.rejected_crontab(why);
        }
    }

    /// Adds a problem if the cluster is on hold after a restore from backup. Every caller sees it, because the hold
    /// stops every tenant's jobs.
    pub(super) fn restore_hold(&mut self) {
        let (since, is_paused) = {
            let cluster = &self.replica.memory().cluster;
            (
                cluster.hold().map(|it| it.pause.since),
                cluster.paused.is_some(),
            )
        };
        let Some(since) = since else { return };
        // Drop the problems about late jobs. They are late only because the cluster is on hold after a restore, so the
        // usual advice would not help.
        self.found.retain(|_, it| {
            it.cause() != Some(ProblemCause::Late)
                && (is_paused || it.subject != Subject::ClusterPause)
        });
        let symptom = SystemSymptom::Held(self.now.since(since));
        let mut problem = FoundProblem::of_system(
            NO_TENANT,
            Subject::RestoreHold,
            ProblemCause::Paused,
            symptom,
        );
        problem.next_step = NextStep::ShowRestore;
        problem.shown.can_acknowledge = false;
        self.add(problem);
    }

    fn rejected_crontab(&mut self, why: &str) {
        let about = Concern {
            condition: "rejected".to_owned(),
            ..Concern::default()
        };
        let symptom = Symptom::System(SystemSymptom::CrontabRejected(why.to_owned()));
        let mut problem = FoundProblem::new(NO_TENANT, Subject::Crontab, about, symptom.into());
        problem.incident = punctual_state::problems::problem_id(why);
        problem.next_step = NextStep::CorrectCrontab;
        self.add(problem);
    }

    fn old_zone_data(&mut self, active: &str, bundled: &str) {
        if iana_version(active).is_some_and(|it| Some(it) < iana_version(bundled)) {
            let symptom = SystemSymptom::OldZoneData {
                active: active.to_owned(),
                bundled: bundled.to_owned(),
            };
            let mut problem = FoundProblem::of_system(
                NO_TENANT,
                Subject::ZoneData,
                ProblemCause::Tzdata,
                symptom,
            );
            // An acknowledgement lasts until an upgrade brings still newer data.
            bundled.clone_into(&mut problem.incident);
            problem.next_step = NextStep::UpdateZoneData;
            self.add(problem);
        }
    }

    fn node(&mut self, facts: &NodeFacts, members: &[NodeFacts]) {
        let (node, entries) = (facts.id, facts.missing_entries);
        let warnings = facts.warnings.iter();
        for (cause, text) in warnings.filter(|it| it.0 != ProblemCause::OtherCopy) {
            self.add_of_cluster(Some(node), *cause, SystemSymptom::NodeWarning(text.clone()));
        }
        // `is_recent` keeps a timer for each key. This key contains the node's log index, so the timer restarts
        // whenever the node stores another entry.
        let position = format!("log of {node} at {:?}", facts.replicated_index);
        let stands_still = entries > 0 && !self.is_recent((NO_TENANT, position), LASTING);
        if let Some(fault) = facts.fault {
            let name = configured_id(node);
            let is_replacement = |it: &NodeFacts| {
                it.is_learner && it.fault.is_none() && configured_id(it.id) == name
            };
            // An operator who was told that the node is silent might restart it, and so interrupt its copying.
            let symptom = if fault == MemberFault::Silent && members.iter().any(is_replacement) {
                SystemSymptom::NodeBeingReplaced(name)
            } else {
                SystemSymptom::NodeFault(node, fault)
            };
            self.add_of_cluster(Some(node), ProblemCause::Away, symptom);
        } else if entries >= BEHIND {
            self.add_of_cluster(
                Some(node),
                ProblemCause::Behind,
                SystemSymptom::NodeBehind { node, entries },
            );
        } else if stands_still {
            self.add_of_cluster(
                Some(node),
                ProblemCause::Behind,
                SystemSymptom::NodeLogStandsStill { node, entries },
            );
        }
    }

    /// Adds a problem if the node whose `node_id` is `name` has damaged data, or has repaired itself. The problem stays
    /// listed after the repair. Once acknowledged, it reopens only if the node is damaged again.
    fn damage(&mut self, name: u64, members: &[NodeFacts]) {
        let repairs = self.replica.memory().cluster.repairs.clone();
        let repaired = repairs.iter().find(|it| it.name == name).map(|it| it.node);
        let mut damaged = members.iter().filter(|it| it.is_damaged).map(|it| it.id);
        let damaged = damaged.find(|id| configured_id(*id) == name && repaired != Some(*id));
        let (symptom, incident) = match (damaged, repaired) {
            (Some(id), _) => (SystemSymptom::NodeDamaged(name), format!("damaged {id}")),
            (None, Some(id)) => (SystemSymptom::NodeRepaired(name), format!("repaired {id}")),
            (None, None) => return,
        };
        let is_repaired = matches!(symptom, SystemSymptom::NodeRepaired(_));
        let mut problem = FoundProblem::of_system(
            NO_TENANT,
            Subject::Damage(name),
            ProblemCause::Disk,
            symptom,
        );
        (problem.incident, problem.title) = (incident, Some(Title::Node(name)));
        problem.next_step = NextStep::CheckDisk { is_repaired };
        self.add(problem);
    }

    fn add_of_cluster(&mut self, node: Option<u64>, cause: ProblemCause, symptom: SystemSymptom) {
        let mut problem =
            FoundProblem::of_system(NO_TENANT, Subject::Node(node, cause), cause, symptom);
        problem.incident = problem.shown.count.to_string();
        problem.title = node.map(configured_id).map(Title::Node);
        match cause {
            ProblemCause::Disk => problem.next_step = NextStep::FreeDisk,
            ProblemCause::Certificate => problem.next_step = NextStep::ReplaceCertificate,
            ProblemCause::Address => problem.next_step = NextStep::SetPeerAddress,
            ProblemCause::OtherCopy => problem.next_step = NextStep::StopOneCopy,
            // The others can be part of a restart or a burst.
            _ => self.must_last(&mut problem, LASTING),
        }
        self.add(problem);
    }

    pub(super) fn memory_shortages(&mut self) {
        let mut without_queues = Vec::new();
        for tenant in Vec::from_iter(self.tenants.keys().copied()) {
            if self.is_short(tenant, Part::Leases) {
                self.add_shortage(tenant, Part::Leases, SystemSymptom::NoMemoryForLeases);
            }
            if self.is_short(tenant, Part::Definitions) {
                self.add_shortage(
                    tenant,
                    Part::Definitions,
                    SystemSymptom::NoMemoryForDefinitions { is_of_tenant: true },
                );
            }
            let state = self.replica.memory();
            if self.is_short(tenant, Part::Queues)
                || check_queue_memory(&state, tenant, None, 0).is_err()
            {
                without_queues.push((Reverse(state.queues_in_use.get(&tenant).copied()), tenant));
            }
        }
        without_queues.sort_unstable();
        let largest = without_queues.iter().take(NAMED_MAX);
        let symptom = SystemSymptom::NoMemoryForQueues {
            count: without_queues.len(),
            largest: largest
                .filter_map(|(_, no)| Some(self.tenants.get(no)?.to_string()))
                .collect(),
        };
        for (_, tenant) in without_queues {
            self.add_shortage(tenant, Part::Queues, symptom.clone());
        }
    }

    fn add_shortage(&mut self, tenant: TenantNo, part: Part, symptom: SystemSymptom) {
        let mut problem = FoundProblem::of_system(
            tenant,
            Subject::Memory(tenant, part),
            ProblemCause::Memory,
            symptom,
        );
        problem.next_step = NextStep::FreeMemory(part);
        self.must_last(&mut problem, LASTING);
        self.add(problem);
    }
}
