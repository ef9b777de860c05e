//! Defines the client workloads of a chaos run. Each has its own tenant and queue, so several can run at once.
//!
//! Invariants:
//! 1. A client's n-th action depends only on the seed. Responses only supply revisions, cursors and ids.
//! 2. Every write has a unique value, so that a checker can trace a value to its write.

mod client_actions;
mod provider_moves;
mod runner;
mod sequences;
mod worker;

use clap::ValueEnum;

pub(super) use self::runner::WorkloadRunner;
use super::JsonFields;
use super::history::HistoryOp;
use super::nemesis::{Nemesis, name};

/// What the clients do during a chaos run. The variants' comments are shown by `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Every workload that does not require a particular fault
    All,
    /// Read, write and compare-and-set on schedules
    Register,
    /// Schedules are added and listed
    Set,
    /// Schedules fire every 1, 2 and 3 seconds; each time must run once
    Targets,
    /// Executions are submitted, some with delays or dependencies, and all must finish
    Queue,
    /// Workers stall until their leases expire, then write to a resource that checks fencing tokens
    Lease,
    /// Clients race with the same idempotency keys
    Idempotency,
    /// More work than a quota, a rate and two concurrency limits allow
    Limits,
    /// Cancellations race with workers, and pauses race with due times
    Races,
    /// Executions fail, back off, become dead letters and are replayed
    Retries,
    /// The audit log is read page by page from changing nodes
    Audit,
    /// A consumer follows the change feed from node to node
    Feed,
    /// One tenant floods a queue that another one shares
    Noisy,
    /// The targets workload, with the leader killed at due times (kill-at-due)
    Failover,
    /// Manifest plans repeatedly change 120 schedules, while leaders are killed (kill-at-due)
    Plans,
    /// Six cron jobs move between the cluster and a faulty external scheduler, while leaders are killed (kill-at-due)
    Moves,
    /// One schedule for each policy on missed runs, while the whole cluster goes down (outage)
    Misfire,
    /// The targets workload, plus writes of a field from the next release, during a rolling upgrade
    Upgrade,
    /// The shipped clients append to a ledger for each sequence, while workers and leaders are killed (kill-at-due)
    Sequences,
    /// Schedules are created and deleted. It is the example of `docs/internals/extending-chaos.md`
    #[value(hide = true)]
    Deletes,
    /// The shipped clients, which only `--lasting` runs
    #[value(hide = true)]
    Applications,
}

/// An event that must occur for the workload to be a meaningful test: its description, and a predicate that detects it.
type RequiredEvent = (&'static str, fn(&HistoryOp) -> bool);

const RAN: RequiredEvent = ("a completed run", |c| {
    c.did("run") && c.value["accepted"] == true
});

const MOVED: &[RequiredEvent] = &[
    RAN,
    ("a move to the provider", |c| {
        c.did("moved") && c.value["to"] == "outside"
    }),
    ("a move to the cluster", |c| {
        c.did("moved") && c.value["to"] == "native"
    }),
];

impl Workload {
    /// The workloads that `soak` runs: those that `--help` lists, unless they need the shipped clients.
    pub(super) fn each() -> Vec<Self> {
        let mut all = Self::value_variants().to_vec();
        let special = [
            Self::All,
            Self::Sequences,
            Self::Deletes,
            Self::Applications,
        ];
        all.retain(|workload| !special.contains(workload));
        all
    }

    pub(super) const fn nemesis(self) -> Option<Nemesis> {
        match self {
            Self::Failover | Self::Plans | Self::Moves | Self::Sequences => {
                Some(Nemesis::KillAtDue)
            }
            Self::Misfire => Some(Nemesis::Outage),
            Self::Upgrade => Some(Nemesis::Upgrade),
            Self::Deletes => Some(Nemesis::KillTwice),
            _ => None,
        }
    }

    /// Returns the number of clients, the mean pause between a client's actions in milliseconds, and the number of
    /// workers.
    const fn concurrency(self) -> (usize, i64, usize) {
        match self {
            Self::Register => (5, 500, 0),
            Self::Set | Self::Audit => (3, 900, 0),
            Self::All | Self::Targets | Self::Failover | Self::Moves | Self::Misfire => (0, 0, 3),
            Self::Plans => (1, 700, 0),
            Self::Deletes => (2, 500, 0),
            Self::Sequences | Self::Applications => (0, 0, 0),
            Self::Queue | Self::Races | Self::Feed => (3, 900, 3),
            Self::Lease | Self::Retries => (2, 1600, 4),
            Self::Idempotency => (4, 700, 1),
            Self::Limits => (3, 600, 4),
            Self::Noisy | Self::Upgrade => (2, 1500, 2),
        }
    }

    fn required_events(self) -> &'static [RequiredEvent] {
        match self {
            Self::Register => &[
                ("a compare-and-set that won", |c| c.did("cas")),
                ("a compare-and-set that lost", |c| {
                    c.error.starts_with("412")
                }),
                ("a read of a value", |c| {
                    c.did("read") && !c.response.is_null()
                }),
            ],
            Self::Set => &[("a list with schedules", |c| {
                c.did("list") && !c.response.list("items").is_empty()
            })],
            Self::Audit => &[("several pages of records", |c| {
                c.did("audit") && c.response.list("items").len() > client_actions::PAGE
            })],
            Self::Feed => &[
                RAN,
                ("events", |c| {
                    c.did("poll") && !c.response.list("events").is_empty()
                }),
            ],
            Self::Plans => &[("an applied plan", |c| c.did("inspect"))],
            Self::Deletes => &[("a deletion", |c| c.did("delete"))],
            Self::Moves => MOVED,
            Self::Sequences => &[
                ("a job of every client", |c| c.did("all-ran")),
                ("a killed worker", |c| c.did("kill-worker")),
            ],
            Self::Lease => &[
                RAN,
                ("a stale token refused by the cluster", |c| {
                    c.result()["status"] == "lease_lost"
                }),
                ("a stale token refused by the resource", |c| {
                    c.did("fence") && c.value["accepted"] == false
                }),
            ],
            Self::Idempotency => &[
                RAN,
                ("a key used with another body", |c| {
                    c.error.ends_with("idempotency_conflict")
                }),
            ],
            Self::Limits => &[
                RAN,
                ("a refusal by the quota", |c| {
                    c.error.ends_with("quota_exceeded")
                }),
            ],
            Self::Races => &[
                RAN,
                ("a resume", |c| c.did("resume")),
                ("a cancel in time", |c| {
                    c.did("cancel") && c.response["outcome"] != "already_final"
                }),
            ],
            Self::Retries => &[RAN, ("a replayed dead letter", |c| c.did("replay"))],
            Self::Noisy => &[
                RAN,
                ("a flood", |c| c.did("flood")),
                ("work of the other tenant", |c| c.did("submit")),
            ],
            Self::Misfire => &[RAN, ("a time made up", |c| c.value["cause"] == "catch_up")],
            Self::Upgrade => &[RAN, ("the new field accepted", |c| c.did("use-new"))],
            Self::All | Self::Targets | Self::Queue | Self::Failover | Self::Applications => &[RAN],
        }
    }

    /// Lists the workload's required events that do not occur in `calls`.
    pub(super) fn missing<'a>(
        self,
        calls: impl Iterator<Item = &'a HistoryOp>,
    ) -> Vec<&'static str> {
        let (mut needs, name) = (self.required_events().to_vec(), name(&self));
        for call in calls.filter(|call| call.workload == name) {
            needs.retain(|(_, is_met)| !is_met(call));
        }
        needs.iter().map(|need| need.0).collect()
    }
}
