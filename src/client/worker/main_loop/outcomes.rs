//! Handles the server's responses to reports: retries them, counts the outcomes and starts the hooks.

use tokio::time::Instant;

use super::WorkerLoop;
use crate::Error;
use crate::worker::renew::set_reporting;
use crate::worker::report::{ReportBatch, reference};
use crate::worker::successes::is_retried;
use crate::worker::{Handler, Work};
use punctual_wire::{ExecutionState, ReportItem, ReportResult, ReportResults, ReportStatus};

impl<H: Handler> WorkerLoop<H> {
    pub(super) fn on_report(
        &mut self,
        (reports, answer): (ReportBatch, Result<ReportResults, Error>),
    ) {
        let now = Instant::now();
        match answer {
            Ok(answer) => {
                self.report_backoff.reset();
                self.settle(&reports, &answer.results);
                if answer.drain {
                    self.begin_drain();
                }
            }
            Err(error) => {
                tracing::warn!(%error, reports = reports.len(), "could not report job outcomes; retrying");
                set_reporting(&self.table, reports.references(), false);
                let dropped = if self.may_accept_later(&error) {
                    self.report_at = now + self.report_backoff.next(error.retry_after());
                    self.reports.put_back(reports, now)
                } else {
                    self.reports.on_rejected(reports, now)
                };
                self.give_up(&dropped);
            }
        }
    }

    /// Whether the error is unrelated to the reports' content, so that they can be retried unchanged.
    fn may_accept_later(&self, error: &Error) -> bool {
        match error.status() {
            Some(401) if self.calls.rereads_token() => true,
            // The request exceeded a proxy's body limit, so it must be split rather than repeated.
            Some(413) => false,
            Some(status) if !(400..500).contains(&status) => true,
            _ => error.is_transient() || error.is_foreign(),
        }
    }

    pub(super) fn settle(&mut self, reports: &ReportBatch, results: &[ReportResult]) {
        for (report, result) in reports.iter().zip(results) {
            self.close(report, result);
            if !is_retried(result) {
                self.table.successes.forget(report);
            }
            match (result.status, result.state) {
                (ReportStatus::LeaseLost, _) => {
                    self.summary.lost += 1;
                    let reason = result.reason.as_deref().unwrap_or("unknown");
                    tracing::warn!(
                        execution = report.execution_id,
                        reason,
                        "a job's outcome was not recorded, because its lease had already ended"
                    );
                }
                (ReportStatus::Ok, Some(ExecutionState::Succeeded)) => self.summary.succeeded += 1,
                (ReportStatus::Ok, Some(ExecutionState::Ready | ExecutionState::Waiting)) => {
                    self.summary.released += 1;
                }
                (ReportStatus::Ok, _) => self.summary.failed += 1,
            }
        }
    }

    pub(super) fn give_up(&mut self, dropped: &[ReportItem]) {
        for report in dropped {
            tracing::error!(
                execution = report.execution_id,
                "gave up reporting a job's outcome"
            );
            self.close(report, &ReportResult::default());
            self.summary.lost += 1;
        }
    }

    fn close(&mut self, report: &ReportItem, response: &ReportResult) {
        if let Some(held) = self.table.remove(&reference(report)) {
            self.hooks
                .start(&mut self.running_hooks, &Work { held }, report, response);
        }
    }
}
