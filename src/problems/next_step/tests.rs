//! Ties each kind of advice to its rows in the table of remedies.

use super::*;
use crate::symptom::Workers;

/// The rows of the table in `tests/remedies` that follow this kind of advice. Advice without a command that changes
/// something has none. There is no wildcard here, so that a new kind of advice does not compile until it has its row.
macro_rules! rows {
    ($($step:pat => [$($row:literal),*],)*) => {
        const ROWS: &[&str] = &[$($($row,)*)*];

        const fn rows_of(step: &NextStep) -> &'static [&'static str] {
            match step {
                $($step => &[$($row),*],)*
            }
        }
    };
}

use NextStep as N;
rows! {
    N::Rerun { resumes: false } => ["failed_recurring", "failed_group", "held_sequences"],
    N::Rerun { resumes: true } => ["paused_itself_recurring", "paused_itself_group"],
    N::RerunOrDiscard(_) => ["failed_one_off"],
    N::RerunExpired(_) => ["expired_one_off"],
    N::ReplayRun { .. } => ["failed_recurring"],
    N::FixRetrying => ["retrying_corrected_after_reading"],
    N::ReplaceOutdated(_) => ["retrying_recurring", "retrying_one_time"],
    N::RetryOvertaken(_) => ["retrying_overtaken"],
    N::ResumeSchedule(_) => ["paused_itself_recurring"],
    N::ResumeOrAcknowledge(_) => ["forgotten_pause"],
    N::StartHost(..) => ["missed_host", "missed_host_retired"],
    N::TestChannel(_) => ["failing_channel"],
    N::Resume(Scope::Cluster) | N::Unblock(Awaited::Resume(Scope::Cluster), _) => ["resume_cluster"],
    N::Resume(Scope::Tenant(_)) | N::Unblock(Awaited::Resume(Scope::Tenant(_)), _) => ["resume_tenant"],
    N::Resume(Scope::Queue(_)) | N::Unblock(Awaited::Resume(Scope::Queue(_)), _) => ["resume_queue"],
    N::Resume(Scope::Kind(_)) | N::Unblock(Awaited::Resume(Scope::Kind(_)), _) => ["resume_kind"],
    N::Resume(Scope::Key(_)) | N::Unblock(Awaited::Resume(Scope::Key(_)), _) => ["resume_key"],
    N::CheckLostWorker(_) => ["lost_worker_one_off", "lost_worker_recurring"],
    N::CancelIfStuck(_) => ["hung_one_off", "hung_recurring"],
    N::ReplayHolder(_) => ["held_sequence"],
    N::DiscardHolders(_) => ["held_by_removed_dead_letters"],
    // Both recommend `tzdata put`.
    N::UpdateZoneData | N::Renew(Expiring::ZoneData(_)) => ["old_zone_data"],
    N::Renew(Expiring::Token(_)) => ["expiring_token"],
    N::ResumeBackups(_) => ["backups_switched_off", "uploads_switched_off"],
    // These only add words to other steps.
    N::Then(_) | N::ForExample(_) | N::IfStillNeeded(_) | N::WaitOr(_) | N::RunFewerJobs(_) => [],
    // These name a command that only reads.
    N::CheckProvider(_) | N::WaitForRerun(_) | N::SpeedUp(_) | N::AbortDeletion | N::ShowRun(_) | N::ExplainRun(_) | N::ExplainSchedule(_)
    | N::Inspect(_) | N::ShowRestore | N::ListProblems | N::Renew(Expiring::Calendar(..))
    | N::Unblock(
        Awaited::Worker(Workers { .. }, _) | Awaited::Slot(_) | Awaited::Turn(_) | Awaited::Limit(_) | Awaited::ZeroLimit(_)
        | Awaited::Deletion(_) | Awaited::Access(_) | Awaited::Breaker(_),
        _,
    ) => [],
    // These name no command to run.
    N::LeaveRun(_) | N::RepeatByHand | N::WaitForRetries | N::WaitForGroup | N::FixJob | N::WaitForRun(..) | N::WaitForChain(_)
    | N::StartHosts | N::CheckQueue | N::CheckQueueOrTimeout | N::SuspendCronJob | N::CreateChannel(_) | N::CorrectCalendars
    | N::CheckParent(_) | N::FixParent(..) | N::RaiseQuota | N::AllowTenant | N::ReplayOrDiscard { .. } | N::Resubmit | N::SubmitAgain
    | N::FixLargest | N::CorrectCrontab | N::FreeDisk | N::CheckDisk { .. } | N::FreeMemory(_) | N::ReplaceCertificate
    | N::Renew(Expiring::Certificate(_)) | N::SetPeerAddress | N::StopOneCopy | N::FixBackup => [],
}

#[test]
fn every_kind_of_advice_that_changes_something_has_a_row_in_the_table_of_remedies() {
    let table = include_str!("../../../tests/remedies/rows.py");
    for row in ROWS {
        assert!(table.contains(&format!("\"{row}\": Row(")), "{row}");
    }
    assert!(rows_of(&N::Rerun { resumes: false }).contains(&"failed_recurring"));
}
