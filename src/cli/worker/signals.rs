//! Turns signals into a worker's drain, so that no ordinary signal from a supervisor or terminal kills its jobs.
#![allow(
    clippy::disallowed_methods,
    reason = "a worker runs on its own tokio, outside the simulation"
)]

use std::io::IsTerminal;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;

use crate::failure::Failure;
use crate::output::Output;
use crate::platform::ignores_hangup;
use punctual_client::worker::Shutdown;

pub(crate) fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|e| Failure::other(format!("cannot install the signal handlers: {e}")))
}

/// Handles SIGTERM, SIGINT and SIGQUIT. The first signal drains the worker, and the second stops its jobs.
pub(crate) fn on_signals(
    shutdown: Shutdown,
    tell: bool,
    output: Output,
) -> Result<JoinHandle<()>, Failure> {
    let mut term = listen(SignalKind::terminate())?;
    let mut int = listen(SignalKind::interrupt())?;
    let mut quit = listen(SignalKind::quit())?;
    // Log rotation often sends these. Tokio keeps a handler installed after its listener is dropped.
    drop(listen(SignalKind::user_defined1())?);
    drop(listen(SignalKind::user_defined2())?);
    Ok(tokio::spawn(async move {
        for n in 0.. {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
                _ = quit.recv() => {}
            }
            let what = if n == 0 {
                shutdown.drain();
                "draining: finishing the current jobs; a second signal stops them"
            } else {
                shutdown.stop();
                "stopping"
            };
            if tell {
                output.note(what);
            }
        }
    }))
}

/// Drains on SIGHUP, except under `nohup`. It never counts as a second signal, because a closing terminal can send it
/// twice, and systemd can send it together with SIGTERM.
pub(crate) fn drain_on_hangup(shutdown: Shutdown) -> Result<(), Failure> {
    // `nohup` also redirects standard error from a terminal, which is the only sign of it outside Linux.
    if !ignores_hangup().unwrap_or_else(|| !std::io::stderr().is_terminal()) {
        let mut hangup = listen(SignalKind::hangup())?;
        tokio::spawn(async move {
            hangup.recv().await;
            shutdown.drain();
        });
    }
    Ok(())
}
