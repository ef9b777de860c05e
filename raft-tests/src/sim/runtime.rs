//! Implements openraft's [`AsyncRuntime`] and Punctual's [`Runtime`] deterministically, on one tokio thread with paused
//! time. Every task belongs to a simulated node process, so that a crash can abort all of its tasks.
//!
//! Invariants:
//! 1. A task runs in the scope of its process, and the tasks that it spawns inherit that scope.
//! 2. After a process crashes, its tasks are never polled again, and no task can be spawned into it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot};
use punctual_base::rt::{Runtime, TaskHandle};
use punctual_base::time::Clock;
use punctual_raft::NodeRuntime;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use super::seed::Seed;
use super::trace::Trace;
use super::watch_channel::SimWatch;

/// Identifies the simulated process that owns a task: a node, from one start until its next crash. `(0, 0)` is the
/// harness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskScope {
    /// Node id.
    pub node: u64,
    /// Number of times that the node has started.
    pub start_count: u64,
}

impl TaskScope {
    /// Identifies the test harness as the owner of a task, so that no node crash ends it.
    pub const HARNESS: Self = Self {
        node: 0,
        start_count: 0,
    };
}

struct ThreadState {
    seed: Seed,
    trace: Trace,
    scope: TaskScope,
    streams: BTreeMap<TaskScope, SmallRng>,
    /// The abort handles of each running simulated process's tasks.
    living: BTreeMap<TaskScope, Vec<tokio::task::AbortHandle>>,
    /// The suspended simulated processes, each with the tasks to wake when it resumes.
    paused: BTreeMap<TaskScope, Vec<Waker>>,
    tasks: u64,
    wakes: SmallRng,
}

thread_local! {
    static LOCAL: RefCell<Option<ThreadState>> = const { RefCell::new(None) };
}

fn with<T>(f: impl FnOnce(&mut ThreadState) -> T) -> T {
    LOCAL.with(|local| {
        let mut local = local.borrow_mut();
        let Some(local) = local.as_mut() else {
            panic!("used outside a simulated run");
        };
        f(local)
    })
}

/// Prepares this thread for a run. Call [`leave`] afterwards.
pub fn enter(seed: Seed, trace: Trace) {
    let local = ThreadState {
        seed,
        trace,
        scope: TaskScope::HARNESS,
        streams: BTreeMap::new(),
        living: BTreeMap::from([(TaskScope::HARNESS, Vec::new())]),
        paused: BTreeMap::new(),
        tasks: 0,
        wakes: seed.stream("wakes", 0),
    };
    LOCAL.with(|slot| *slot.borrow_mut() = Some(local));
}

/// Clears this thread's simulation state.
pub fn leave() {
    let old = LOCAL.with(|slot| slot.borrow_mut().take());
    drop(old);
}

/// Registers a new simulated process, so that tasks can be spawned in it.
pub fn begin_scope(scope: TaskScope) {
    with(|l| l.living.insert(scope, Vec::new()));
}

/// Ends a simulated process. Its tasks are dropped without being polled again.
pub fn end_scope(scope: TaskScope) {
    let tasks = with(|l| {
        l.paused.remove(&scope);
        l.living.remove(&scope)
    })
    .unwrap_or_default();
    for task in tasks {
        task.abort();
    }
}

/// Whether the simulated process has started and not yet ended.
#[must_use]
pub fn is_alive(scope: TaskScope) -> bool {
    with(|l| l.living.contains_key(&scope))
}

/// Suspends a simulated process's tasks until [`resume`], like SIGSTOP.
pub fn pause(scope: TaskScope) {
    with(|l| {
        if l.living.contains_key(&scope) {
            l.paused.entry(scope).or_default();
        }
    });
}

/// Resumes the tasks of a suspended simulated process.
pub fn resume(scope: TaskScope) {
    let waiting = with(|l| l.paused.remove(&scope)).unwrap_or_default();
    for waker in waiting {
        waker.wake();
    }
}

/// Shuffles `items` with the run's seeded generator, to imitate the unpredictable order of real threads.
pub fn shuffle<T>(items: &mut [T]) {
    if items.len() < 2 {
        return;
    }
    // Outside a run, as in unit tests of the watch channel, the order is unchanged.
    LOCAL.with(|local| {
        if let Ok(mut local) = local.try_borrow_mut()
            && let Some(local) = local.as_mut()
        {
            for at in (1..items.len()).rev() {
                items.swap(at, local.wakes.random_range(0..=at));
            }
        }
    });
}

/// A future that runs as part of one simulated process.
struct ScopedFuture<F> {
    scope: TaskScope,
    task: u64,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for ScopedFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let (scope, task) = (self.scope, self.task);
        let outer = with(|l| {
            if let Some(waiting) = l.paused.get_mut(&scope) {
                if !waiting.iter().any(|w| w.will_wake(cx.waker())) {
                    waiting.push(cx.waker().clone());
                }
                return None;
            }
            l.trace.poll(task);
            Some(std::mem::replace(&mut l.scope, scope))
        });
        let Some(outer) = outer else {
            return Poll::Pending;
        };
        let result = self.future.as_mut().poll(cx);
        with(|l| l.scope = outer);
        result
    }
}

/// Runs `future` on the caller's task, but as part of the simulated process `scope`.
pub fn scoped<F: Future>(scope: TaskScope, future: F) -> impl Future<Output = F::Output> {
    let task = with(|l| {
        l.tasks += 1;
        l.tasks
    });
    ScopedFuture {
        scope,
        task,
        future: Box::pin(future),
    }
}

/// Spawns a task in the simulated process `scope`. If that process has crashed, the task is dropped at once.
pub fn spawn_in<F>(scope: TaskScope, future: F) -> tokio::task::JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let task = with(|l| {
        l.tasks += 1;
        l.tasks
    });
    let scoped = ScopedFuture {
        scope,
        task,
        future: Box::pin(future),
    };
    #[allow(
        clippy::disallowed_methods,
        reason = "this is the runtime that others spawn through"
    )]
    let handle = tokio::task::spawn(scoped);
    let abort = handle.abort_handle();
    with(|l| match l.living.get_mut(&scope) {
        Some(tasks) => {
            if tasks.len() >= 512 {
                tasks.retain(|t| !t.is_finished());
            }
            tasks.push(abort);
        }
        None => abort.abort(),
    });
    handle
}

/// The runtime openraft runs on.
#[derive(Debug)]
pub struct SimRuntime {
    tokio: tokio::runtime::Runtime,
}

impl AsyncRuntime for SimRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = SmallRng;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let scope = with(|l| l.scope);
        spawn_in(scope, future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let now = <TokioInstant as openraft_rt::Instant>::now();
        let wait = openraft_rt::Instant::saturating_duration_since(&deadline, now);
        tokio::time::sleep(wait)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        let now = <TokioInstant as openraft_rt::Instant>::now();
        let wait = openraft_rt::Instant::saturating_duration_since(&deadline, now);
        tokio::time::timeout(wait, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> SmallRng {
        let seed = random_u64(with(|l| l.scope));
        SmallRng::seed_from_u64(seed)
    }

    type Mpsc = TokioMpsc;
    type Watch = SimWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn new(_threads: usize) -> Self {
        let tokio = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        match tokio {
            Ok(tokio) => Self { tokio },
            Err(error) => panic!("no runtime: {error}"),
        }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.tokio.block_on(future)
    }

    async fn spawn_blocking<F, T>(f: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(f())
    }
}

impl NodeRuntime for SimRuntime {
    fn blocking<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// Returns the next number from the seeded random generator of the simulated process `scope`.
pub fn random_u64(scope: TaskScope) -> u64 {
    with(|l| {
        let seed = l.seed;
        let number = scope
            .node
            .wrapping_mul(1 << 32)
            .wrapping_add(scope.start_count);
        l.streams
            .entry(scope)
            .or_insert_with(|| seed.stream("node", number))
            .next_u64()
    })
}

/// The [`Runtime`] given to one simulated node process.
#[derive(Clone)]
pub struct ScopedRuntime {
    /// The simulated process that owns the spawned tasks.
    pub scope: TaskScope,
    pub clock: Arc<dyn Clock>,
    /// Whether to delay the results of background reads, sometimes by seconds.
    pub reads_late: bool,
}

impl Runtime for ScopedRuntime {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        let (handle, body) = TaskHandle::wrap(task);
        drop(spawn_in(self.scope, body));
        handle
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn deliver(&self, hand_over: Box<dyn FnOnce() + Send>) {
        if !self.reads_late {
            return hand_over();
        }
        let most = if self.random_u64().is_multiple_of(40) {
            3_000
        } else {
            20
        };
        let late = std::time::Duration::from_millis(self.random_u64() % most);
        drop(spawn_in(self.scope, async move {
            tokio::time::sleep(late).await;
            hand_over();
        }));
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    fn random_u64(&self) -> u64 {
        random_u64(self.scope)
    }
}
