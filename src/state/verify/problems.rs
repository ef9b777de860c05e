//! Checks that the problem index lists exactly the schedules and executions whose rows say so.

use super::{StateVerifier, row_name};
use punctual_base::fault::Fault;
use punctual_model::alert::HeardProblem;
use punctual_model::execution::Execution;
use punctual_model::problem::{Acknowledgement, FailedJobs};
use punctual_model::schedule::{ScheduleState, ScheduleStatus};
use punctual_store::keys::ProblemRow;
use punctual_store::{Family, keys};

impl StateVerifier<'_> {
    pub(super) fn problem_row(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        let (tenant, name) = (
            key.get(1..5).unwrap_or_default(),
            key.get(6..).unwrap_or_default(),
        );
        let owner = |tag: u8| [&[tag], tenant, name].concat();
        let is = |kind: ProblemRow| key.get(5) == Some(&(kind as u8));
        let is_owned = if is(ProblemRow::Acknowledgement) {
            return self
                .decode::<Acknowledgement>(Family::Live, key, bytes)
                .map(drop);
        } else if is(ProblemRow::FailedJobs) {
            return self
                .decode::<FailedJobs>(Family::Live, key, bytes)
                .map(drop);
        } else if is(ProblemRow::Heard) {
            return self
                .decode::<HeardProblem>(Family::Live, key, bytes)
                .map(drop);
        } else if is(ProblemRow::Backlog) {
            true
        } else if is(ProblemRow::MissedHost) {
            let name = String::from_utf8_lossy(name);
            let (host, schedule) = name.split_once('\0').unwrap_or_default();
            let key = [&[keys::STATUS], tenant, schedule.as_bytes()].concat();
            let status: Option<ScheduleStatus> = self.read(Family::Live, &key)?;
            let evidence = status.and_then(|it| it.evidence);
            evidence.is_some_and(|it| it.missed_hosts.contains_key(host))
        } else if is(ProblemRow::Paused) {
            let status: Option<ScheduleStatus> = self.read(Family::Live, &owner(keys::STATUS))?;
            status.is_some_and(|it| matches!(it.state, ScheduleState::Paused(_)))
        } else if is(ProblemRow::Schedule) {
            let status: Option<ScheduleStatus> = self.read(Family::Live, &owner(keys::STATUS))?;
            status
                .and_then(|it| it.evidence)
                .is_some_and(|it| it.is_indexed)
        } else {
            let job: Option<Execution> = self.read(Family::Live, &owner(keys::EXECUTION))?;
            job.is_some_and(|job| job.is_watched && crate::problems::execution_key(&job) == key)
        };
        if !is_owned {
            self.problem(
                || row_name(Family::Live, key),
                "this entry of the problem index belongs to nothing",
            );
        }
        Ok(())
    }

    pub(super) fn require_problem_entry(&mut self, key: &[u8]) -> Result<(), Fault> {
        if self.view.get(Family::Live, key)?.is_none() {
            self.problem(
                || row_name(Family::Live, key),
                "this entry of the problem index is missing",
            );
        }
        Ok(())
    }
}
