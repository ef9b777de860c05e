//! Defines the injected runtime, which provides tasks, blocking work, clocks and randomness. Leader, node and Raft code
//! runs unchanged in production ([`TokioRuntime`]) and in the seeded simulation of `raft-tests`, which has its own
//! [`Runtime`].
//!
//! Invariants:
//! 1. Only implementations of [`Runtime`] spawn tasks, read clocks or generate random numbers.
//! 2. Code uses only deterministic primitives. `tokio::time::{sleep, timeout}` and tokio's mpsc, oneshot, `Notify` and
//!    `Semaphore` are deterministic on a paused current-thread runtime. Do not use `select!` without `biased;`,
//!    `std::thread`, or the iteration order of hash maps. `tokio::sync::watch` and `broadcast` wake tasks in an
//!    unseeded random order, so use `punctual_raft::RevisionCounter` or `Notify` instead.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};

use futures::future::{AbortHandle, Abortable, BoxFuture};
use rand::TryRng as _;
use rand::rngs::SysRng;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;

use crate::time::{Clock, Millis, Timestamp};

/// Maximum number of connections waiting to be accepted. The usual 128 is too small: all clients reconnect at once
/// after a failover, and those that do not fit retry only a second later.
const BACKLOG: u32 = 4_096;

/// Listens on `address`. `send_buffer` sets each connection's kernel send buffer in bytes; `None` keeps the system
/// default.
///
/// # Errors
/// The socket cannot be created, configured or bound.
pub fn listen(address: SocketAddr, send_buffer: Option<u32>) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Lets a node restart while its old connections are still in `TIME_WAIT`.
    socket.set_reuseaddr(true)?;
    if let Some(bytes) = send_buffer {
        // Accepted connections inherit the listener's buffer size.
        socket.set_send_buffer_size(bytes)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Provides tasks, clocks and randomness, so that the simulation can replace them.
pub trait Runtime: Send + Sync + 'static {
    /// Starts `task`; `name` is for logs and traces. The handle does not abort when dropped.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle;

    /// Runs `work`, which may block on the disk, away from the async threads (inline in the simulation).
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Like [`Self::spawn_blocking`], but runs `work` on the given dedicated thread. This default implementation, for
    /// runtimes without threads, ignores that argument.
    fn spawn_on(&self, _thread: &mut WorkThread, work: Box<dyn FnOnce() + Send>) {
        self.spawn_blocking(work);
    }

    /// Runs the callback that delivers the result of blocking work. A real thread can stall between reading data and
    /// delivering it, so the simulation adds a delay here.
    fn deliver(&self, hand_over: Box<dyn FnOnce() + Send>) {
        hand_over();
    }

    /// The node's clock.
    fn clock(&self) -> Arc<dyn Clock>;

    /// A random number from this node's source (seeded in the simulation).
    fn random_u64(&self) -> u64;

    /// Returns 256 unpredictable bits, or `None` if the system's random source fails.
    fn secret(&self) -> Option<[u8; 32]> {
        let mut bytes = [0; 32];
        for part in bytes.as_chunks_mut::<8>().0 {
            part.copy_from_slice(&self.random_u64().to_le_bytes());
        }
        Some(bytes)
    }
}

/// A started task.
#[derive(Debug)]
pub struct TaskHandle {
    abort: AbortHandle,
    ended: oneshot::Receiver<()>,
}

impl TaskHandle {
    /// Wraps `task` so that it can be aborted and waited for, for implementations of [`Runtime::spawn`].
    pub fn wrap(
        task: BoxFuture<'static, ()>,
    ) -> (Self, impl Future<Output = ()> + Send + use<> + 'static) {
        let (abort, registration) = AbortHandle::new_pair();
        let (ended_tx, ended) = oneshot::channel();
        let body = async move {
            // Waiters are notified in the same way whether the task finished or was aborted.
            let _aborted = Abortable::new(task, registration).await;
            let _no_waiter = ended_tx.send(());
        };
        (Self { abort, ended }, body)
    }

    /// Stops the task at its next await point and drops everything that it owns.
    pub fn abort(&self) {
        self.abort.abort();
    }

    /// Returns a separate handle that can abort the task.
    #[must_use]
    pub fn abort_handle(&self) -> AbortHandle {
        self.abort.clone()
    }

    /// Waits until the task has ended, however it ended.
    pub async fn ended(self) {
        let _dropped_is_ended = self.ended.await;
    }
}

/// Aborts its task when dropped.
#[derive(Debug)]
pub struct AbortOnDrop(AbortHandle);

impl From<TaskHandle> for AbortOnDrop {
    fn from(task: TaskHandle) -> Self {
        Self(task.abort_handle())
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `work` through [`Runtime::spawn_blocking`] and waits for its result.
///
/// `None` only when the runtime is shutting down or `work` panicked. Dropping the future does not stop `work`.
pub async fn blocking<T, F>(runtime: &dyn Runtime, work: F) -> Option<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let (tx, rx) = oneshot::channel();
    runtime.spawn_blocking(Box::new(move || {
        let _caller_gone = tx.send(work());
    }));
    rx.await.ok()
}

/// Runs blocking tasks in order on one dedicated thread. The thread starts with the first task, and ends after this
/// value is dropped.
///
/// This is faster than the blocking pool, which would run each task on a different thread, with a cold CPU cache and
/// cold allocator free lists.
#[derive(Default)]
pub struct WorkThread(Option<mpsc::Sender<Box<dyn FnOnce() + Send>>>);

impl WorkThread {
    /// Queues `work`. It is dropped if `runtime` has shut down.
    pub fn spawn(&mut self, runtime: &tokio::runtime::Handle, work: Box<dyn FnOnce() + Send>) {
        let queue = self.0.get_or_insert_with(|| {
            let (queue, queued) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
            // Use `spawn_blocking` instead of a plain thread, so that the runtime waits for it at shutdown.
            runtime.spawn_blocking(move || queued.into_iter().for_each(|work| work()));
            queue
        });
        let _has_shut_down = queue.send(work);
    }
}

/// The production runtime, which uses tokio and the system's clocks and random source.
#[derive(Clone)]
pub struct TokioRuntime {
    handle: tokio::runtime::Handle,
    clock: Arc<dyn Clock>,
}

impl TokioRuntime {
    /// Tasks go to `handle`, time comes from `clock` ([`SystemClock`] unless `--clock manual`).
    #[must_use]
    pub fn new(handle: tokio::runtime::Handle, clock: Arc<dyn Clock>) -> Self {
        Self { handle, clock }
    }
}

impl Runtime for TokioRuntime {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        let (handle, body) = TaskHandle::wrap(task);
        self.handle.spawn(body);
        handle
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.handle.spawn_blocking(work);
    }

    fn spawn_on(&self, thread: &mut WorkThread, work: Box<dyn FnOnce() + Send>) {
        thread.spawn(&self.handle, work);
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "this is the injected source itself"
    )]
    fn random_u64(&self) -> u64 {
        rand::random()
    }

    fn secret(&self) -> Option<[u8; 32]> {
        let mut bytes = [0; 32];
        SysRng.try_fill_bytes(&mut bytes).ok()?;
        Some(bytes)
    }
}

/// The system's wall clock and its boot-time clock (which counts suspended time).
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

#[allow(
    clippy::disallowed_methods,
    reason = "this is the injected clock itself"
)]
impl Clock for SystemClock {
    fn wall(&self) -> Timestamp {
        let ms = match std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(before) => i64::try_from(before.duration().as_millis())
                .map_or(i64::MIN, |ms| ms.saturating_neg()),
        };
        Timestamp::from_millis(ms)
    }

    fn monotonic(&self) -> Millis {
        match crate::platform::time_since_boot() {
            Some(time) => time,
            // Falls back to the time since the first call if there is no boot-time clock.
            None => {
                static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
                let start = START.get_or_init(std::time::Instant::now);
                start.elapsed().into()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn here() -> TokioRuntime {
        TokioRuntime::new(tokio::runtime::Handle::current(), Arc::new(SystemClock))
    }

    #[tokio::test]
    async fn aborted_task_drops_what_it_owns_and_counts_as_ended() {
        struct DropFlag(Arc<AtomicBool>);
        impl Drop for DropFlag {
            fn drop(&mut self) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let dropped = Arc::new(AtomicBool::new(false));
        let flag = DropFlag(Arc::clone(&dropped));
        let task = here().spawn(
            "waits",
            Box::pin(async move {
                let _owned = flag;
                std::future::pending::<()>().await;
            }),
        );
        tokio::task::yield_now().await;
        task.abort();
        task.ended().await;
        assert!(dropped.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn blocking_work_returns_its_value() {
        let rt = here();
        assert_eq!(blocking(&rt, || 6 * 7).await, Some(42));
    }

    #[test]
    fn system_clock_goes_forward() {
        let clock = SystemClock;
        let first = clock.monotonic();
        assert!(clock.monotonic() >= first);
        assert!(clock.wall() > Timestamp::EPOCH);
    }
}
