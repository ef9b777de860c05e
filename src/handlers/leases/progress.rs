//! Keeps the progress of running jobs, which every node holds in memory, within the memory budget.

use punctual_api::Api;
use punctual_budget::thresholds::SMALL_PROGRESS;
use punctual_budget::{Part, Permit};
use punctual_model::command::leases::{ReportAction, ReportItem};
use punctual_wire::Warning;

/// Removes the progress that does not fit from renewals, and returns a warning about it. Rejecting the renewals instead
/// would end their leases. Hold the permits until the renewals are applied.
pub(super) fn drop_excess(api: &Api, items: &mut [ReportItem]) -> (Option<Warning>, Vec<Permit>) {
    let usage = &api.budget().state;
    let pool = api.budget().pool(Part::Leases);
    let (pending, mut permits) = (pool.lent(), Vec::new());
    let mut dropped = 0_usize;
    for ReportItem { lease, action } in items {
        if let ReportAction::Renew { progress, .. } = action
            && let Some(length) = progress
                .as_ref()
                .map(Vec::len)
                .filter(|length| *length > SMALL_PROGRESS)
        {
            let state = api.replica.memory();
            let live = state
                .leases_on(&lease.execution)
                .find(|live| live.fencing_token == lease.fencing_token);
            if let Some(live) = live.filter(|live| length > live.progress.len()) {
                let growth = length - live.progress.len();
                if usage.admit_progress(&state, live.tenant, growth, pending) {
                    permits.push(pool.charge(&None, growth));
                    continue;
                }
                *progress = None;
                dropped += 1;
            }
        }
    }
    let warning = (dropped > 0).then(|| {
        let detail = format!(
            "the progress of {dropped} jobs was not stored, because the memory for leases is used up; send less \
             progress, or raise memory_limit"
        );
        tracing::warn!("{detail}");
        Warning { code: "progress_not_stored".to_owned(), detail }
    });
    (warning, permits)
}
