//! Warns about schedules that would hinder a downgrade. During an upgrade, the cluster already accepts some schedules
//! that need the next feature level. After a downgrade, the older release could not edit or export them.

use serde::Deserialize;

use crate::Api;
use punctual_base::feature;
use punctual_validate::convert::notify::is_only_threshold;
use punctual_wire::{self as wire, Warning};

/// How many schedules one warning names.
const NAMED_MAX: usize = 5;

/// Returns the warning that release 0.4.0 cannot edit or export a schedule whose `notify` sets only `after_failures`.
/// Returns `None` once the cluster's feature level supports such a schedule. The caller must not hold the state lock.
pub(crate) fn threshold_warning(api: &Api) -> Option<Warning> {
    let has_finished = api
        .replica
        .memory()
        .cluster
        .has(feature::RECOMMENDED_ALERTS);
    (!has_finished).then(|| Warning {
        code: "hinders_downgrade".to_owned(),
        detail: "notify has only after_failures, which has no effect below feature level 6 and hinders going back: release \
                 0.4.0 cannot edit or export this schedule; before you go back, add a channel or remove notify"
            .to_owned(),
    })
}

/// Collects the schedules of a batch request or plan that hinder a downgrade, for one warning about them all.
#[derive(Default)]
pub struct DowngradeObstacles {
    named: Vec<String>,
    more: usize,
}

impl DowngradeObstacles {
    pub fn check(&mut self, name: &str, notify: Option<&wire::Notify>) {
        match notify.is_some_and(is_only_threshold) {
            true if self.named.len() < NAMED_MAX => self.named.push(name.to_owned()),
            true => self.more += 1,
            false => {}
        }
    }

    /// Like [`Self::check`], for the `spec` of a schedule's manifest.
    pub fn check_spec(&mut self, name: &str, spec: &str) {
        #[derive(Deserialize)]
        struct Spec {
            notify: wire::Notify,
        }
        if let Ok(Spec { notify }) = serde_json::from_str(spec) {
            self.check(name, Some(&notify));
        }
    }

    /// Returns one warning that names the collected schedules, or `None` if there is nothing to
    /// warn about. The caller must not hold the state lock.
    #[must_use]
    pub fn warning(&self, api: &Api) -> Option<Warning> {
        self.named.first()?;
        let mut warning = threshold_warning(api)?;
        let more = match self.more {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        warning.detail = format!("{}{more}: {}", self.named.join(", "), warning.detail);
        Some(warning)
    }
}
