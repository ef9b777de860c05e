//! Runs expensive request handling off the serving threads, with a limit for each caller.
//!
//! The serving threads also run the leader, so a request that computes there delays every tenant's schedules.
//! [`Api::offload`] moves a whole handler, and [`Api::long_read`] moves a single step.
//!
//! Invariants:
//! 1. A thread counts against its caller only while it computes, never while its request waits for the log or a lock.
//! 2. A request is rejected for lack of a thread only before it has changed anything.

use std::sync::Arc;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::Api;
use crate::access::{Permission, principal};
use crate::request::Call;
use crate::routes::{Cost, Route};
use punctual_base::rt::blocking;
use punctual_base::time::corrections::Corrections;
use punctual_budget::Permit;
use punctual_budget::thresholds::{SMALL_BODY, SMALL_TENANT_BODY};
use punctual_validate::deadline::ComputeTimeGuard;
use punctual_validate::problem::{Code, Error};

/// Maximum number of threads that run expensive requests, for all callers together. It is well below the size of the
/// blocking thread pool, because the leader also reads the store on that pool.
pub(crate) const THREADS: usize = 64;

tokio::task_local! {
    /// The caller whose thread limit applies to this task's [`Api::long_read`] calls.
    static CALLER: Caller;
}

/// Identifies the caller whose thread limit a request counts against.
#[derive(Clone, Debug)]
pub struct Caller {
    pub name: String,
    /// Whether the request changes nothing, so that it may be rejected at any step.
    only_reads: bool,
}

impl Caller {
    /// Identifies a request's caller. All tokens limited to the same tenants count as one caller. Any other token
    /// counts as a separate caller for each tenant in its request paths.
    pub fn of(route: &Route, call: &Call) -> Self {
        // Workers get a separate limit, so that they do not wait behind their tenant's lists and previews.
        let suffix = match route.right() {
            Permission::Work => "!",
            _ => "",
        };
        let name = match &call.rights.share {
            Some(share) => [&**share, suffix].concat(),
            None => [principal(call), " ", call.part("tenant"), suffix].concat(),
        };
        Self {
            name,
            only_reads: route.method == "GET",
        }
    }

    /// Runs `work` so that its [`Api::long_read`] calls count against this caller's thread limit.
    pub fn charge<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }

    /// The current caller, for a task that outlives its request and can no longer be rejected.
    pub fn current() -> Self {
        Self {
            name: CALLER
                .try_with(|caller| caller.name.clone())
                .unwrap_or_default(),
            only_reads: false,
        }
    }
}

/// Whether the cost of a request grows with its input or with stored data.
pub(crate) fn is_expensive(route: &Route, call: &Call) -> bool {
    let long = match call.rights.share {
        Some(_) => SMALL_TENANT_BODY,
        None => SMALL_BODY,
    };
    let is_long = call.request.body.len() > long;
    match route.handler.cost {
        Cost::Small | Cost::NewWork | Cost::Token => is_long,
        Cost::Vital | Cost::Claim | Cost::Repair => is_long,
        Cost::Cpu | Cost::NewWorkWithCpu | Cost::List | Cost::LargeRead | Cost::SmallPlan => true,
        Cost::NewPlan | Cost::PlanCheck | Cost::PlanApply | Cost::PlanScan => true,
    }
}

/// Runs blocking `work` on this thread, while Tokio moves the thread's other tasks to another thread.
fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

impl Api {
    /// Waits until both the caller's and the node's thread limits allow another thread, and returns the two permits.
    async fn thread_for(&self, caller: &str, may_reject: bool) -> Result<[Permit; 2], Error> {
        let own = match may_reject {
            true => self.shares.threads.take(caller, 1).await?,
            false => self.shares.threads.wait_for(caller, 1).await,
        };
        Ok([own, self.threads.take(&None, 1).await])
    }

    /// Runs the future `work` so that polling it never blocks the async threads that serve other requests.
    ///
    /// # Errors
    /// `too_many_requests` before the first poll, and the errors of `work`.
    pub async fn offload<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (mut work, clock) = (std::pin::pin!(work), self.runtime.clock());
        let (mut spent, mut is_first) = (0, true);
        loop {
            let thread = self
                .thread_for(&caller.name, std::mem::take(&mut is_first))
                .await?;
            let began = clock.monotonic();
            let step = std::future::poll_fn(|context| {
                Poll::Ready(run_blocking(|| {
                    let _computing = ComputeTimeGuard::begin(Arc::clone(&clock), spent);
                    work.as_mut().poll(context)
                }))
            });
            if let Poll::Ready(result) = step.await {
                return result;
            }
            drop(thread);
            spent += clock.monotonic().0.saturating_sub(began.0);
            // Sleep until `work` can continue. Polling it has already registered this task's waker.
            let mut is_woken = false;
            std::future::poll_fn(|_| match std::mem::replace(&mut is_woken, true) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            })
            .await;
        }
    }

    /// Runs the expensive function `work` on a blocking thread, so that it does not delay other requests.
    ///
    /// # Errors
    /// The errors of `work`; `too_many_requests`; `stopping` when the runtime ends.
    pub async fn long_read<T, F>(self: &Arc<Self>, work: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    {
        let api = Arc::clone(self);
        let read = move || Corrections::during(api.leader.corrections().as_ref(), || work(&api));
        if ComputeTimeGuard::is_active() {
            // This request already runs on a blocking thread. Waiting for a second thread could deadlock.
            return read();
        }
        let thread = match CALLER.try_with(Caller::clone) {
            Ok(caller) => Some(self.thread_for(&caller.name, caller.only_reads).await?),
            Err(_) => None,
        };
        let clock = self.runtime.clock();
        let counted = move || {
            // Hold the thread permits until the work ends, even if the client disconnects earlier.
            let _until_done = (thread, ComputeTimeGuard::begin(clock, 0));
            read()
        };
        let stopping = || Err(Error::new(Code::Stopping, "the node is stopping"));
        blocking(self.runtime.as_ref(), counted)
            .await
            .unwrap_or_else(stopping)
    }
}
