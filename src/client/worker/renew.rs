//! Renews the worker's leases in a background task, which runs until it is dropped.
//!
//! Invariant: a request times out after a sixth of its shortest lease, which leaves time for several retries before
//! that lease ends.

use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::time::Instant;

use super::active_leases::{DueRenewals, LeasePhase, LeaseTable, Stop};
use super::lease_api::LeaseCalls;
use crate::{Backoff, Error};
use punctual_wire::{RenewLeases, ReportStatus};

/// Maximum number of renewals in one request. Even with 16 KiB of progress each, they fit into a request body.
const BATCH_MAX: usize = 400;
/// Minimum timeout of a renewal request.
const TIMEOUT_MIN: Duration = Duration::from_millis(150);

/// Renews leases as they become due. Never returns.
pub(super) async fn renew_all(
    table: Arc<LeaseTable>,
    calls: Arc<dyn LeaseCalls>,
    worker_id: String,
) {
    let (mut backoff, warn_once) = (Backoff::default(), Once::new());
    loop {
        match table.next_renewal() {
            None => table.changed().await,
            Some(at) => tokio::select! {
                biased;
                () = tokio::time::sleep_until(at) => {}
                () = table.changed() => continue,
            },
        }
        if let Some(due) = table.due_renewals(Instant::now(), BATCH_MAX) {
            send(due, calls.as_ref(), &worker_id, &mut backoff, &warn_once).await;
            table.health.set_connected(backoff.failures() == 0);
        }
    }
}

async fn send(
    due: DueRenewals,
    calls: &dyn LeaseCalls,
    worker_id: &str,
    backoff: &mut Backoff,
    warn_once: &Once,
) {
    let body = RenewLeases {
        worker_id: worker_id.to_owned(),
        leases: due.items,
    };
    let progress: Vec<_> = body.leases.iter().map(|l| l.progress.clone()).collect();
    let sent = Instant::now();
    match calls
        .renew_with_warnings(body, (due.shortest / 6).max(TIMEOUT_MIN))
        .await
    {
        Ok((answer, warnings)) => {
            backoff.reset();
            // The warning does not name the jobs, so all progress of this request is sent again.
            let dropped = warnings.iter().find(|it| it.code == "progress_not_stored");
            if let Some(warning) = dropped {
                warn_once.call_once(|| {
                    tracing::warn!("{}; running jobs will send it again", warning.detail)
                });
            }
            for ((held, result), progress) in due.leases.iter().zip(answer.results).zip(progress) {
                match result.status {
                    ReportStatus::Ok => {
                        held.renewed(sent, answer.server_time);
                        if dropped.is_some() && !progress.is_null() {
                            held.resend_progress(progress);
                        }
                        if result.cancel_requested == Some(true) {
                            held.stop(Stop::CancelRequested);
                        }
                    }
                    ReportStatus::LeaseLost => {
                        held.stop(Stop::LeaseLost(result.reason.unwrap_or_default()));
                    }
                }
            }
        }
        Err(error) => {
            let pause = backoff.next(error.retry_after());
            tracing::warn!(%error, leases = due.leases.len(), "leases could not be renewed");
            for (index, (held, progress)) in due.leases.iter().zip(progress).enumerate() {
                let mut unsent = Some(progress).filter(|progress| !progress.is_null());
                if unsent
                    .take_if(|_| may_be_about_progress(&error, index))
                    .is_some()
                {
                    let execution = &held.reference().execution_id;
                    tracing::warn!(
                        execution,
                        "a job's progress update was discarded, because the server rejected it"
                    );
                }
                held.renewal_failed(pause, unsent);
            }
        }
    }
}

/// Whether the progress value of item `index` may have caused the server to reject the whole renewal request. Resending
/// such a value would make all of this worker's leases expire.
fn may_be_about_progress(error: &Error, index: usize) -> bool {
    let Error::Problem(problem) = error else {
        return false;
    };
    let own = format!("/leases/{index}/progress");
    let is_named = problem.errors.iter().any(|wrong| wrong.pointer == own);
    matches!(problem.status, 400 | 413 | 422) && (is_named || problem.errors.is_empty())
}

/// Suspends (`on`) or resumes the renewal of the given leases. A lease is not renewed while its report is in flight.
pub(super) fn set_reporting(
    table: &LeaseTable,
    references: impl Iterator<Item = punctual_wire::LeaseRef>,
    on: bool,
) {
    for reference in references {
        if let Some(held) = table.get(&reference) {
            held.set_phase(if on {
                LeasePhase::Reporting
            } else {
                LeasePhase::Ended
            });
        }
    }
    if !on {
        table.wake();
    }
}
