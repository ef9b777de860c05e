//! Collects the problems that one caller may see, for the endpoints, the overview, metrics and notifications.
//!
//! Invariants:
//! 1. It reads the problem index, the late ends of queues, old leases and the parents of chains. It never scans
//!    schedules, and it takes the state lock separately for each object, because that lock blocks the state machine.
//! 2. A cause that tenants share is found and acknowledged for each tenant apart. [`merged`] joins the parts.

mod alerts;
mod batches_and_hosts;
mod cluster;
mod dead_letters;
mod endpoints;
mod evidence;
mod found;
mod jobs;
mod watcher;

pub(crate) use endpoints::routes;
pub(crate) use found::{FoundProblem, merged};
pub use watcher::watch_problems;
pub(crate) use watcher::{problem_metrics, review_before_clock_moves};

use std::collections::{BTreeMap, BTreeSet};

use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::problems::{CLUSTER_PAUSE, ConnectedWorkers, Diagnosis, FORGOTTEN_AFTER};
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantId, TenantNo};
use punctual_base::limits::PROBLEMS_EXAMINED;
use punctual_base::time::{Millis, Timestamp};
use punctual_budget::Part;
use punctual_model::problem::{Acknowledgement, EvidenceChange, ProblemCause, ProblemChange};
use punctual_state::memory::MemoryState;
use punctual_state::problems::{ProblemRow, problem_id};
use punctual_state::reader::StateReader;
use punctual_validate::problem::Error;
use punctual_wire::{Concern, ConcernObject as About};

const EXAMINED_MAX: usize = PROBLEMS_EXAMINED.longest();
/// Memory of a problem while it is found and merged.
const PROBLEM_BYTES: usize = 2_048;
/// Maximum number of problems for which a tenant has memory of its own.
const RESERVED_MAX: usize = 100;
/// A problem whose start is not recorded must be seen for this long before channels are told.
const LASTING: Millis = Millis::minutes(1);
/// Maximum number of schedules that a problem names.
const NAMED_MAX: usize = 10;
/// Owns the problems that belong to no tenant.
const NO_TENANT: TenantNo = TenantNo(0);

fn concern(object: About, id: &str, cause: ProblemCause, detail: String) -> Concern {
    Concern {
        object,
        id: id.to_owned(),
        condition: cause.as_str().to_owned(),
        detail,
        ..Concern::default()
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
    found: BTreeMap<(TenantNo, String), FoundProblem>,
    /// The tenants that have no memory for more late queues.
    full_tenants: BTreeSet<TenantNo>,
    /// The examined schedules whose subscribers have not been told their present state.
    changes: Vec<ProblemChange>,
    workers: ConnectedWorkers,
    /// The problems that must be seen for some time before channels are told.
    timed: BTreeSet<(TenantNo, String)>,
    /// The queues with a ready job that waits for something other than a missing worker.
    excused: BTreeSet<(TenantNo, QueueNo)>,
    /// The queues whose jobs hang, lack a worker or are stopped.
    obstructed: BTreeSet<(TenantNo, QueueNo)>,
    /// The late job that has waited longest in each queue, with the start of its wait.
    oldest_waiting: BTreeMap<(TenantNo, QueueNo), (Timestamp, ExecutionId)>,
    /// The schedules that rely on the event `problem`, and have a late run that is no problem, with the cause of the wait.
    unreported_waits: BTreeMap<(TenantNo, ScheduleId), &'static str>,
    /// The stored evidence that has turned out to be outdated.
    outdated: Vec<EvidenceChange>,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(api: &'a Api, rights: &'a CallerPermissions) -> Self {
        let workers = ConnectedWorkers::new(api.leader.workers(), api.leader.now());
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
            workers,
            timed: BTreeSet::new(),
            excused: BTreeSet::new(),
            obstructed: BTreeSet::new(),
            oldest_waiting: BTreeMap::new(),
            unreported_waits: BTreeMap::new(),
            outdated: Vec::new(),
        }
    }

    /// Finds every problem, including acknowledged ones. Blocks on the store.
    pub(crate) fn all(&mut self) -> Result<Vec<FoundProblem>, Error> {
        let mut all = self.parts()?;
        // Once a pause of the cluster has cost runs, the tenants' parts describe it.
        let pause = problem_id(CLUSTER_PAUSE);
        if all
            .iter()
            .any(|it| it.shown.id == pause && it.tenant != NO_TENANT)
        {
            all.retain(|it| it.shown.id != pause || it.tenant != NO_TENANT);
        }
        Ok(all)
    }

    fn parts(&mut self) -> Result<Vec<FoundProblem>, Error> {
        let (api, rights) = (self.api, self.rights);
        for tenant in self.indexed_tenants()? {
            if self.tenants.contains_key(&tenant) {
                self.failed_jobs(tenant)?;
                self.indexed_work(tenant)?;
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
        if rights.is_unscoped() {
            self.cluster();
        }
        let others = [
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

    fn diagnosis<'r>(&'r self, reader: &'r StateReader<'r>) -> Diagnosis<'r> {
        Diagnosis {
            reader,
            now: self.now,
            workers: Some(&self.workers),
        }
    }

    /// Keeps a problem pending until the leader has seen it for `span`.
    fn must_last(&mut self, problem: &mut FoundProblem, span: Millis) {
        let key = (problem.tenant, problem.shown.id.clone());
        let first_seen = self
            .api
            .problems
            .observations
            .lock()
            .first_seen
            .get(&key)
            .copied();
        problem.shown.pending |= first_seen.is_none_or(|at| self.now.since(at) < span);
        self.timed.insert(key);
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
        let about = concern(About::Cluster, "", ProblemCause::TooMany, detail);
        let mut problem = FoundProblem::new(tenant, &format!("{} too many", tenant.0), about);
        problem.shown.next_step = "fix the problems with the largest counts first".to_owned();
        problem.shown.can_acknowledge = false;
        self.add(problem);
    }

    /// Adds the problem of a late queue, if the list has memory for it. Half of that memory is divided among the tenants.
    fn add_late(&mut self, problem: FoundProblem) {
        let tenant = problem.tenant;
        let half = self.api.budget().pool(Part::Queues).size() / 16 / PROBLEM_BYTES;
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

    fn add(&mut self, mut problem: FoundProblem) {
        problem.shown.tenant = self.tenants.get(&problem.tenant).map(ToString::to_string);
        found::add_to(
            &mut self.found,
            (problem.tenant, problem.shown.id.clone()),
            problem,
        );
    }

    fn add_concern(&mut self, it: Concern) {
        let known = it
            .tenant
            .as_deref()
            .and_then(|name| self.api.replica.memory().tenant_numbers.get(name).copied());
        if known.is_some_and(|no| !self.tenants.contains_key(&no)) {
            return;
        }
        let tenant = known.unwrap_or(NO_TENANT);
        let subject = format!("{} {:?} {} {}", tenant.0, it.object, it.id, it.condition);
        let mut problem = FoundProblem::new(tenant, &subject, it);
        let is_paused = problem.cause() == Some(ProblemCause::Paused);
        let is_always_listed = problem.shown.object == About::Resources && is_paused;
        let is_decided_by_people = is_always_listed || problem.shown.object == About::Plans;
        self.must_last(
            &mut problem,
            if is_decided_by_people {
                FORGOTTEN_AFTER
            } else {
                LASTING
            },
        );
        if tenant == NO_TENANT && problem.shown.object != About::Provider && self.tenants.len() > 1
        {
            problem.neutral_detail = Some(
                "The details can concern other tenants, so only `punctual status` shows them"
                    .to_owned(),
            );
        }
        problem.incident = problem.shown.count.to_string();
        problem.shown.can_acknowledge = !is_always_listed && self.rights.allows_all_queues();
        self.add(problem);
    }

    /// Returns the problems found, with their acknowledgements.
    fn finish(&mut self) -> Result<Vec<FoundProblem>, Fault> {
        let mut all: Vec<_> = std::mem::take(&mut self.found).into_values().collect();
        for problem in &mut all {
            let reader = self.api.replica.read();
            let seen: Option<Acknowledgement> = reader.problem_row(
                problem.tenant,
                ProblemRow::Acknowledgement,
                &problem.shown.id,
            )?;
            let seen = seen.filter(|it| problem.is_covered_by(it, self.now));
            problem.shown.acknowledged_by = seen.map(|it| it.by);
            problem.shown.can_acknowledge &= self
                .is_granted(problem.tenant, |it| it.may(Permission::Operate))
                && reader.cluster.has(feature::PROBLEM_INDEX);
        }
        Ok(all)
    }
}
