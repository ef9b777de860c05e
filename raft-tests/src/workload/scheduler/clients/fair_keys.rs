//! Checks that no concurrency key starves in a queue with `fair_keys`.
//!
//! One client fills its own queue with uneven backlogs, and works them off slowly, so that they outlast leaders. A claim
//! must not get two jobs of one key while it passes over another key.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use punctual_base::ids::{QueueId, TenantNo, WorkerId};
use punctual_base::time::Millis;
use punctual_leader::ready_queue::{ReadBoundary, ReadyJob, page};
use punctual_leader::{Claim, Leader};
use punctual_model::command::admin::{AdminCommand, PutQueue};
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::leases::{LeaseRef, ReportAction, ReportItem};
use punctual_model::command::outcome::Granted;
use punctual_model::command::{Command, Envelope, Expect};
use punctual_model::queue::QueueSpec;
use punctual_state::replica::Replica;
use rand::RngExt;

use super::{Client, answered, envelope, name, template};

/// Each key with its number of jobs, in the order of submission.
const BACKLOGS: [(Option<&str>, usize); 3] = [(Some("large"), 5), (None, 4), (Some("small"), 2)];

fn queue() -> QueueId {
    name(QueueId::new("fair"))
}

/// Creates the queue. The leader rejects this command until every node is upgraded.
fn put_queue() -> Envelope {
    envelope(Command::Admin(AdminCommand::PutQueue(PutQueue {
        queue: queue(),
        spec: QueueSpec {
            fair_keys: true,
            ..QueueSpec::default()
        },
        expect: Expect::Any,
    })))
}

/// The queue's ready jobs, or `None` if the queue does not exist.
fn ready_jobs(replica: &Replica) -> Option<Vec<ReadyJob>> {
    let no = *replica.memory().queue_numbers.get(&queue())?;
    let wanted = page::ReadyPageRequest {
        from: ReadBoundary::Start,
        rows: 100,
    };
    let (view, _, _) = replica.view();
    let page = page::read(view.as_ref(), no, TenantNo::DEFAULT, &wanted, usize::MAX);
    Some(page.ok()?.items)
}

fn completion(granted: &Granted) -> ReportItem {
    ReportItem {
        lease: LeaseRef {
            execution: granted.lease.execution.clone(),
            attempt: granted.lease.attempt,
            fencing_token: granted.lease.fencing_token,
        },
        action: ReportAction::Complete {
            result: b"1".to_vec(),
            truncated: false,
        },
    }
}

impl Client {
    pub(super) async fn use_fair_queue(mut self, stop: &Mutex<bool>) {
        while !*stop.lock() {
            let ready = self.leader().and_then(|(_, replica)| ready_jobs(&replica));
            // The pause also lets the leader hear of every job that was just read.
            self.pause(100..400).await;
            let Some((leader, _)) = self.leader() else {
                continue;
            };
            let commands = match ready {
                Some(ready) if !ready.is_empty() => {
                    self.claim_fairly(&leader, &ready).await;
                    continue;
                }
                _ if self.world.is_chaos_over() => continue,
                Some(_) => self.backlogs(&leader),
                None => vec![put_queue()],
            };
            let _retried_if_lost = answered(leader.submit(commands)).await;
        }
    }

    fn backlogs(&mut self, leader: &Leader) -> Vec<Envelope> {
        let mut commands = Vec::new();
        for (key, count) in BACKLOGS {
            let mut job = self.submission(leader);
            if let Command::Execution(ExecutionCommand::Submit(it)) = &mut job.command {
                (it.queue, it.template, it.due_at) = (queue(), template(key), leader.now());
            }
            commands.extend(std::iter::repeat_n(job, count));
        }
        commands
    }

    async fn claim_fairly(&mut self, leader: &Leader, ready: &[ReadyJob]) {
        let worker = name(WorkerId::new("fair"));
        let claim = Claim {
            tenants: None,
            owner: None,
            shares_slots: false,
            worker: worker.clone(),
            request_id: None,
            queues: vec![queue()],
            max: self.rng.random_range(2..7),
            max_bytes: 1 << 20,
            wait: Millis(500),
            lease: Millis::secs(2),
            slots: None,
            kinds: None,
            labels: BTreeMap::new(),
            start_confirmation: None,
            last_attempt_confirmation: None,
            reports: Vec::new(),
        };
        let claimed = answered(leader.claim(claim)).await;
        if let Some(claimed) = claimed.filter(|it| !it.leases.is_empty()) {
            self.check_turns(ready, &claimed.leases);
            let reports = claimed.leases.iter().map(completion).collect();
            let _expires_if_lost = answered(leader.report(worker, reports)).await;
        }
    }

    /// Only jobs that never ran count as passed over, because a worker gets few crash suspects at once.
    fn check_turns(&self, ready: &[ReadyJob], leases: &[Granted]) {
        let served = BTreeSet::from_iter(leases.iter().map(|it| &it.lease.concurrency_key));
        let witness = &self.workload.shared.witness;
        let passed_over = ready.iter().find(|job| {
            !served.contains(&job.value.concurrency_key) && witness.token(&job.order.2).is_none()
        });
        if let Some(job) = passed_over.filter(|_| served.len() < leases.len()) {
            let (key, count) = (&job.value.concurrency_key, leases.len());
            let what = format!("key {key:?} got no turn, while {served:?} got {count} jobs");
            self.world.observer().violation(what);
        }
        self.world.counters().add("fair_claims", 1);
    }
}
