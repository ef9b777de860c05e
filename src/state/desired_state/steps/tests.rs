//! Tests reconciliation in a randomized simulation with two providers. Workers crash, lose leases and responses, and
//! send requests late.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use punctual_model::command::provider::{StepAid, StepObservation};
use punctual_model::control::{
    ControlState, DesiredState, PolicyFinding, PolicyVersion, ResourceName,
};
use punctual_model::provider::{
    CallsInFlight, ForeignOptions, ProviderInstance, SendOutcome, SentMutation,
};

const RESOURCES: usize = 3;
const CAP: u32 = 2;
const PROVIDERS: [&str; 2] = ["a", "b"];
/// Identifies a job by its resource's index and its provider's name.
type JobLocation = (usize, String);

#[derive(Clone)]
struct Worker {
    lease: u64,
    since: Timestamp,
    place: JobLocation,
    call: Option<SentMutation>,
}

#[derive(Default)]
struct Simulation {
    rng_state: u64,
    is_fault_free: bool,
    now: Timestamp,
    log_index: u64,
    policies: ControlState,
    denies: bool,
    provider: ProviderInstance,
    flights: CallsInFlight,
    rows: [Reconciliation; RESOURCES],
    wanted: [ResourceSpec; RESOURCES],
    workers: [Option<Worker>; RESOURCES],
    /// The providers' jobs, each with its fencing number, which is kept after the job is deleted.
    jobs: BTreeMap<JobLocation, (u64, Option<ObservedJob>)>,
    /// Requests in flight, which may be delayed for any length of time.
    network: Vec<(JobLocation, SentMutation)>,
    bodies: BTreeMap<String, String>,
    met: BTreeSet<String>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            rng_state: seed,
            ..Self::default()
        };
        let settings = &mut world.provider.settings;
        (
            settings.max_in_flight,
            settings.send_deadline,
            settings.unknown_budget,
        ) = (9, Millis::secs(2), Millis::secs(6));
        let mut policy = PolicyVersion::default();
        policy.rules.max_in_flight.insert("tenant".into(), CAP);
        world.policies.policies.insert("caps".into(), vec![policy]);
        for (i, row) in world.rows.iter_mut().enumerate() {
            (row.name, row.owner) = (
                ResourceName::parse(&format!("Schedule/t/{i}")).unwrap(),
                i.to_string(),
            );
            row.site.desired.provider = "a".into();
        }
        (0..RESOURCES).for_each(|i| world.plan(i));
        world
    }

    fn below(&mut self, end: usize) -> usize {
        self.rng_state = self
            .rng_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.rng_state >> 33).unwrap() % end
    }

    fn injects_fault(&mut self, once_in: usize) -> bool {
        !self.is_fault_free && self.below(once_in) == 0
    }

    fn evaluation(&self) -> Evaluation {
        Evaluation {
            policy_version: self.policies.policy_version,
            findings: Vec::from_iter(self.denies.then(PolicyFinding::default)),
            ..Evaluation::default()
        }
    }

    /// Applies an operator's action, and asserts that it does not resolve a pending request.
    fn ask(&mut self, i: usize, what: impl FnOnce(&mut Reconciler<'_>)) {
        let before = self.rows[i].may_have_applied.clone();
        what(&mut Reconciler::new(
            &mut self.rows[i],
            self.now,
            self.log_index,
        ));
        assert_eq!(self.rows[i].may_have_applied, before);
        if before.is_none() {
            self.workers[i] = None;
        }
    }

    fn steer(&mut self, i: usize, action: ResourceAction) {
        self.ask(i, |machine| {
            drop(machine.apply_action(&SteerResource {
                action,
                ..SteerResource::default()
            }))
        });
    }

    /// Abandons a move between schedulers, but only before the new job runs. Abandoning anything else is allowed to
    /// break the invariants that this test checks.
    fn abandon(&mut self, i: usize) {
        let row = &mut self.rows[i];
        let is_early = !matches!(row.step(), None | Some(Soak | DeleteSource));
        if row.operation.purpose == StepPurpose::Move && is_early {
            let command = SteerResource {
                action: ResourceAction::Abandon,
                ..SteerResource::default()
            };
            Reconciler::new(row, self.now, self.log_index)
                .apply_action(&command)
                .unwrap();
            self.met.insert("abandoned".into());
            self.lose_lease(i);
        }
    }

    /// Drops a worker's lease. The worker's pending request may still reach the provider.
    fn lose_lease(&mut self, i: usize) {
        let worker = self.workers[i].take();
        self.network
            .extend(worker.and_then(|worker| Some((worker.place, worker.call?))));
    }

    fn plan(&mut self, i: usize) {
        let (choice, content, row) = (self.below(4), self.below(2), &self.rows[i]);
        if row.source.is_some() {
            return;
        }
        let is_at_rest = row.operation.ended == Some(StepStatus::Succeeded)
            && row.operation.purpose != StepPurpose::Delete;
        let provider = PROVIDERS
            [usize::from((row.site.desired.provider == "b") != (is_at_rest && choice > 1))];
        let desired = DesiredState {
            spec: format!(r#"{{"n":{content}}}"#),
            provider: provider.into(),
            foreign: Some(ForeignOptions::default()),
            ..DesiredState::default()
        };
        let spec = ResourceSpec {
            desired,
            version: row.operation.resource_version + 1,
            held_until: (choice == 0).then_some(self.now),
            ..ResourceSpec::default()
        };
        let action = spec
            .held_until
            .map_or(ChangeAction::Update, |_| ChangeAction::Delete);
        let plan = ChangePlan {
            evaluation: self.evaluation(),
            ..ChangePlan::default()
        };
        self.ask(i, |machine| {
            machine.start_operation(&spec, &plan, action, Millis::secs(1))
        });
        self.wanted[i] = spec;
    }

    fn deliver(&mut self, place: JobLocation, call: SentMutation) -> SendOutcome {
        let (i, kept) = (place.0, self.jobs.entry(place).or_default());
        if call.fence < kept.0 {
            self.met.insert("fenced off".into());
            return SendOutcome::Superseded;
        }
        let job = call.job.map(|(spec, enabled)| ObservedJob {
            spec,
            enabled,
            owner: Some(i.to_string()),
            fence: Some(call.fence),
            ..ObservedJob::default()
        });
        *kept = (call.fence, job);
        assert!(
            self.jobs_of(i)
                .iter()
                .filter(|(.., enabled)| *enabled)
                .count()
                <= 1,
            "it runs twice"
        );
        SendOutcome::Applied
    }

    fn jobs_of(&self, i: usize) -> Vec<(String, String, bool)> {
        let own = self.jobs.iter().filter(|(place, _)| place.0 == i);
        own.filter_map(|(place, (_, job))| {
            job.clone()
                .map(|job| (place.1.clone(), job.spec, job.enabled))
        })
        .collect()
    }

    fn call(&mut self, place: JobLocation, call: SentMutation) -> SendOutcome {
        match if self.is_fault_free {
            9
        } else {
            self.below(12)
        } {
            0 => SendOutcome::Rejected,
            1 => SendOutcome::Throttled,
            fate @ 2..=5 => {
                self.network.push((place.clone(), call.clone()));
                if fate < 4 {
                    self.deliver(place, call);
                }
                SendOutcome::Unknown
            }
            _ => self.deliver(place, call),
        }
    }

    fn call_and_observe(&mut self, worker: &mut Worker) -> StepObservation {
        let outcome = worker
            .call
            .take()
            .map(|call| self.call(worker.place.clone(), call));
        let error = self.injects_fault(8).then(String::new);
        let job = self
            .jobs
            .get(&worker.place)
            .and_then(|kept| kept.1.clone())
            .filter(|_| error.is_none());
        StepObservation {
            job,
            error,
            outcome,
            ..StepObservation::default()
        }
    }

    fn work(&mut self, i: usize) {
        let before = self.rows[i].clone();
        if before.step().is_none() {
            return;
        }
        let place = (i, before.watched().unwrap().0.to_owned());
        let mut worker = self.workers[i].take().unwrap_or(Worker {
            lease: self.log_index,
            since: self.now,
            place,
            call: None,
        });
        let seen = self.call_and_observe(&mut worker);
        // The policies may have changed again since the leader evaluated them.
        let evaluation = Some(if self.injects_fault(4) {
            Evaluation::default()
        } else {
            self.evaluation()
        });
        let mut machine = Reconciler::new(&mut self.rows[i], self.now, self.log_index);
        let next = machine.report(&mut StepAttempt {
            seen: &seen,
            aid: &StepAid {
                fence: before.operation.fence,
                evaluation,
                ..StepAid::default()
            },
            lease: worker.lease,
            leased_at: worker.since,
            clock: self.now,
            policies: &self.policies,
            provider: &mut self.provider,
            flights: &mut self.flights,
        });
        self.met.extend(
            machine
                .evidence
                .iter()
                .map(|(action, _)| (*action).to_owned()),
        );
        self.met.extend(
            self.rows[i]
                .operation
                .blocked
                .map(|by| by.as_str().to_owned()),
        );
        let unresolved = self.rows[i].may_have_applied.clone();
        if let Some(old) = before
            .may_have_applied
            .filter(|_| unresolved.is_none() || next == NextStepAction::Send)
        {
            let is_answered = seen
                .outcome
                .or(old.outcome)
                .is_some_and(|outcome| outcome != SendOutcome::Unknown);
            let is_seen = seen.job.is_some_and(|job| job.fence == Some(old.fence));
            assert!(
                seen.error.is_none() && (is_answered || is_seen || worker.since >= old.settled_at)
            );
        }
        if next == NextStepAction::Send {
            self.check_call(i, unresolved.as_ref().unwrap());
            self.workers[i] = Some(Worker {
                call: unresolved,
                ..worker
            });
        }
    }

    fn check_call(&mut self, i: usize, call: &SentMutation) {
        let operation = &self.rows[i].operation;
        let is_undo = operation.purpose == StepPurpose::Undo;
        assert_eq!(call.version, self.wanted[i].version + u64::from(is_undo));
        assert_eq!(
            operation.evaluation.policy_version,
            self.policies.policy_version
        );
        assert!(!self.denies || is_undo);
        let body = format!("{:?}", (&call.job, call.fence, call.version));
        assert_eq!(
            *self
                .bodies
                .entry(call.token.clone())
                .or_insert_with(|| body.clone()),
            body
        );
        let calls = self
            .rows
            .iter()
            .filter_map(|row| row.may_have_applied.as_ref());
        let open = calls.filter(|call| {
            self.now < call.settled_at && call.outcome.unwrap_or_default() == SendOutcome::Unknown
        });
        assert!(open.count() <= CAP as usize);
    }

    fn change_policy(&mut self) {
        self.policies.policy_version += 1;
        self.denies = self.injects_fault(4);
    }

    fn turn(&mut self) {
        (self.log_index, self.now) = (self.log_index + 1, self.now.plus(Millis(200)));
        let i = self.below(RESOURCES);
        let is_stuck = self.rows[i].quarantine.is_some()
            || self.rows[i].operation.ended == Some(StepStatus::Failed);
        match if self.is_fault_free {
            9
        } else {
            self.below(40)
        } {
            0..=2 => self.plan(i),
            3 => self.change_policy(),
            4 => self.steer(i, ResourceAction::Undo),
            5 | 6 => self.lose_lease(i),
            10 => self.abandon(i),
            7 | 8 if !self.network.is_empty() => {
                let which = self.below(self.network.len());
                let (place, call) = self.network.swap_remove(which);
                self.deliver(place, call);
            }
            _ if is_stuck => self.steer(i, ResourceAction::Repair),
            _ => self.work(i),
        }
    }
}

#[test]
fn old_work_never_overwrites_newer_intent_and_everything_converges() {
    let mut met = BTreeSet::new();
    for seed in 0..300 {
        let mut world = Simulation::new(seed);
        (0..400).for_each(|_| world.turn());
        world.is_fault_free = true;
        world.change_policy();
        (0..300).for_each(|_| world.turn());
        for (place, call) in std::mem::take(&mut world.network) {
            world.deliver(place, call);
        }
        for (i, (row, wanted)) in world.rows.iter().zip(&world.wanted).enumerate() {
            assert_eq!(
                row.operation.ended,
                Some(StepStatus::Succeeded),
                "seed {seed}: {row:#?}"
            );
            let desired = row.site.desired.clone();
            if wanted.held_until.is_none() {
                let is_undo = row.operation.purpose == StepPurpose::Undo;
                assert_eq!(desired != wanted.desired, is_undo);
            }
            let job = wanted
                .held_until
                .is_none()
                .then_some((desired.provider, desired.spec, true));
            assert_eq!(
                world.jobs_of(i),
                Vec::from_iter(job),
                "seed {seed}: {row:#?}"
            );
        }
        met.append(&mut world.met);
    }
    for rare in [
        "abandoned",
        "fenced off",
        "limit",
        "policy_recheck",
        "move.cut",
        "move.undo",
        "step.unapplied",
        "step.failed",
        "resource.quarantine",
    ] {
        assert!(met.contains(rare), "{rare}");
    }
}

#[test]
fn a_pruned_job_is_disabled_as_it_was_seen_unless_its_newest_version_was_taken() {
    for (ended, sent) in [
        (None, "seen"),
        (Some(StepStatus::Failed), "seen"),
        (Some(StepStatus::Cancelled), "seen"),
        (Some(StepStatus::Succeeded), "newest"),
    ] {
        let (mut row, mut spec) = (Reconciliation::default(), ResourceSpec::default());
        row.operation.ended = ended;
        row.checkpoint.observed = Some(ObservedJob {
            spec: "seen".into(),
            ..ObservedJob::default()
        });
        spec.desired.spec = "newest".into();
        let (plan, action) = (ChangePlan::default(), ChangeAction::Delete);
        Reconciler::new(&mut row, Timestamp::EPOCH, 1).start_operation(
            &spec,
            &plan,
            action,
            Millis::ZERO,
        );
        assert_eq!(row.site.desired.spec, sent, "{ended:?}");
    }
}

impl Simulation {
    /// Starts an operation that gives the first resource the definition `spec`.
    fn apply(&mut self, spec: &str, provider: &str) {
        let mut wanted = self.wanted[0].clone();
        (wanted.desired.spec, wanted.desired.provider) = (spec.into(), provider.into());
        (wanted.version, wanted.held_until) = (self.rows[0].operation.resource_version + 1, None);
        let plan = ChangePlan {
            evaluation: self.evaluation(),
            ..ChangePlan::default()
        };
        self.ask(0, |it| {
            it.start_operation(&wanted, &plan, ChangeAction::Update, Millis::secs(1))
        });
        self.wanted[0] = wanted;
    }

    fn work_until(&mut self, step: Option<StepKind>) {
        for _ in 0..100 {
            (self.log_index, self.now) = (self.log_index + 1, self.now.plus(Millis(200)));
            if self.rows[0].step() != step {
                self.work(0);
            }
        }
    }

    /// Lets the first resource see its job at the provider `a`, as after a scan.
    fn scan(&mut self, level: u16) {
        let job = self.jobs[&(0, "a".to_owned())].1.clone();
        let mut machine = Reconciler::new(&mut self.rows[0], self.now, self.log_index);
        machine.level = level;
        machine.check_drift(job.as_ref());
        self.work_until(None);
    }

    fn with_one_job() -> Self {
        let mut world = Self::new(1);
        world.is_fault_free = true;
        world.apply(FAULTY, "a");
        world.work_until(None);
        world
    }

    fn assert_job(&self, provider: &str, spec: &str, quarantine: Option<QuarantineCause>) {
        assert_eq!(self.jobs_of(0), [(provider.into(), spec.into(), true)]);
        assert_eq!(self.rows[0].quarantine, quarantine);
    }
}

const FAULTY: &str = r#"{"task":"faulty"}"#;
const CORRECTED: &str = r#"{"task":"corrected"}"#;
const CONFLICT: Option<QuarantineCause> = Some(QuarantineCause::Conflict);

fn restored_after_a_correction(level: u16) -> Simulation {
    let mut world = Simulation::with_one_job();
    let backup = (world.rows.clone(), world.wanted.clone());
    world.apply(CORRECTED, "a");
    world.work_until(None);
    (world.rows, world.wanted) = backup;
    world.scan(level);
    world
}

#[test]
fn a_job_that_is_newer_than_the_restored_state_is_kept_until_somebody_decides() {
    restored_after_a_correction(7).assert_job("a", FAULTY, None);
    restored_after_a_correction(8).assert_job("a", CORRECTED, CONFLICT);
    for spec in [CORRECTED, r#"{"task":"third"}"#] {
        let mut world = restored_after_a_correction(8);
        world.apply(spec, "a");
        world.work_until(None);
        world.scan(8);
        world.assert_job("a", spec, None);
    }
    let mut world = restored_after_a_correction(8);
    world.steer(0, ResourceAction::Repair);
    world.work_until(None);
    world.assert_job("a", FAULTY, None);
}

#[test]
fn an_edit_that_keeps_the_fence_is_still_repaired() {
    let mut world = Simulation::with_one_job();
    let (_, job) = world.jobs.get_mut(&(0, "a".to_owned())).unwrap();
    job.as_mut().unwrap().spec = CORRECTED.into();
    world.scan(8);
    world.assert_job("a", FAULTY, None);
}

#[test]
fn a_restored_move_does_not_undo_itself_over_a_newer_job() {
    let mut world = Simulation::with_one_job();
    world.apply(FAULTY, "b");
    world.work_until(Some(Soak));
    let backup = (world.rows.clone(), world.wanted.clone());
    world.work_until(None);
    world.apply(CORRECTED, "b");
    world.work_until(None);
    (world.rows, world.wanted) = backup;
    world.work_until(None);
    world.assert_job("b", CORRECTED, CONFLICT);
}
