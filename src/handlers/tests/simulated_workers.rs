//! Simulates workers in a test's virtual time. They claim jobs, sleep for each job's duration, and report success.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::two_nodes::{CLAIM, TwoNodeFixture, reference};

/// A job that a simulated worker completed. Times are milliseconds since the pool started.
#[derive(Clone, Debug)]
pub(super) struct CompletedJob {
    pub(super) id: String,
    pub(super) attempt: u64,
    pub(super) tenant: String,
    pub(super) lateness_ms: u64,
    pub(super) began: u64,
}

/// The behaviour of the simulated workers.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerSettings {
    /// Maximum number of leases that one worker holds.
    pub(super) slots: u32,
    /// Maximum number of leases per claim.
    pub(super) max: u32,
    pub(super) lease_ms: u64,
    /// The interval between lease renewals. Zero disables them.
    pub(super) renew_ms: u64,
    /// Returns the duration of a job of the given kind, in milliseconds.
    pub(super) takes: fn(&str) -> u64,
}

impl WorkerSettings {
    /// Settings for workers with one slot and 10 s leases that they do not renew.
    pub(super) fn taking(takes: fn(&str) -> u64) -> Self {
        Self {
            slots: 1,
            max: 1,
            lease_ms: 10_000,
            renew_ms: 0,
            takes,
        }
    }
}

pub(super) struct WorkerPool {
    nodes: Arc<TwoNodeFixture>,
    habits: WorkerSettings,
    begin: Instant,
    done: Mutex<Vec<CompletedJob>>,
    /// The number of requests for jobs that the workers have sent.
    pub(super) claims: AtomicUsize,
    running: AtomicU32,
    most: AtomicU32,
    rejected: AtomicUsize,
}

impl WorkerPool {
    pub(super) fn start(
        nodes: &Arc<TwoNodeFixture>,
        workers: usize,
        habits: WorkerSettings,
    ) -> Arc<Self> {
        let crew = Arc::new(Self {
            nodes: Arc::clone(nodes),
            habits,
            begin: Instant::now(),
            done: Mutex::default(),
            claims: AtomicUsize::new(0),
            running: AtomicU32::new(0),
            most: AtomicU32::new(0),
            rejected: AtomicUsize::new(0),
        });
        for n in 0..workers {
            let work = Arc::clone(&crew).worker(format!("crew-{n}"));
            tokio::runtime::Handle::current().spawn(work);
        }
        crew
    }

    async fn worker(self: Arc<Self>, name: String) {
        let held = Arc::new(AtomicU32::new(0));
        let freed = Arc::new(Notify::new());
        loop {
            let free = self.habits.slots - held.load(Ordering::SeqCst);
            if free == 0 {
                freed.notified().await;
                continue;
            }
            let body = json!({
                "worker_id": name, "max": free.min(self.habits.max), "slots": self.habits.slots,
                "wait_ms": 20_000.min(self.habits.lease_ms / 3), "lease_ms": self.habits.lease_ms,
            });
            self.claims.fetch_add(1, Ordering::SeqCst);
            let answer = self.nodes.ask(0, "POST", CLAIM, &body).await;
            if answer.status != 200 {
                // The leader is changing, so retry.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
            for lease in answer.body["leases"].as_array().expect("leases") {
                held.fetch_add(1, Ordering::SeqCst);
                let piece = Arc::clone(&self).run_job(name.clone(), lease.clone());
                let (held, freed) = (Arc::clone(&held), Arc::clone(&freed));
                tokio::runtime::Handle::current().spawn(async move {
                    piece.await;
                    held.fetch_sub(1, Ordering::SeqCst);
                    freed.notify_one();
                });
            }
        }
    }

    async fn run_job(self: Arc<Self>, worker: String, lease: Value) {
        let began = self.now();
        let now = self.running.fetch_add(1, Ordering::SeqCst) + 1;
        self.most.fetch_max(now, Ordering::SeqCst);
        let kind = lease["kind"].as_str().expect("a kind").to_owned();
        let mut left = (self.habits.takes)(&kind);
        let item = json!({"worker_id": worker, "leases": [reference(&lease)]});
        while self.habits.renew_ms > 0 && left > self.habits.renew_ms {
            tokio::time::sleep(Duration::from_millis(self.habits.renew_ms)).await;
            left -= self.habits.renew_ms;
            self.report("renew", &item).await;
        }
        tokio::time::sleep(Duration::from_millis(left)).await;
        // The job stops counting as running before its report frees the slot.
        self.running.fetch_sub(1, Ordering::SeqCst);
        self.report("complete", &item).await;
        self.done.lock().push(CompletedJob {
            id: lease["execution_id"].as_str().expect("an id").to_owned(),
            attempt: lease["attempt"].as_u64().expect("an attempt"),
            tenant: lease["tenant"].as_str().expect("a tenant").to_owned(),
            lateness_ms: lease["lateness_ms"].as_u64().expect("a number"),
            began,
        });
    }

    async fn report(&self, what: &str, item: &Value) {
        loop {
            let target = format!("/v1/leases:{what}");
            let answer = self.nodes.ask(0, "POST", &target, item).await;
            if answer.status == 200 {
                let is_ok = answer.body["results"][0]["status"] == "ok";
                self.rejected
                    .fetch_add(usize::from(!is_ok), Ordering::SeqCst);
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Milliseconds since the pool started.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_millis()).expect("a short run")
    }

    /// Waits until `count` jobs are done, and returns them in the order in which they started.
    pub(super) async fn until_done(&self, count: usize, within_ms: u64) -> Vec<CompletedJob> {
        let end = self.now() + within_ms;
        while self.done.lock().len() < count && self.now() < end {
            self.nodes.cluster.pass(10).await;
        }
        let mut done = self.done.lock().clone();
        assert_eq!(done.len(), count, "done within {within_ms} ms");
        assert_eq!(self.rejected.load(Ordering::SeqCst), 0, "reports refused");
        done.sort_by_key(|p| (p.began, p.id.clone()));
        done
    }

    /// The completed jobs of a tenant.
    pub(super) fn jobs_of(&self, tenant: &str) -> impl Iterator<Item = CompletedJob> + use<> {
        let mut done = self.done.lock().clone();
        done.retain(|p| p.tenant == tenant);
        done.into_iter()
    }

    /// The peak number of concurrent jobs since the previous call.
    pub(super) fn most_at_once(&self) -> u32 {
        let now = self.running.load(Ordering::SeqCst);
        self.most.swap(now, Ordering::SeqCst)
    }
}
