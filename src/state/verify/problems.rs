//! Checks that the problem index lists exactly the schedules and executions whose rows say so.

use std::ops::ControlFlow;

use super::{StateVerifier, row_name};
use crate::problems::groups::member_key;
use punctual_base::fault::Fault;
use punctual_base::ids::{Kind, TenantNo};
use punctual_model::alert::HeardProblem;
use punctual_model::execution::Execution;
use punctual_model::problem::{Acknowledgement, FailedJobs, GroupProblems};
use punctual_model::schedule::{ScheduleState, ScheduleStatus};
use punctual_model::sequence::Hold;
use punctual_store::keys::ProblemRow;
use punctual_store::{Direction, Family, KeyRange, keys};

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
        } else if let Some((tenant, group)) = keys::problem_in(key, ProblemRow::Group) {
            let row = self.decode::<GroupProblems>(Family::Live, key, bytes)?;
            match row.zip(Kind::new(group).ok()) {
                Some((row, group)) => self.has_counted_members(tenant, &group, &row)?,
                None => false,
            }
        } else if let Some((number, name)) = keys::problem_in(key, ProblemRow::SetMember) {
            let id = name.rsplit('\0').next().unwrap_or_default();
            let status_key = [&[keys::STATUS], tenant, id.as_bytes()].concat();
            let status: Option<ScheduleStatus> = self.read(Family::Live, &status_key)?;
            match status.and_then(|it| it.evidence?.member) {
                Some(member) if member_key(number, id, &member) == key => {
                    let group = keys::problem(number, ProblemRow::Group, member.group.as_str());
                    let row: Option<GroupProblems> = self.read(Family::Live, &group)?;
                    row.is_some_and(|it| it.sets.contains_key(&member.set))
                }
                _ => false,
            }
        } else if let Some((tenant, name)) = keys::problem_in(key, ProblemRow::HeldSequence) {
            let hold = self.decode::<Hold>(Family::Live, key, bytes)?;
            self.is_held(tenant, name, hold.as_ref())?
        } else if is(ProblemRow::Backlog) {
            true
        } else if is(ProblemRow::MissedHost) {
            let name = String::from_utf8_lossy(name);
            let (host, schedule) = name.split_once('\0').unwrap_or_default();
            let key = [&[keys::STATUS], tenant, schedule.as_bytes()].concat();
            let status: Option<ScheduleStatus> = self.read(Family::Live, &key)?;
            let evidence = status.and_then(|it| it.evidence);
            evidence.is_some_and(|it| it.missed_hosts.contains_key(host))
        } else if is(ProblemRow::Paused) || is(ProblemRow::PausedInGroup) {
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

    fn has_counted_members(
        &self,
        tenant: TenantNo,
        group: &Kind,
        row: &GroupProblems,
    ) -> Result<bool, Fault> {
        for (name, set) in &row.sets {
            let range = KeyRange::prefix(&keys::set_member(tenant, group, name, None));
            let mut count = 0;
            self.view
                .scan(Family::Live, &range, Direction::Forward, &mut |_, _| {
                    count += 1;
                    ControlFlow::Continue(())
                })?;
            if count != set.count {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks that a watched (retried or postponed) execution is in the problem index, unless its
    /// schedule's `watched_runs` lists it.
    pub(super) fn require_watched(&mut self, run: &Execution) -> Result<(), Fault> {
        if let Some(of) = run.run_of() {
            let key = keys::status(run.tenant, &of.schedule);
            let status: Option<ScheduleStatus> = self.read(Family::Live, &key)?;
            let evidence = status.and_then(|it| it.evidence);
            if evidence.is_some_and(|it| it.watched_runs.contains_key(&run.id)) {
                return Ok(());
            }
        }
        self.require_problem_entry(&crate::problems::execution_key(run))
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
