//! Tests a cluster as it is deployed (`--lasting`). The shipped clients use it in each documented way, while one fault
//! lasts until the checks are decided.
//!
//! ```text
//! applications ─► a server list, or one name ─► n1.test, n2.test, …
//! applications ─► nginx or HAProxy ───────────────┘
//! ```
//!
//! Invariant: the fault always hits the first node. That is the worst case, because clients try it first.

mod applications;
mod balancers;
mod faults;
pub mod matrix;
mod probes;
pub(super) mod site;

use std::cell::Cell;
use std::time::Duration;

use futures::future::try_join_all;
use serde_json::{Value, json};

use self::applications::Application;
pub(super) use self::applications::CLIENTS;
pub use self::faults::{Case, LastingFault, Role};
use self::site::Site;
use super::check::{HistoryView, misreports};
use super::client::{ClusterApi, Request};
use super::history::{HistoryOp, MS, Outcome};
use super::nemesis::name;
use super::run::ChaosRun;
use super::workloads::WorkloadRunner;
use super::{ChaosResult, JsonFields, require, signed, sleep_ms, wait_for};

/// The workers' default lease. A worker that cannot renew it has killed its job by then.
const LEASE_MS: i64 = 30_000;
/// The shortest fault, so that a failover that does not hold has time to show.
const FAULT_MIN_MS: i64 = 8000;

struct DeployedRun<'a> {
    run: &'a ChaosRun,
    site: &'a Site<'a>,
    case: Case,
    applications: Vec<Application<'a>>,
    /// When the fault began, in the history's time.
    began: Cell<i64>,
}

impl DeployedRun<'_> {
    fn ms_since(&self, moment: i64) -> i64 {
        (self.run.history.now() - moment) / MS
    }

    /// Gets every worker into the middle of a job.
    async fn warm_up(&self) -> ChaosResult {
        let all = || self.applications.iter();
        for kind in ["short", "long"] {
            for application in all() {
                application.start_job(kind).await?;
            }
        }
        self.site.place_leader(self.case.on).await?;
        // These jobs finish as the fault begins. A slow failover would exceed their timeout of ten seconds.
        let quick = all().filter(|one| one.limit_ms < 10_000);
        try_join_all(quick.map(|one| one.start_job("timed"))).await?;
        // The measurement should not include the CPU time that the applications need to start.
        sleep_ms(1000).await;
        Ok(())
    }

    /// Whether the current attempt of every job that has been running since before the fault passes `test`.
    async fn running_jobs(&self, test: impl Fn(&Value) -> bool) -> bool {
        let tenant = &self.site.tenant;
        let path = format!("/v1/tenants/{tenant}/executions?state=leased&view=full&page_size=200");
        let Ok(list) = self.run.servers.any(&Request::list(path)).await else {
            return false;
        };
        let jobs = list.list("items").iter();
        jobs.filter(|job| !job["payload"].text("id").starts_with("short"))
            .all(|job| job.list("attempts").last().is_some_and(&test))
    }

    /// Waits until every worker has renewed its lease during the fault, or until that is too late.
    async fn renewals(&self) {
        sleep_ms(FAULT_MIN_MS).await;
        while self.ms_since(self.began.get()) < LEASE_MS {
            // A new leader also extends all leases, which says nothing about the workers.
            let since = self.run.elected.get().1.max(self.began.get());
            let extended = self.run.epoch_ms + since / MS + LEASE_MS;
            let is_renewed = |attempt: &Value| attempt.int("lease_expires_at") > extended;
            if self.running_jobs(is_renewed).await {
                return;
            }
            sleep_ms(500).await;
        }
    }

    /// Waits until the long jobs are reported, and each node's state is either reported correctly or overdue.
    async fn reports(&self) {
        let released = self.run.history.now();
        while !self.running_jobs(|_| false).await && self.ms_since(released) < LEASE_MS {
            sleep_ms(300).await;
        }
        let is_undecided = || {
            let calls = self.run.history.so_far();
            let facts = HistoryView::of(&calls, None);
            misreports(&facts, self.began.get(), self.run.history.now())
                .iter()
                .any(|one| one.is_open && one.longest_ms <= self.case.report_limit_ms())
        };
        while is_undecided() {
            sleep_ms(300).await;
        }
    }

    /// Keeps the applications working until the checks are decided.
    async fn observe(&self) -> ChaosResult {
        let all = || self.applications.iter();
        let cutoff = Cell::new(None);
        let submit = async |application: &Application<'_>, turn: i64| -> ChaosResult {
            // All submit as the fault begins, and then in turns, which spreads the load.
            application.submit_if_free().await?;
            sleep_ms(self.case.interval_ms() * turn / signed(self.applications.len())).await;
            while !cutoff.get().is_some_and(|at| application.is_decided(at)) {
                if !cutoff.get().is_some_and(|at| application.works_since(at)) {
                    application.submit_if_free().await?;
                }
                sleep_ms(self.case.interval_ms()).await;
            }
            Ok(())
        };
        let finish_jobs = async {
            all().try_for_each(|one| one.release("timed"))?;
            self.renewals().await;
            cutoff.set(Some(self.run.history.now()));
            all().try_for_each(|one| one.release("long"))?;
            self.reports().await;
            Ok(())
        };
        let submissions = all().zip(1..).map(|(one, turn)| submit(one, turn));
        tokio::try_join!(try_join_all(submissions), finish_jobs).map(drop)
    }

    async fn fault(&self) -> ChaosResult {
        let ChaosRun {
            history, servers, ..
        } = self.run;
        self.warm_up().await?;
        self.case.inject(self.site).await?;
        let limit = json!({"report_limit_ms": self.case.report_limit_ms()});
        let mut fault = history.begin(HistoryOp::new(
            "nemesis",
            "",
            &name(&self.case.fault),
            limit,
        ));
        self.began.set(fault.start);
        let note = format!("n1, the {}", name(&self.case.on));
        self.run.say(&format!("{}: {note}", fault.f));
        let patience = if self.case.is_timed { 2 } else { 10 };
        servers.timeout.set(Duration::from_secs(patience));
        tokio::select! {
            observed = self.observe() => observed?,
            () = probes::watch(self.site, self.case) => {}
        }
        servers.timeout.set(ClusterApi::NORMAL_TIMEOUT);
        let took_effect = self.case.took_effect(self.site).await?;
        require(took_effect, "the fault had no effect")?;
        fault.outcome = Outcome::Ok;
        fault.response = json!({"effect": "installed", "note": note});
        history.end(fault);
        self.case.heal(self.site).await?;
        history.note("", "healed", json!({"since": self.began.get()}));
        // No submission may be acknowledged after the final reads.
        let is_idle = || self.applications.iter().all(|one| one.pending() == 0);
        wait_for("the last responses", async || {
            require(is_idle(), "a client still waits")
        })
        .await
    }
}

/// Starts the balancers and applications, injects the fault of `case`, and lets the cluster recover.
pub(super) async fn perform(
    run: &ChaosRun,
    case: Case,
    stages: &[WorkloadRunner<'_>],
) -> ChaosResult {
    let site = Site::open(run, &stages[0].queue).await?;
    site.place_leader(case.on).await?;
    let _balancers = balancers::start(&site)?;
    let deployed = DeployedRun {
        run,
        site: &site,
        case,
        applications: applications::start(&site, case).await?,
        began: Cell::new(0),
    };
    let direct = async {
        deployed.fault().await?;
        run.finish(stages).await;
        Ok(())
    };
    let listen = try_join_all(deployed.applications.iter().map(Application::listen));
    tokio::select! {
        biased;
        ended = listen => ended.map(drop),
        done = direct => done,
    }
}
