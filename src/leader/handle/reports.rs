//! Encodes workers' reports as commands that each fit into a log entry.

use crate::command_queues::EncodedCommand;
use crate::pacing::PacingKey;
use crate::row_weight::{split_endings, tenant_of_lease};
use crate::{Leader, Unavailable};
use punctual_base::ids::{ExecutionId, WorkerId};
use punctual_model::command::leases::{
    ITEMS_MAX, LeaseCommand, LeaseRef, ReportAction, ReportItem, ReportLeases,
};
use punctual_model::command::{Actor, Command, Envelope};

/// Encoded reports, and the leases that they end if they are paced.
type PackedReports = (Vec<EncodedCommand>, Vec<(ExecutionId, u64)>);

impl Leader {
    /// Encodes one worker's reports, with the time of their arrival.
    pub(super) fn pack_reports(
        &self,
        worker: &WorkerId,
        items: Vec<ReportItem>,
    ) -> Result<PackedReports, Unavailable> {
        if items.is_empty() {
            return Ok(PackedReports::default());
        }
        let received_at = Some(self.timestamp());
        let split = |items| split_endings(&self.shared, items, ended_lease);
        let parts: Vec<_> = chunked(items).into_iter().flat_map(split).collect();
        let pacing = self.pacing_of(&parts);
        let paced = parts.iter().filter(|_| pacing.is_some());
        let paced_endings = paced.flat_map(|(items, _)| ended_by(items)).collect();
        let one = |(items, weight): (Vec<ReportItem>, usize)| {
            let report = ReportLeases {
                worker: worker.clone(),
                items,
            };
            let envelope = Envelope {
                actor: Actor::Leader,
                reason: None,
                request_id: None,
                received_at,
                idempotency: None,
                command: Command::Lease(LeaseCommand::Report(report)),
            };
            let mut encoded = EncodedCommand::encode(&envelope).map_err(Unavailable::TooLarge)?;
            encoded.weight += weight;
            encoded.pacing = pacing;
            Ok(encoded)
        };
        let commands: Result<_, Unavailable> = parts.into_iter().map(one).collect();
        Ok((commands?, paced_endings))
    }

    /// Reports of large jobs are paced only if they end every lease that they name. Otherwise a later report could
    /// overtake a renewal or a log.
    fn pacing_of(&self, parts: &[(Vec<ReportItem>, usize)]) -> Option<PacingKey> {
        if parts.iter().map(|(_, weight)| weight).sum::<usize>() < self.shared.settings.paced_weight
        {
            return None;
        }
        let mut items = parts.iter().flat_map(|(items, _)| items);
        let ended: Vec<_> = items.clone().filter_map(ended_lease).collect();
        let goes_on =
            |item: &ReportItem| ended_lease(item).is_none() && !ended.contains(&&item.lease);
        if items.clone().any(goes_on) {
            return None;
        }
        let tenant = items.find_map(|item| tenant_of_lease(&self.shared.replica, &item.lease));
        tenant.map(PacingKey::Reports)
    }
}

/// Maximum estimated size of the reports in one command.
const REPORT_BYTES: usize = 200 * 1024;

/// Splits reports so that each command stays within the limits on items and bytes.
fn chunked(items: Vec<ReportItem>) -> Vec<Vec<ReportItem>> {
    if items.len() <= ITEMS_MAX && items.iter().map(report_len).sum::<usize>() <= REPORT_BYTES {
        return vec![items];
    }
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    let mut bytes = 0;
    for item in items {
        let len = report_len(&item);
        if chunk.len() >= ITEMS_MAX || (bytes + len > REPORT_BYTES && !chunk.is_empty()) {
            chunks.push(std::mem::take(&mut chunk));
            bytes = 0;
        }
        bytes += len;
        chunk.push(item);
    }
    chunks.push(chunk);
    chunks
}

/// Returns the execution id and fencing token of each lease that these reports end.
pub(super) fn ended_by(items: &[ReportItem]) -> Vec<(ExecutionId, u64)> {
    let name = |lease: &LeaseRef| (lease.execution.clone(), lease.fencing_token);
    items.iter().filter_map(ended_lease).map(name).collect()
}

fn ended_lease(item: &ReportItem) -> Option<&LeaseRef> {
    let goes_on = matches!(
        item.action,
        ReportAction::Renew { .. } | ReportAction::Log(_)
    );
    (!goes_on).then_some(&item.lease)
}

fn report_len(item: &ReportItem) -> usize {
    256 + match &item.action {
        ReportAction::Renew { progress, .. } => progress.as_ref().map_or(0, Vec::len),
        ReportAction::Complete { result, .. } => result.len(),
        ReportAction::Log(chunk) => chunk.compressed.len(),
        ReportAction::Fail { error, .. } => error.len(),
        ReportAction::Release { reason, .. } => reason.as_ref().map_or(0, String::len),
    }
}
