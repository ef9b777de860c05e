//! Finds the runs that the backfill of a chain needs for one scheduled time.
//!
//! These are the named schedule, its descendants, and any other parent of those that has no successful or open run. The
//! leader finds them because only it can compute a schedule's times. The state machine then runs them in the order of
//! the chain.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::rule_cache::RuleCache;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::limits::CHAIN_REACH;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_model::execution::ExecutionState;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::lists::ListReader;
use punctual_state::replica::Replica;

/// A schedule and one of its scheduled times.
type ScheduledRun = (ScheduleId, Timestamp);

/// Reads the chains of one tenant. Its methods block on the disk.
pub(crate) struct ChainReader<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) rules: &'a RuleCache,
    pub(crate) tenant: (TenantNo, &'a TenantId),
    /// The current time as schedule rules see it. Later runs are not backfilled, because they will fire normally.
    pub(crate) now: Timestamp,
}

impl ChainReader<'_> {
    fn schedule(&self, id: &ScheduleId) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
        self.replica.read().schedule(self.tenant.0, id)
    }

    /// Returns the rule that defines a schedule's times. A chained schedule inherits it from the top of its chain.
    pub(crate) fn rule(&self, id: &ScheduleId) -> Result<Option<Arc<CompiledRule>>, Fault> {
        let Some((source, status)) = self.replica.read().time_source(self.tenant.0, id)? else {
            return Ok(None);
        };
        let calendars = Arc::clone(&self.replica.memory().calendar_data);
        let rule = self
            .rules
            .compiled(&calendars, self.tenant.1, &source, status.basis);
        let failed =
            |why: &String| tracing::error!(%id, "cannot compute the schedule's times: {why}");
        Ok(rule.inspect_err(failed).ok())
    }

    /// Returns a schedule's past scheduled times within `window` of `at`, newest first. Returns at most one more than a
    /// backfill may run.
    fn times_near(
        &self,
        id: &ScheduleId,
        at: Timestamp,
        window: Millis,
    ) -> Result<Vec<Timestamp>, Fault> {
        let Some(rule) = self.rule(id)? else {
            return Ok(Vec::new());
        };
        let before = |end: &Timestamp| rule.prev(*end).map(|fire| fire.nominal);
        let end = at.plus(window).min(self.now).plus(Millis(1));
        let times = std::iter::successors(before(&end), before);
        let near = times.take_while(|time| *time >= at.minus(window));
        Ok(near.take(CHAIN_REACH.longest() + 1).collect())
    }

    fn has_succeeded_or_is_open(&self, run: &ScheduledRun) -> Result<bool, Fault> {
        let (id, at) = run;
        let recent = self.schedule(id)?.map(|(_, status)| status.recent);
        let mut recent = recent.into_iter().flatten();
        if recent.any(|run| run.nominal_at == Some(*at) && run.state == ExecutionState::Succeeded) {
            return Ok(true);
        }
        self.has_result_or_is_open(run)
    }

    /// Whether the run is open, or succeeded and is still in the history. Only the history stores a run's result.
    fn has_result_or_is_open(&self, (id, at): &ScheduledRun) -> Result<bool, Fault> {
        let listing = ListReader::of(self.replica);
        let found = listing.succeeded_or_open(self.tenant.0, id, &(*at..at.plus(Millis(1))))?;
        Ok(!found.is_empty())
    }

    /// Returns the parent schedules' runs that the given run depends on.
    fn parents(&self, (id, at): &ScheduledRun) -> Result<Vec<ScheduledRun>, Fault> {
        let Some((schedule, _)) = self.schedule(id)? else {
            return Ok(Vec::new());
        };
        let (rule, mut found) = (&schedule.spec.rule, Vec::new());
        for (position, parent) in rule.parent_ids().iter().enumerate() {
            let times = self.times_near(parent, *at, rule.parent_window(position))?;
            found.extend(times.first().map(|time| (parent.clone(), *time)));
        }
        Ok(found)
    }

    /// Returns the child schedules' runs that depend on `run`.
    fn children(&self, run: &ScheduledRun) -> Result<Vec<ScheduledRun>, Fault> {
        let followers = self.replica.memory().followers_of(self.tenant.0, &run.0);
        let mut found = Vec::new();
        for id in followers {
            let Some((child, _)) = self.schedule(&id)? else {
                continue;
            };
            let rule = &child.spec.rule;
            let position = rule.parent_ids().iter().position(|id| *id == run.0);
            let window = rule.parent_window(position.unwrap_or_default());
            for time in self.times_near(&id, run.1, window)? {
                if self.times_near(&run.0, time, window)?.first() == Some(&run.1) {
                    found.push((id.clone(), time));
                }
            }
        }
        Ok(found)
    }

    /// Returns all runs in the chain that a backfill of `named` needs. Stops once their number exceeds the limit; the
    /// state machine then rejects the backfill.
    pub(crate) fn runs(
        &self,
        named: ScheduledRun,
        skip_succeeded: bool,
    ) -> Result<Vec<ScheduledRun>, Fault> {
        let mut seen = BTreeSet::from([named.clone()]);
        let (mut left, mut runs) = (VecDeque::from([named]), Vec::new());
        let fits = |runs: &Vec<ScheduledRun>| runs.len() <= CHAIN_REACH.longest();
        while fits(&runs)
            && let Some(run) = left.pop_front()
        {
            let children = self.children(&run)?.into_iter();
            left.extend(children.filter(|child| seen.insert(child.clone())));
            if !(skip_succeeded && self.has_succeeded_or_is_open(&run)?) {
                runs.push(run);
            }
        }
        let is_done = |parent: &ScheduledRun| match skip_succeeded {
            true => self.has_succeeded_or_is_open(parent),
            false => self.has_result_or_is_open(parent),
        };
        let mut left = VecDeque::from(runs.clone());
        while fits(&runs)
            && let Some(run) = left.pop_front()
        {
            for parent in self.parents(&run)? {
                if seen.insert(parent.clone()) && !is_done(&parent)? {
                    left.push_back(parent.clone());
                    runs.push(parent);
                }
            }
        }
        Ok(runs)
    }
}
