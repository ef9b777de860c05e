//! Holds what a node knows about the `punctual cron` process that embeds it.

use crate::Api;
use crate::routes::Route;

/// The state of `punctual cron`. A server has the default, which changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct RunnerState {
    /// Why no job can start. `/readyz` then fails.
    pub not_ready: Option<String>,
    /// Why the crontab was rejected. It is listed as a problem.
    pub rejected_file: Option<String>,
    /// Whether the `@reboot` jobs are still to be triggered.
    pub is_starting: bool,
    /// Jobs' logs are not stored with fewer free bytes than this.
    #[serde(skip)]
    pub log_reserve: u64,
}

impl Api {
    /// `@reboot` jobs are stored jobs, so they too run below the disk reserve.
    pub(crate) fn triggers_reboot_job(&self, route: &Route) -> bool {
        route.id == "triggerSchedule" && self.runner.lock().is_starting
    }

    pub(crate) fn has_space_for_logs(&self) -> bool {
        let reserve = self.runner.lock().log_reserve.max(self.config.disk_reserve);
        (self.free_bytes)().is_none_or(|free| free >= reserve)
    }
}
