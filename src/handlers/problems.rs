//! Collects the problems that one caller may see, for the endpoints, the overview, metrics and notifications.
//!
//! Invariants:
//! 1. It reads the problem index, the late ends of queues, old leases and the parents of chains. It never scans
//!    schedules, and it takes the state lock separately for each object, because that lock blocks the state machine.
//! 2. A cause that tenants share is found and acknowledged for each tenant apart. [`merged`] joins the parts.

mod batches_and_hosts;
mod cluster;
mod dead_letters;
mod endpoints;
mod jobs;
mod watcher;

pub(crate) use endpoints::routes;
pub(crate) use watcher::problem_metrics;
pub use watcher::watch_problems;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::memory::Part;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{QueueNo, ScheduleId, TenantId, TenantNo};
use punctual_base::limits::PROBLEMS_EXAMINED;
use punctual_base::time::Timestamp;
use punctual_model::problem::{Acknowledgement, ProblemChange};
use punctual_state::memory::MemoryState;
use punctual_state::problems::{ProblemRow, problem_id};
use punctual_validate::convert::filters::group_name;
use punctual_validate::problem::Error;
use punctual_wire::v1::OpenProblem;
use punctual_wire::{Concern, ConcernObject as About};

const EXAMINED_MAX: usize = PROBLEMS_EXAMINED.longest();
/// Memory of a problem while it is found and merged.
const PROBLEM_BYTES: usize = 2_048;
/// Maximum number of problems for which a tenant has memory of its own.
const RESERVED_MAX: usize = 100;
/// The cause that marks a tenant's list as incomplete.
const TOO_MANY: &str = "too_many";
/// Maximum number of schedules that a problem names.
const NAMED_MAX: usize = 10;
/// The subject of the problem that counts the schedules that a paused cluster has skipped.
const CLUSTER_PAUSE: &str = "cluster pause";
/// Owns the problems that belong to no tenant.
const NO_TENANT: TenantNo = TenantNo(0);

/// One tenant's part of a problem.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) shown: OpenProblem,
    tenant: TenantNo,
    /// Changes when the problem returns or gets worse, which ends an acknowledgement.
    incident: String,
    /// For a shared cause, the noun for what is counted. `shown.detail` then lacks its subject until [`merged`].
    counted: Option<&'static str>,
    /// When a shared cause last reached another schedule, or was renewed.
    grew_at: Option<Timestamp>,
    error_group: Option<u64>,
    /// The name of the stored count of failed jobs.
    failed_jobs: Option<String>,
}

impl Problem {
    /// `subject` determines the id.
    fn new(tenant: TenantNo, subject: &str, concern: Concern) -> Self {
        let mut shown = OpenProblem::from(concern);
        (shown.id, shown.can_acknowledge) = (problem_id(subject), true);
        Self {
            shown,
            tenant,
            incident: String::new(),
            counted: None,
            grew_at: None,
            error_group: None,
            failed_jobs: None,
        }
    }

    /// Adds another case of the same cause. The older one describes both.
    fn absorb(&mut self, mut other: Self) {
        if other.shown.since < self.shown.since {
            std::mem::swap(self, &mut other);
        }
        self.grew_at = self.grew_at.max(other.grew_at);
        let (own, other) = (&mut self.shown, other.shown);
        own.count += other.count;
        own.can_acknowledge &= other.can_acknowledge;
        if own.tenant != other.tenant {
            (own.tenant, own.execution_id) = (None, None);
        }
        if own.name != other.name {
            own.name.clear();
        }
        own.schedules.extend(other.schedules);
        own.schedules.sort();
        own.schedules.dedup();
        own.schedules.truncate(NAMED_MAX);
    }

    /// Converts to the overview's form, which keeps the objects and conditions that released clients know.
    pub(crate) fn into_concern(self) -> Concern {
        let it = self.shown;
        let (object, id, condition) = match (it.object, it.cause.as_str(), self.error_group) {
            (_, "failed", Some(group)) => (About::DeadLetters, group_name(group), "failed"),
            (object, "paused" | "paused_itself", _) => (object, it.name, "paused"),
            (About::Queue, cause, _) if cause != "retrying" => (About::Queue, it.name, "late"),
            (About::Schedule, cause, _) => (
                About::Schedule,
                it.schedules.first().cloned().unwrap_or(it.name),
                cause,
            ),
            (object, cause, _) => (object, it.name, cause),
        };
        Concern {
            tenant: it.tenant.filter(|_| object != About::Queue),
            count: it.count,
            ..concern(object, &id, condition, it.detail)
        }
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

/// Joins the tenants' parts of each problem, and sorts the problems by severity.
pub(crate) fn merged(parts: Vec<Problem>) -> Vec<Problem> {
    let mut all = BTreeMap::new();
    for part in parts {
        let key = (part.shown.id.clone(), part.shown.acknowledged_by.is_some());
        add_to(&mut all, key, part);
    }
    let mut all: Vec<Problem> = all.into_values().collect();
    for Problem { shown, counted, .. } in &mut all {
        let Some(noun) = counted else { continue };
        let subject = match (shown.count, shown.schedules.as_slice()) {
            (1, [only]) => only.clone(),
            (1, _) => format!("1 {noun}"),
            (count, []) => format!("{count} {noun}s"),
            (count, names) => format!("{count} {noun}s, including {},", names.join(", ")),
        };
        shown.detail = format!("{subject} {}", shown.detail);
    }
    all.sort_by_key(|Problem { shown, .. }| {
        (
            shown.acknowledged_by.is_some(),
            shown.object,
            Reverse(shown.count),
            shown.since,
        )
    });
    all
}

fn add_to<K: Ord>(all: &mut BTreeMap<K, Problem>, key: K, new: Problem) {
    match all.get_mut(&key) {
        Some(known) => known.absorb(new),
        None => drop(all.insert(key, new)),
    }
}

/// Finds the problems that one caller may see.
pub(crate) struct Finder<'a> {
    api: &'a Api,
    rights: &'a CallerPermissions,
    now: Timestamp,
    /// The tenants to examine.
    tenants: BTreeMap<TenantNo, TenantId>,
    /// The schedules that may have a problem.
    suspects: BTreeSet<(TenantNo, ScheduleId)>,
    found: BTreeMap<(TenantNo, String), Problem>,
    /// The tenants that have no memory for more late queues.
    full_tenants: BTreeSet<TenantNo>,
    /// The examined schedules whose subscribers have not been told their present state.
    changes: Vec<ProblemChange>,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(api: &'a Api, rights: &'a CallerPermissions) -> Self {
        let (now, memory) = (api.leader.now(), api.replica.memory());
        let tenants = memory
            .tenants
            .iter()
            .filter(|(_, row)| rights.any(|it| it.allows_tenant(row.id.as_str())));
        Self {
            api,
            rights,
            now: now.max(memory.applied.now),
            tenants: tenants.map(|(no, row)| (*no, row.id.clone())).collect(),
            suspects: BTreeSet::new(),
            found: BTreeMap::new(),
            full_tenants: BTreeSet::new(),
            changes: Vec::new(),
        }
    }

    /// Finds every problem, including acknowledged ones. Blocks on the store.
    pub(crate) fn all(&mut self) -> Result<Vec<Problem>, Error> {
        let (api, rights) = (self.api, self.rights);
        for tenant in self.indexed_tenants()? {
            if self.tenants.contains_key(&tenant) {
                self.indexed_work(tenant)?;
                self.failed_jobs(tenant)?;
            }
        }
        self.untracked_dead_letters()?;
        self.late_jobs()?;
        self.memory_shortages();
        self.unindexed_suspects()?;
        // Examining a schedule can add its children.
        let mut examined = BTreeSet::new();
        while let Some((tenant, id)) = self.suspects.pop_first() {
            if examined.insert((tenant, id.clone())) {
                self.schedule(tenant, &id)?;
            }
        }
        let others = [
            if rights.is_unscoped() {
                self.cluster()
            } else {
                Vec::new()
            },
            self.operations(),
            crate::channels::concerns(api, rights),
            batches_and_hosts::blocked_batches(api, rights)?,
            batches_and_hosts::shared_host_names(api, rights, self.now),
            punctual_control::concerns::concerns(api, rights)?,
        ];
        others
            .into_iter()
            .flatten()
            .for_each(|it| self.add_concern(it));
        Ok(self.finish()?)
    }

    /// Whether one of the caller's grants covers `tenant` and passes `test`.
    fn is_granted(&self, tenant: TenantNo, test: impl Fn(&CallerPermissions) -> bool) -> bool {
        match self.tenants.get(&tenant) {
            Some(name) => self
                .rights
                .any(|it| it.allows_tenant(name.as_str()) && test(it)),
            None => tenant == NO_TENANT && self.rights.any(|it| it.is_unscoped() && test(it)),
        }
    }

    fn sees(&self, memory: &MemoryState, tenant: TenantNo, queue: QueueNo) -> bool {
        self.is_granted(tenant, |it| it.allows_work_in(memory, queue))
    }

    fn sees_payloads(&self, memory: &MemoryState, tenant: TenantNo, queue: QueueNo) -> bool {
        self.is_granted(tenant, |it| {
            it.allows_work_in(memory, queue) && it.sees_payloads()
        })
    }

    fn indexed_tenants(&self) -> Result<Vec<TenantNo>, Fault> {
        let (mut all, mut from) = (Vec::new(), NO_TENANT);
        while let Some(tenant) = self.api.replica.read().next_indexed_tenant(from)? {
            all.push(tenant);
            from = TenantNo(tenant.0 + 1);
        }
        Ok(all)
    }

    /// Reads a part of the problem index, and reports it if that part is too long to examine.
    fn indexed(&mut self, tenant: TenantNo, kind: ProblemRow) -> Result<Vec<String>, Fault> {
        let names = self
            .api
            .replica
            .read()
            .problem_names(tenant, kind, EXAMINED_MAX + 1)?;
        if names.len() > EXAMINED_MAX {
            let detail = format!(
                "More than {EXAMINED_MAX} schedules or jobs have not succeeded, so this list and its counts are incomplete"
            );
            self.add_too_many(tenant, detail);
        }
        Ok(names)
    }

    fn add_too_many(&mut self, tenant: TenantNo, detail: String) {
        let about = concern(About::Cluster, "", TOO_MANY, detail);
        let mut problem = Problem::new(tenant, &format!("{} too many", tenant.0), about);
        problem.shown.next_step = "fix the problems with the largest counts first".to_owned();
        problem.shown.can_acknowledge = false;
        self.add(problem);
    }

    /// Adds the problem of a late queue, if the list has memory for it. Half of that memory is divided among the tenants.
    fn add_late(&mut self, problem: Problem) {
        let (budget, tenant) = (self.api.leader.budget(), problem.tenant);
        let half = budget.map_or(usize::MAX, |it| {
            it.pool(Part::Queues).size() / 16 / PROBLEM_BYTES
        });
        let reserved = (half / self.tenants.len().max(1)).clamp(1, RESERVED_MAX);
        let mut own = self.found.range((tenant, String::new())..);
        if self.found.len() < half
            || own.nth(reserved - 1).is_none_or(|(key, _)| key.0 != tenant)
            || self.found.contains_key(&(tenant, problem.shown.id.clone()))
        {
            return self.add(problem);
        }
        let detail = "More queues have late jobs than fit in memory, so this list and its counts are incomplete";
        self.full_tenants.insert(tenant);
        self.add_too_many(tenant, detail.to_owned());
    }

    fn add(&mut self, mut problem: Problem) {
        problem.shown.tenant = self.tenants.get(&problem.tenant).map(ToString::to_string);
        add_to(
            &mut self.found,
            (problem.tenant, problem.shown.id.clone()),
            problem,
        );
    }

    fn add_concern(&mut self, it: Concern) {
        if it.object == About::Cluster && it.condition == "paused" {
            let counted = problem_id(CLUSTER_PAUSE);
            if self.found.keys().any(|(_, id)| *id == counted) {
                return;
            }
        }
        let known = it
            .tenant
            .as_deref()
            .and_then(|name| self.api.replica.memory().tenant_numbers.get(name).copied());
        if known.is_some_and(|no| !self.tenants.contains_key(&no)) {
            return;
        }
        let tenant = known.unwrap_or(NO_TENANT);
        let mut subject = format!("{} {:?} {} {}", tenant.0, it.object, it.id, it.condition);
        // Several nodes can have the same condition.
        while self.found.contains_key(&(tenant, problem_id(&subject))) {
            subject.push('+');
        }
        let is_always_listed = it.object == About::Resources && it.condition == "paused";
        let mut problem = Problem::new(tenant, &subject, it);
        problem.incident = problem.shown.count.to_string();
        problem.shown.can_acknowledge = !is_always_listed && self.rights.allows_all_queues();
        self.add(problem);
    }

    /// Returns the problems found, with their acknowledgements.
    fn finish(&mut self) -> Result<Vec<Problem>, Fault> {
        let mut all: Vec<_> = std::mem::take(&mut self.found).into_values().collect();
        for problem in &mut all {
            let reader = self.api.replica.read();
            let seen: Option<Acknowledgement> = reader.problem_row(
                problem.tenant,
                ProblemRow::Acknowledgement,
                &problem.shown.id,
            )?;
            let is_same = |seen: &Acknowledgement| match problem.counted {
                // A shared cause is the same incident if it began earlier, and has reached no other schedule since.
                Some(_) => {
                    problem
                        .shown
                        .since
                        .is_some_and(|since| since.0.logged() <= seen.at)
                        && problem.grew_at <= Some(seen.at)
                }
                None => seen.incident == problem.incident,
            };
            problem.shown.acknowledged_by = seen.filter(is_same).map(|seen| seen.by);
            problem.shown.can_acknowledge &= self
                .is_granted(problem.tenant, |it| it.may(Permission::Operate))
                && reader.cluster.has(feature::PROBLEM_INDEX);
        }
        Ok(all)
    }
}
