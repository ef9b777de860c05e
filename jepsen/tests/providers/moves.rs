//! Tests moving jobs between a provider and Punctual, by checking which runs really happened on each side.

use std::collections::BTreeSet;

use jepsen::fault_server::{BlockedRequest, RequestPhase};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::faults::start;
use super::fixture::{Process, ProviderFixture, SECOND, SHORT_LEASE, job, provider, until};
use super::postgres::Postgres;

/// Collects the runs of the schedule `tick` from Punctual and from the provider, as due times in Unix seconds.
pub(super) struct RunTracker<F> {
    period: i64,
    theirs: F,
    _worker: Process,
}

impl<F: Fn() -> Vec<i64>> RunTracker<F> {
    pub(super) fn new(fixture: &ProviderFixture, period: i64, theirs: F) -> Self {
        let worker = fixture
            .punctual("worker --queue default --quiet --shell --")
            .arg("echo $PUNCTUAL_NOMINAL_AT >> runs")
            .spawn();
        Self {
            period,
            theirs,
            _worker: Process(worker.unwrap(), Signal::SIGKILL),
        }
    }

    /// Waits for the next run, in Punctual if `is_here` and otherwise at the provider. Checks that each earlier due
    /// time ran exactly once.
    pub(super) async fn check_next_run(&self, fixture: &ProviderFixture, is_here: bool) {
        let ours = || {
            Vec::from_iter(
                fixture
                    .file("runs")
                    .lines()
                    .map(|line| line.parse::<Timestamp>().unwrap().as_second()),
            )
        };
        let now = Timestamp::now().as_second();
        let next = async || {
            if is_here { ours() } else { (self.theirs)() }
                .iter()
                .any(|due| *due > now)
        };
        until("the next run", true, next).await;
        until(
            "neighbours in the ledger that are not one period apart",
            None,
            async || {
                let mut all = [ours(), (self.theirs)()].concat();
                all.sort_unstable();
                all.windows(2)
                    .find(|pair| pair[1] - pair[0] != self.period)
                    .map(<[i64]>::to_vec)
            },
        )
        .await;
        eprintln!(
            "each due time once: {} here, {} there",
            ours().len(),
            (self.theirs)().len()
        );
    }

    /// Moves a job between schedulers, and kills the provider's worker in each step. While the job is disabled in both,
    /// the worker stays down past a due time. `trap` blocks the read that begins every attempt.
    async fn crash_through(
        &self,
        fixture: &mut ProviderFixture,
        target: Value,
        undoes: bool,
        trap: impl Fn() -> oneshot::Receiver<BlockedRequest>,
    ) {
        let (mut next, mut crashed) = (trap(), BTreeSet::new());
        fixture.apply_with(&[target], json!({"unpin": true})).await;
        loop {
            let _held = tokio::select! {
                held = next => held,
                _ = fixture.settled() => break,
            };
            next = trap();
            let operation = fixture.health("tick").await["operation"].take();
            let step = &operation["steps"]
                [usize::try_from(operation["step"].as_u64().unwrap()).unwrap() - 1];
            if crashed.insert(format!("{} {step}", operation["purpose"])) {
                fixture.worker = None;
                if step == "enable_target" {
                    sleep(
                        SECOND
                            * u32::try_from(
                                self.period - Timestamp::now().as_second() % self.period,
                            )
                            .unwrap(),
                    )
                    .await;
                } else if step == "soak" && undoes {
                    fixture.steer("tick", "undo").await;
                }
                fixture.start_worker();
            }
        }
        assert_eq!(crashed.len(), if undoes { 8 } else { 6 }, "{crashed:?}");
    }
}

pub(super) fn native(cron: &str) -> Value {
    json!({"kind": "Schedule", "name": "default/tick", "spec": {"rule": {"cron": cron}}})
}

async fn over_http(crashes: bool) {
    const CRON: &str = "*/1 * * * * *";
    let (server, mut fixture) = start(
        if crashes { SHORT_LEASE } else { "" },
        json!({"soak": "0s"}),
    )
    .await;
    let occurrences = RunTracker::new(&fixture, 1, || {
        server.runs().iter().map(|(_, due)| due / 1_000).collect()
    });
    let there = job("web", "tick", json!({"cron": CRON}));
    fixture.apply(std::slice::from_ref(&there)).await;
    fixture.settled().await;
    occurrences.check_next_run(&fixture, false).await;
    for (target, is_here) in [(native(CRON), true), (there, false)] {
        if crashes {
            occurrences
                .crash_through(&mut fixture, target.clone(), true, || {
                    server.trap(RequestPhase::Read)
                })
                .await;
            occurrences.check_next_run(&fixture, !is_here).await;
            occurrences
                .crash_through(&mut fixture, target, false, || {
                    server.trap(RequestPhase::Read)
                })
                .await;
        } else {
            fixture.apply(&[target]).await;
            fixture.settled().await;
        }
        occurrences.check_next_run(&fixture, is_here).await;
        assert_eq!(server.jobs().is_empty(), is_here);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_of_every_second_moves_here_and_back_and_runs_each_time_once() {
    over_http(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn moves_and_their_undos_survive_a_crash_in_every_step() {
    over_http(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_move_from_pg_cron_survives_lost_commits_crashes_and_an_undo() {
    const CRON: &str = "* * * * *";
    let Some(postgres) = Postgres::start().await else {
        return;
    };
    let mut fixture = ProviderFixture::start(
        &(postgres.config("") + SHORT_LEASE),
        &[provider("pg", "pg_cron", Value::Null)],
    )
    .await;
    postgres.sql("create table runs (due bigint); grant insert on runs to punctual");
    let occurrences = RunTracker::new(&fixture, 60, || {
        postgres
            .sql("table runs")
            .lines()
            .map(|due| due.parse().unwrap())
            .collect()
    });
    let sql = "insert into public.runs select extract(epoch from date_trunc('minute', now()))";
    fixture
        .apply(&[job("pg", "tick", json!({"cron": CRON, "sql": sql}))])
        .await;
    fixture.settled().await;
    occurrences.check_next_run(&fixture, false).await;
    for undoes in [true, false] {
        postgres.lose_commits(3);
        occurrences
            .crash_through(&mut fixture, native(CRON), undoes, || {
                postgres.trap("with scheduled")
            })
            .await;
        occurrences.check_next_run(&fixture, !undoes).await;
        assert_eq!(
            (
                postgres.commits_to_lose(),
                postgres.sql("select count(*) from cron.job")
            ),
            (0, u8::from(undoes).to_string())
        );
    }
}
