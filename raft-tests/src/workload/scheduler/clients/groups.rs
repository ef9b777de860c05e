//! Simulates the clients of the `groups` workload. They use chained schedules with diamond-shaped dependencies,
//! batches, and a schedule that runs on every host.
//!
//! [`crate::workload::scheduler::groups`] checks the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use punctual_base::ids::{ExecutionId, Kind, ScheduleId, TenantId, TenantNo, WorkerId};
use punctual_base::rule::When;
use punctual_base::time::Millis;
use punctual_leader::Claim;
use punctual_model::batch::{AddToBatch, BatchAction, BatchId, CreateBatch, FollowUp, SteerBatch};
use punctual_model::command::Command;
use punctual_model::command::executions::{CancelMode, ExecutionCommand, ReplayExecution};
use punctual_model::command::leases::{LeaseRef, ReportAction, ReportItem};
use punctual_model::command::outcome::{Granted, Outcome};
use punctual_model::dependency::RunIf;
use punctual_model::execution::{ExecutionState, Labels};
use punctual_model::host::{self, EachHost};
use punctual_model::policy::Overlap;
use punctual_model::schedule::{JobTemplate, ScheduleSpec};
use punctual_state::replica::Replica;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{Client, DRAIN, answered, envelope, grid, name, queue, spec, template};
use crate::sim::World;
use crate::workload::scheduler::SchedulerWorkload;
use crate::workload::scheduler::groups::{CHAIN, DEAD_HOST, HOSTS_AT_ONCE, TOP};

/// The schedule that runs on every host.
const ON_HOSTS: &str = "on-hosts";
/// Hosts whose workers run from the start.
const HOSTS: [&str; 3] = ["host-0", "host-1", "host-2"];
/// A host whose worker starts after the first runs.
const LATE_HOST: &str = "host-late";

/// Runs all clients until the faults are over and the work is done.
pub(in crate::workload::scheduler) async fn run(workload: SchedulerWorkload, world: World) {
    let client = |name: &str, number: u64| Client {
        workload: workload.clone(),
        world: world.clone(),
        rng: world.rng(name, number),
    };
    let stop = Arc::new(AtomicBool::new(false));
    let workers = ["plain-0", "plain-1", "plain-2", LATE_HOST];
    for (number, id) in (0..).zip(workers.into_iter().chain(HOSTS)) {
        let (worker, stop) = (client("worker", number), Arc::clone(&stop));
        world.spawn(async move { worker.serve(id, &stop).await });
    }
    client("setup", 0).put_schedules().await;
    let batches = (0..2).map(|n| client("batches", n).run_batches());
    let operator = client("operator", 0).operate_chain();
    futures::future::join(futures::future::join_all(batches), operator).await;
    client("drain", 0).settle().await;
    stop.store(true, Ordering::Relaxed);
}

/// A claim by `worker`, which is named after its host if it has one.
fn claim(worker: &WorkerId, wait: Millis, reports: Vec<ReportItem>) -> Claim {
    let is_host = worker.as_str().starts_with("host-");
    let label = is_host.then(|| (host::LABEL.to_owned(), worker.to_string()));
    Claim {
        tenants: None,
        owner: None,
        shares_slots: false,
        worker: worker.clone(),
        request_id: None,
        queues: vec![queue()],
        max: 5,
        max_bytes: 1 << 20,
        wait,
        lease: Millis(1_200),
        slots: None,
        kinds: is_host.then(|| vec![name(Kind::new(ON_HOSTS))]),
        labels: label.into_iter().collect(),
        start_confirmation: None,
        last_attempt_confirmation: None,
        reports,
    }
}

/// The workload's schedules. Chained ones are created before those that they run after, so that they miss no run.
fn schedules() -> Vec<(&'static str, ScheduleSpec)> {
    let children = CHAIN.iter().map(|(id, parents, run_if)| {
        let schedules = parents.iter().map(|id| name(ScheduleId::new(id))).collect();
        let run_if = *run_if;
        (*id, spec(When::after(schedules, run_if)))
    });
    let mut on_hosts = spec(grid(Millis(3_000)));
    on_hosts.template.kind = name(Kind::new(ON_HOSTS));
    on_hosts.template.timeouts.start = Some(Millis(1_500));
    on_hosts.overlap.policy = Overlap::Skip;
    on_hosts.each = Some(EachHost {
        max_parallel: Some(HOSTS_AT_ONCE),
        max_failures: None,
    });
    let timed = [(TOP, spec(grid(Millis(1_000)))), (ON_HOSTS, on_hosts)];
    children.chain(timed).collect()
}

/// Whether all executions and batches have ended, and no chained run is still waiting.
fn is_settled(replica: &Replica) -> bool {
    let usage = replica.memory().usage.get(&TenantNo::DEFAULT).cloned();
    let is_decided = |id: &str| {
        let id = name(ScheduleId::new(id));
        let joins = replica.read().joins(TenantNo::DEFAULT, &id, 1_000);
        // A chained run that still waits for its parents has a timer within an hour. One that is only kept in case of a
        // replay has a timer weeks away.
        let soon = replica.read().now().plus(Millis::days(1));
        joins.is_ok_and(|all| {
            all.iter()
                .all(|j| j.due_key.is_some_and(|key| key.at > soon))
        })
    };
    usage.is_none_or(|usage| usage.open + usage.batches == 0)
        && CHAIN.iter().all(|(id, ..)| is_decided(id))
}

impl Client {
    /// Submits one command. Returns the id in its outcome, if it was accepted and the response arrived.
    async fn send(&self, command: Command) -> Option<ExecutionId> {
        let (leader, _) = self.leader()?;
        let answers = answered(leader.submit(vec![envelope(command)])).await?;
        match answers.into_iter().next()?.outcome {
            Outcome::Submitted { execution, .. } => Some(execution),
            _ => None,
        }
    }

    /// Registers a host that will never claim a job again, waits until the other hosts have registered, and then
    /// creates the schedules.
    async fn put_schedules(mut self) {
        let dead = name(WorkerId::new(DEAD_HOST));
        loop {
            self.pause(50..150).await;
            let Some((leader, replica)) = self.leader() else {
                continue;
            };
            let known = replica.read().hosts(None).unwrap_or_default();
            let is_known = |id: &&str| known.iter().any(|host| host.name == *id);
            if HOSTS.iter().chain([&DEAD_HOST]).all(is_known) {
                break;
            }
            let _nothing = answered(leader.claim(claim(&dead, Millis(10), Vec::new()))).await;
        }
        for (id, spec) in schedules() {
            while !self.put(id, spec.clone()).await {
                self.pause(10..50).await;
            }
        }
    }

    /// Replays the chain's failed runs, and sometimes pauses its first schedule, until the faults are over.
    async fn operate_chain(mut self) {
        while !self.world.is_chaos_over() {
            self.pause(200..900).await;
            match self.rng.random_range(0..12) {
                0 => self.pause_schedule(TOP).await,
                _ => self.resume(TOP).await,
            };
            for id in self.failed_runs() {
                let replay = ReplayExecution {
                    tenant: TenantId::default_tenant(),
                    id,
                    // Sometimes replay a run a second time, which must not rerun the schedules chained after it.
                    force: self.rng.random_ratio(1, 20),
                    traceparent: None,
                };
                let command = Command::Execution(ExecutionCommand::Replay(replay));
                if self.rng.random_ratio(1, 3) && self.send(command).await.is_some() {
                    self.world.counters().add("replays", 1);
                }
            }
        }
    }

    /// The recent dead letters of the chain's schedules.
    fn failed_runs(&self) -> Vec<ExecutionId> {
        let Some((_, replica)) = self.leader() else {
            return Vec::new();
        };
        let ids = CHAIN.iter().map(|(id, ..)| *id).chain([TOP]);
        let rows = ids.filter_map(|id| {
            let id = name(ScheduleId::new(id));
            replica.read().schedule(TenantNo::DEFAULT, &id).ok()?
        });
        rows.flat_map(|(_, status)| status.recent)
            .filter(|run| run.state == ExecutionState::DeadLettered)
            .map(|run| run.execution)
            .collect()
    }

    /// Creates batches and adds jobs to them. Most are then sealed (closed to new jobs from clients), some are
    /// cancelled, and the rest expire. Earlier batches are also retried.
    async fn run_batches(mut self) {
        let mut created: Vec<BatchId> = Vec::new();
        while !self.world.is_chaos_over()
            || self.world.counters().get("acked") < self.world.options().acked_min
        {
            self.pause(50..200).await;
            let Some(batch) = self.create_batch().await else {
                continue;
            };
            for _ in 0..self.rng.random_range(0..4) {
                let count = self.rng.random_range(1..5);
                self.add(&batch, None, count).await;
                self.pause(20..150).await;
            }
            match self.rng.random_range(0..10) {
                0 => {}
                1 => {
                    let mode = [CancelMode::Request, CancelMode::Now][created.len() % 2];
                    self.update_batch(&batch, BatchAction::Cancel(mode)).await;
                }
                _ => self.update_batch(&batch, BatchAction::Seal).await,
            }
            created.push(batch);
            if self.rng.random_ratio(1, 2) {
                let earlier = &created[self.rng.random_range(0..created.len())];
                self.update_batch(earlier, BatchAction::Retry).await;
            }
        }
    }

    async fn create_batch(&self) -> Option<BatchId> {
        let follow_up = |run_if: &RunIf| FollowUp {
            run_if: *run_if,
            queue: queue(),
            template: JobTemplate {
                kind: name(Kind::new(run_if.as_str())),
                ..template(None)
            },
        };
        let create = CreateBatch {
            tenant: TenantId::default_tenant(),
            queue: queue(),
            description: String::new(),
            labels: Labels::new(),
            expires_after: Millis::secs(5),
            follow_ups: RunIf::ALL.iter().map(follow_up).collect(),
        };
        let batch = self.send(create.into()).await?;
        let mut batches = self.workload.shared.batches.lock();
        batches.entry(batch.clone()).or_default();
        Some(batch)
    }

    async fn update_batch(&self, batch: &BatchId, action: BatchAction) {
        let steer = SteerBatch {
            tenant: TenantId::default_tenant(),
            id: batch.clone(),
            action,
        };
        self.send(steer.into()).await;
    }

    /// Adds `count` jobs to `batch`, and records those that are acknowledged.
    async fn add(&mut self, batch: &BatchId, by: Option<&ExecutionId>, count: usize) {
        let Some((leader, _)) = self.leader() else {
            return;
        };
        let mut commands: Vec<_> = (0..count).map(|_| self.submission(&leader)).collect();
        for envelope in &mut commands {
            if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut envelope.command {
                submit.due_at = leader.now();
                submit.batch = Some(AddToBatch {
                    batch: batch.clone(),
                    by: by.cloned(),
                });
            }
        }
        for answer in answered(leader.submit(commands)).await.unwrap_or_default() {
            if let Outcome::Submitted { execution, .. } = answer.outcome {
                self.world.counters().add("acked", 1);
                let mut batches = self.workload.shared.batches.lock();
                batches.entry(batch.clone()).or_default().insert(execution);
            }
        }
    }

    /// Runs a worker, which sends its job results with its next claim.
    async fn serve(mut self, id: &str, stop: &AtomicBool) {
        if id == LATE_HOST {
            sleep(Duration::from_secs(10)).await;
        }
        let worker = name(WorkerId::new(id));
        let mut reports = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let wait = Millis(self.rng.random_range(300..900));
            let claimed = match self.leader() {
                Some((leader, _)) => {
                    answered(leader.claim(claim(&worker, wait, reports.clone()))).await
                }
                None => None,
            };
            let Some(claimed) = claimed else {
                self.pause(20..100).await;
                continue;
            };
            reports.clear();
            for granted in &claimed.leases {
                reports.extend(self.run_job(granted).await);
            }
        }
    }

    /// Runs a job, which may add a member to its own batch. Returns no report if the worker abandons the job.
    async fn run_job(&mut self, granted: &Granted) -> Option<ReportItem> {
        let job = &granted.execution;
        if let Some(member) = job.membership().filter(|member| !member.is_host)
            && self.rng.random_ratio(1, 8)
        {
            self.add(&member.batch, Some(&job.id), 1).await;
        }
        let action = match self.rng.random_range(0..16) {
            0 => return None,
            1 | 2 => ReportAction::Fail {
                error: b"{}".to_vec(),
                error_type: None,
                retryable: false,
                retry_in: None,
                draw: 0,
                truncated: false,
            },
            _ => ReportAction::Complete {
                result: b"1".to_vec(),
                truncated: false,
            },
        };
        let lease = LeaseRef {
            execution: job.id.clone(),
            attempt: granted.lease.attempt,
            fencing_token: granted.lease.fencing_token,
        };
        Some(ReportItem { lease, action })
    }

    /// Pauses the timed schedules, and waits until all work has ended.
    async fn settle(mut self) {
        let give_up = Instant::now() + DRAIN;
        let mut running = vec![TOP, ON_HOSTS];
        while Instant::now() < give_up {
            match running.last().copied() {
                Some(id) if self.pause_schedule(id).await => running.truncate(running.len() - 1),
                None if self.leader().is_some_and(|(_, r)| is_settled(&r)) => return,
                _ => self.pause(50..100).await,
            }
        }
        let usage = self.leader().map(|(_, r)| r.memory().usage.clone());
        let what = format!("the groups did not end: {usage:?}, not paused: {running:?}");
        *self.workload.shared.promises.undrained.lock() = Some(what);
    }
}
