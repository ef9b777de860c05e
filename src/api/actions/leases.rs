//! Revokes leases for operators, and handles dry runs of workers' reports.

use std::sync::Arc;

use crate::Api;
use crate::actions::{WriteContext, WriteResult, unexpected};
use crate::request::Call;
use punctual_base::ids::WorkerId;
use punctual_model::command::leases::{
    ExpireItem, ITEMS_MAX, LeaseCommand, ReportItem, ReportLeases, RevokeCause, RevokeLeases,
};
use punctual_model::command::outcome::{Outcome, ReportResult};
use punctual_model::command::{Command, Envelope};
use punctual_validate::problem::Error;

/// The result of revoking leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevokeResult {
    /// The number of active leases that were ended.
    pub count: u32,
    /// Log index of the last entry written, or 0 if there was none.
    pub index: u64,
}

/// Dry-runs a worker's reports on its leases, and returns the result of each. Real reports take a faster path to the
/// leader.
pub async fn dry_run_reports(
    api: &Arc<Api>,
    call: &Call,
    worker: WorkerId,
    items: Vec<ReportItem>,
) -> Result<Vec<ReportResult>, Error> {
    let command = ReportLeases { worker, items }.into();
    let done = api
        .submit_or_fail(call, &WriteContext::unkeyed(None), command)
        .await?;
    match done.outcome {
        Outcome::Reported(results) => Ok(results),
        other => Err(unexpected(&other)),
    }
}

/// Revokes leases. Each counts as a lost lease for its execution. Leases that have already ended are skipped.
///
/// # Errors
/// Any write error. Some of the leases may have been revoked by then.
pub async fn revoke_leases(
    api: &Arc<Api>,
    call: &Call,
    items: &[ExpireItem],
    purpose: &WriteContext,
) -> Result<RevokeResult, Error> {
    let revoke = |(index, items): (usize, &[ExpireItem])| -> Envelope {
        let command = LeaseCommand::Revoke(RevokeLeases {
            cause: RevokeCause::Operator,
            items: items.to_vec(),
        });
        api.envelope(call, &purpose.item(index), Command::Lease(command))
    };
    // A repeat must not revoke the leases that the jobs have got since.
    let mut answers = Vec::new();
    while let Some(stored) = api.stored_outcome(purpose.item(answers.len()).key, "")? {
        answers.push(WriteResult::of(stored));
    }
    if answers.is_empty() && !items.is_empty() {
        let commands = items.chunks(ITEMS_MAX).enumerate().map(revoke).collect();
        answers = api.submit_all(call, commands).await?;
    }
    let mut revoked = RevokeResult::default();
    for answer in answers {
        let done = answer?;
        let Outcome::Processed { done: count } = done.outcome else {
            return Err(unexpected(&done.outcome));
        };
        revoked.count = revoked.count.saturating_add(count);
        revoked.index = revoked.index.max(done.index);
    }
    Ok(revoked)
}
