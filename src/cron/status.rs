//! Holds the state that the runner's tasks share, and that it reports to its embedded node.

use tokio::sync::watch;

use punctual_node::embedded::RunnerState;

/// The stages of the process, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Starting,
    Working,
    Draining,
    Stopped,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NodeState {
    #[default]
    Starting,
    Serving,
    DiskFull,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) phase: Phase,
    pub(super) node: NodeState,
    pub(super) console_url: String,
    pub(super) running_jobs: usize,
    pub(super) has_triggered_reboot_jobs: bool,
    /// Whether a low disk has kept all of the file's jobs from being saved.
    pub(super) has_no_saved_job: bool,
    /// Why the file's current content was rejected.
    pub(super) rejected_file: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Status(watch::Sender<State>);

impl Status {
    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        self.0.send_modify(change);
    }

    pub(super) fn read<T>(&self, part: impl FnOnce(&State) -> T) -> T {
        part(&self.0.borrow())
    }

    /// Waits while a full disk keeps the embedded node down. Each failed request would repeat that in the log.
    pub(super) async fn disk_has_space(&self) {
        self.until(|it| it.node != NodeState::DiskFull).await;
    }

    pub(super) async fn until(&self, is_reached: impl FnMut(&State) -> bool) {
        let _has_a_sender = self.0.subscribe().wait_for(is_reached).await.is_ok();
    }
}

impl State {
    /// The report for the node. `None` stops the node.
    pub(super) fn report(&self) -> Option<RunnerState> {
        let not_ready = match self.phase {
            Phase::Starting => Some("the crontab is not loaded yet"),
            Phase::Working => self
                .has_no_saved_job
                .then_some("no job is saved, because the disk is below disk_reserve"),
            Phase::Draining => Some("`punctual cron` is shutting down, and starts no more jobs"),
            Phase::Stopped => return None,
        };
        Some(RunnerState {
            not_ready: not_ready.map(str::to_owned),
            rejected_file: self.rejected_file.clone(),
            is_starting: !self.has_triggered_reboot_jobs,
            ..RunnerState::default()
        })
    }
}
