//! Drains workers on SIGTERM if the program has neither kept a `Shutdown` handle nor installed its own signal handler.
//! [`crate::worker::Worker::run`] sets this up.
//!
//! A signal handler cannot be removed again. So a thread keeps listening for the rest of the process's life, and exits
//! the process as the signal normally would.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::worker::{Drain, Shutdown, shutdown};

/// How long a program may go on after SIGTERM has drained its workers.
const EXIT_TIME: Duration = Duration::from_secs(5);
const SIGTERM: i32 = SignalKind::terminate().as_raw_value();

/// Returns a [`Drain`] that SIGTERM triggers, or `None` if the program already handles or ignores that signal.
pub(crate) fn drain_on_sigterm() -> Option<Drain> {
    static SWITCH: OnceLock<Option<Shutdown>> = OnceLock::new();
    let install = || {
        // Check for an existing SIGTERM handler. Only Linux allows that without unsafe code.
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        is_fatal(&status).then(listen)?
    };
    SWITCH
        .get_or_init(install)
        .as_ref()
        .map(Shutdown::subscribe)
}

fn is_fatal(status: &str) -> bool {
    ["SigCgt:", "SigIgn:"].iter().all(|name| {
        let mask = status.lines().find_map(|line| line.strip_prefix(name));
        let mask = mask.and_then(|hex| u128::from_str_radix(hex.trim(), 16).ok());
        mask.is_some_and(|mask| mask & (1 << (SIGTERM - 1)) == 0)
    })
}

/// Starts the thread that listens for SIGTERM, and waits until its handler is installed. The thread has its own
/// runtime, because the worker's may end earlier.
fn listen() -> Option<Shutdown> {
    let (installed, wait) = std::sync::mpsc::channel();
    let serve = move || -> Option<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        let _entered = runtime.enter();
        let (switch, _) = shutdown();
        let signals = signal(SignalKind::terminate()).ok()?;
        installed.send(switch.clone()).ok()?;
        runtime.block_on(until_terminated(signals, &switch));
        #[allow(clippy::exit, reason = "the signal would have ended the process")]
        std::process::exit(128 + SIGTERM)
    };
    std::thread::Builder::new()
        .name("punctual-sigterm".into())
        .spawn(serve)
        .ok()?;
    wait.recv().ok()
}

async fn until_terminated(mut signals: Signal, switch: &Shutdown) {
    signals.recv().await;
    if !switch.has_workers() {
        return;
    }
    switch.drain();
    tokio::select! {
        () = switch.workers_ended() => {}
        _ = signals.recv() => switch.stop(),
    }
    switch.workers_ended().await;
    tokio::time::sleep(EXIT_TIME).await;
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_program_that_handles_or_ignores_sigterm_keeps_it() {
        assert!(super::is_fatal("SigIgn:\t1000\nSigCgt:\t0442\n"));
        assert!(!super::is_fatal("SigIgn:\t1000\nSigCgt:\t4442\n"));
        assert!(!super::is_fatal("SigIgn:\t5000\nSigCgt:\t0442\n"));
        assert!(!super::is_fatal(""));
    }
}
