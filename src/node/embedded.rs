//! Connects a node to the `punctual cron` process that embeds it. `cron/node_process.rs` chooses the settings.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use punctual_api::Api;
use punctual_api::access::first_token::has_admin;
pub use punctual_api::embedded::RunnerState;
use punctual_api::leases::{self, EVERY_QUEUE};
use punctual_model::command::leases::ReportLeases;
use punctual_wire::ReportItem;
use punctual_wire::v1::Claim;

/// The runner repeats its state at this interval. After three missed reports, the node is not ready.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(4);
/// A clock step is followed once two checks this far apart have seen it, so that a glitch starts no jobs.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The settings of an embedded node that are not configuration keys.
pub struct Embedding {
    /// A queue, and the id of its only worker.
    pub only_worker: (&'static str, &'static str),
    /// Job outcomes that earlier runs of the worker saved but may not have reported, each with the id of the worker
    /// that saved it.
    pub saved_outcomes: Vec<(String, ReportItem)>,
    /// Whether to accept every lasting step of the wall clock.
    pub follows_clock: bool,
    /// See [`RunnerState::log_reserve`].
    pub log_reserve: u64,
    /// Called when the node listens and has an admin token.
    pub on_ready: Box<dyn FnOnce() + Send>,
    /// The runner's reports. The node stops when their sender is dropped.
    pub reports: mpsc::Receiver<RunnerState>,
}

impl Embedding {
    /// Converts the saved job outcomes to `ReportLeases` commands. They are validated like outcomes that a worker sends
    /// to the API, and invalid ones are dropped.
    pub(super) fn saved_reports(&self) -> Vec<ReportLeases> {
        let reports = self.saved_outcomes.iter().filter_map(|(worker, report)| {
            let mut claim = Claim::default();
            claim.worker_id.clone_from(worker);
            claim.queues = Some(vec![EVERY_QUEUE.into()]);
            claim.reports = vec![report.clone()];
            // `claim` needs a random number for the jitter of retry delays. Pass the middle of the range, which gives
            // the average jitter.
            let claim = leases::claim(&mut Default::default(), claim, None, &mut || u32::MAX / 2)?;
            Some(ReportLeases {
                worker: claim.worker,
                items: claim.reports,
            })
        });
        reports.collect()
    }

    /// Applies the runner's reports until it asks the node to stop.
    pub(super) async fn follow(mut self, api: &Api) {
        let announce = async {
            while !has_admin(api) {
                sleep(Duration::from_millis(20)).await;
            }
            (self.on_ready)();
            match self.follows_clock {
                true => follow_clock(api).await,
                false => std::future::pending().await,
            }
        };
        let apply = async {
            api.runner.lock().not_ready = Some("`punctual cron` is starting".into());
            loop {
                match timeout(3 * REPORT_INTERVAL, self.reports.recv()).await {
                    Ok(Some(state)) => {
                        *api.runner.lock() = RunnerState {
                            log_reserve: self.log_reserve,
                            ..state
                        }
                    }
                    Ok(None) => return,
                    Err(_) => {
                        api.runner.lock().not_ready =
                            Some("`punctual cron` is suspended or not responding".into())
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = apply => {}
            () = announce => {}
        }
    }
}

async fn follow_clock(api: &Api) {
    let mut was_off = false;
    loop {
        let is_off = !api.leader.clock().accepted;
        if is_off && was_off {
            api.leader.accept_clock_step();
        }
        was_off = is_off;
        sleep(CLOCK_CHECK_INTERVAL).await;
    }
}
