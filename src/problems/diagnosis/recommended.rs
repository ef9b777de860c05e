//! Applies the recommended rules, which hold back the messages about what a user has declared normal, and about reboots.
//! Such problems are still listed, as pending.

use super::{Diagnosis, Finding, HUNG_MIN, LATE_IF_BUSY, latest_time};
use crate::symptom::{Lack, Skip};
use crate::workers::GONE_AFTER;
use crate::{Symptom, stored_error};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::problem::ProblemCause;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};

/// Runs that are lost over a longer time show an outage, not a reboot.
const REBOOT_MAX: Millis = Millis::minutes(15);
/// The next run makes up for a lost one only if it is due within this time. A lost nightly backup needs a person.
const NEXT_RUN_WITHIN: Millis = Millis::hours(1);

/// The time between the schedule's latest time and its next.
fn period(status: &ScheduleStatus) -> Option<Millis> {
    let next = status.next?.nominal_at.shifted(status.offset);
    Some(next.since(latest_time(status)?))
}

impl Diagnosis<'_> {
    /// Until when channels should not hear of `found`. `None` if no rule applies.
    pub(super) fn tolerated_until(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        found: &Finding,
    ) -> Option<Timestamp> {
        let job = &row.spec.template;
        let threshold = job.notify.as_ref().and_then(|it| it.after_failures);
        let threshold =
            threshold.filter(|_| !matches!(status.state, ScheduleState::Completed { .. }));
        let failures = status.failures_in_row;
        let is_served = || matches!(self.lack(row.tenant, row.queue, job), Lack::Ended);
        let (away_since, last_lost, is_back) = match (found.cause, &found.description.symptom) {
            (ProblemCause::Failed, _) if Some(failures) < threshold => return Some(Timestamp::MAX),
            // Retries can go on for days, in which the count of failed runs does not rise. So each scheduled time that
            // passes counts as a failure.
            (ProblemCause::Retrying, _) if Some(failures.saturating_add(1)) < threshold => {
                let left = threshold? - failures - 1;
                let allowed =
                    period(status).map_or(HUNG_MIN, |it| Millis(it.0.saturating_mul(left.into())));
                return Some(found.since.plus(allowed.min(HUNG_MIN)));
            }
            (_, Symptom::BlocksRuns { age, .. })
                if Some(*age) <= job.timeouts.attempt.or(job.timeouts.total) =>
            {
                return Some(Timestamp::MAX);
            }
            (_, Symptom::LostContact { .. }) => return Some(found.since.plus(LATE_IF_BUSY)),
            (_, Symptom::Skipped(Skip::Misfire)) => (found.since, found.missed_at?, true),
            (ProblemCause::NoWorker, Symptom::Expired(_)) => {
                (found.since, found.missed_at?, is_served())
            }
            // A host that goes down during a job leaves a lease behind, so its queue looks busy.
            (ProblemCause::Expired, Symptom::Expired(_))
                if !self.was_served(row.tenant, row.queue, job, found.since) =>
            {
                (found.since, found.missed_at?, is_served())
            }
            (_, Symptom::MissedHost(host)) => {
                let miss = status.evidence.as_ref()?.miss.as_ref()?;
                (
                    found.since,
                    miss.due_at.shifted(status.offset),
                    self.workers?.has_host(host, self.now),
                )
            }
            // A job that crashes its worker looks the same, so a second failure is sent.
            (_, Symptom::Failed { count: 1 })
                if stored_error::is_interruption(&found.description.error) =>
            {
                let run = status
                    .recent
                    .iter()
                    .find(|it| Some(&it.execution) == found.execution.as_ref());
                (
                    run.map_or(found.since, |it| it.finished_at),
                    found.missed_at?,
                    is_served(),
                )
            }
            _ => return None,
        };
        let next = status.next?.nominal_at.shifted(status.offset);
        // While the next run is open, `next` is already the one after it.
        let is_soon = next.since(last_lost) <= NEXT_RUN_WITHIN
            || (!status.open.is_empty() && next.since(self.now) <= NEXT_RUN_WITHIN);
        if !is_soon || last_lost.since(found.since) > REBOOT_MAX {
            return None;
        }
        let reconnected_at = self.reader.cluster.took_office_at.plus(GONE_AFTER);
        Some(if is_back {
            Timestamp::MAX
        } else {
            away_since.plus(LATE_IF_BUSY).max(reconnected_at)
        })
    }
}
