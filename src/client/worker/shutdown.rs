//! Lets a program shut down a worker, either directly or on SIGTERM and SIGINT.

use std::sync::Arc;

use tokio::sync::watch;

use super::platform;
use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ShutdownLevel {
    Work,
    Replaced,
    Drain,
    Stop,
}

/// A handle for shutting down a worker. Clones control the same worker.
#[derive(Clone, Debug)]
pub struct Shutdown(Arc<watch::Sender<ShutdownLevel>>);

/// The receiving side of a [`Shutdown`], to pass to the worker.
#[derive(Clone, Debug)]
pub struct Drain(watch::Receiver<ShutdownLevel>);

/// Creates a shutdown handle, and the receiver to pass to the worker.
#[must_use]
pub fn shutdown() -> (Shutdown, Drain) {
    let (tx, rx) = watch::channel(ShutdownLevel::Work);
    (Shutdown(Arc::new(tx)), Drain(rx))
}

/// A [`Drain`] for a process whose job is to run a worker. On the first SIGTERM or SIGINT the worker finishes its jobs, and
/// [`Worker::run`](super::Worker::run) returns. A second signal stops the jobs and gives them back. On Windows, the
/// signals are Ctrl-C and Ctrl-Break.
///
/// These signals no longer end the process by themselves. A program that handles them uses [`shutdown`] instead. Needs a tokio
/// runtime.
///
/// # Errors
/// [`Error::Settings`] when the signal handlers cannot be installed.
#[allow(
    clippy::disallowed_methods,
    reason = "a worker runs on its program's tokio, outside the simulation"
)]
pub fn drain_on_signals() -> Result<Drain, Error> {
    let failed = |why| Error::Settings(format!("cannot install the signal handlers: {why}"));
    let (mut terminate, mut interrupt) = platform::stop_signals().map_err(failed)?;
    let (shutdown, drain) = shutdown();
    tokio::spawn(async move {
        for level in [ShutdownLevel::Drain, ShutdownLevel::Stop] {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            shutdown.raise(level);
        }
    });
    Ok(drain)
}

impl Drain {
    /// Whether every [`Shutdown`] was dropped unused, so that the program has no way to end the worker.
    pub(super) fn is_abandoned(&self) -> bool {
        self.0.has_changed().is_err() && !self.is_requested()
    }

    /// Whether the worker's [`Shutdown`] has asked it to end.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() > ShutdownLevel::Work
    }

    /// Resolves when the worker's [`Shutdown`] asks it to end.
    pub async fn requested(&self) {
        next_level(&mut self.clone(), ShutdownLevel::Work).await;
    }
}

impl Shutdown {
    /// Creates a [`Drain`] through which this handle also shuts down another worker.
    pub(super) fn subscribe(&self) -> Drain {
        Drain(self.0.subscribe())
    }

    pub(super) fn has_workers(&self) -> bool {
        !self.0.is_closed()
    }

    pub(super) async fn workers_ended(&self) {
        self.0.closed().await;
    }

    /// Tells the worker to stop claiming jobs, finish the running ones, and deregister.
    pub fn drain(&self) {
        self.raise(ShutdownLevel::Drain);
    }

    /// Like [`Shutdown::drain`], for a worker that another replaces. It closes its health check's port, and its drain timeout
    /// starts only with a later [`Shutdown::drain`].
    pub fn hand_over(&self) {
        self.raise(ShutdownLevel::Replaced);
    }

    /// Like [`Shutdown::drain`], but also stops running handlers and releases their leases.
    pub fn stop(&self) {
        self.raise(ShutdownLevel::Stop);
    }

    pub(super) fn raise(&self, to: ShutdownLevel) {
        self.0.send_if_modified(|level| {
            let rises = to > *level;
            *level = to.max(*level);
            rises
        });
    }
}

pub(super) async fn next_level(shutdown: &mut Drain, seen: ShutdownLevel) -> ShutdownLevel {
    let level = shutdown
        .0
        .wait_for(|level| *level > seen)
        .await
        .map(|level| *level);
    match level {
        Ok(level) => level,
        // All `Shutdown` handles were dropped, so no shutdown can be requested any more.
        Err(_) => std::future::pending().await,
    }
}
