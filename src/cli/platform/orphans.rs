//! Reaps the processes that jobs leave behind. A worker inherits them if it is a container's PID 1, or a subreaper.
//!
//! Linux gives orphans to the main thread, while the runtime's threads start the jobs. So waiting only for the main thread's
//! children never takes a job's exit status.

/// Reaps orphans while `work` runs. Poll it on the main thread; `work` must start processes only from spawned tasks.
pub(crate) async fn reaping<T>(work: impl Future<Output = T>) -> T {
    #[cfg(target_os = "linux")]
    let work = async {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            done = &mut work => done,
            () = reap() => work.await,
        }
    };
    work.await
}

/// Reaps orphaned processes as they exit. Returns at once unless this process is PID 1 or a subreaper.
#[cfg(target_os = "linux")]
async fn reap() {
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
    use tokio::signal::unix::{SignalKind, signal};

    if std::process::id() != 1 && nix::sys::prctl::get_child_subreaper() != Ok(true) {
        return;
    }
    let Ok(mut exits) = signal(SignalKind::child()) else {
        return;
    };
    let flags = Some(WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD);
    while exits.recv().await.is_some() {
        // Loop, because one SIGCHLD can stand for several exited processes.
        while waitpid(None, flags).is_ok_and(|status| status != WaitStatus::StillAlive) {}
    }
}
