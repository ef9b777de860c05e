//! Models schedules that run after other schedules. A schedule's children are found by scanning all schedules.

use std::collections::{BTreeMap, VecDeque};

use super::executions::{NewExecution, TenantAndId};
use super::firing::occurrence_key;
use super::{DAYS_30, HistoryRow, Model, ModelSchedule, class_bucket};
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::batch::Links;
use punctual_model::chain::{ChainRun, Join, ParentReason, ParentRun, ParentSkip, ParentState};
use punctual_model::command::outcome::Refusal;
use punctual_model::dependency::RunIf;
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::history::LedgerRow;
use punctual_model::schedule::{Schedule, ScheduleSpec, ScheduleState, SkipReason, SkipRecord};

/// How long a run waits for its parents, and how long a skipped one waits for a replay.
const WAIT: Millis = Millis::days(30);

/// Selects which chained schedules start tracking a scheduled time when their parent schedule reports it.
#[derive(Clone, Copy, PartialEq)]
enum JoinCreation {
    Nobody,
    /// Only schedules that list the reporting parent first.
    First,
    All,
}

pub(super) fn parents(spec: &ScheduleSpec) -> &[ScheduleId] {
    spec.rule.parents().map_or(&[], |(parents, _)| parents)
}

/// Whether the reported parent state `news` replaces the stored state `known`.
fn replaces(news: &ParentState, known: &ParentState) -> bool {
    use ExecutionState::{Cancelled, Succeeded};
    use ParentState::{Ended, Running};
    match (news, known) {
        (_, Ended(_, Succeeded)) => false,
        (Ended(_, Succeeded), _) => true,
        (Ended(id, _), known) => *known == Running(id.clone()),
        (_, Running(_)) => false,
        (Running(_), _) => true,
        (_, Ended(_, state)) => *state == Cancelled,
        _ => true,
    }
}

/// Returns the reason to skip a run whose parents have all ended or are missing, or `None` if it should run.
fn skip_cause(join: &Join, run_if: RunIf) -> Option<ParentSkip> {
    let first = |reason, test: &dyn Fn(&ParentState) -> bool| {
        let (schedule, _) = join.parents.iter().find(|(_, state)| test(state))?;
        let schedule = schedule.clone();
        Some(ParentSkip { schedule, reason })
    };
    let ended_in = |state: &ParentState, ends: &[ExecutionState]| matches!(state, ParentState::Ended(_, end) if ends.contains(end));
    let mut states = join.parents.iter().map(|(_, state)| state);
    let failures = [ExecutionState::DeadLettered, ExecutionState::Expired];
    let has_not_run = |state: &ParentState| !matches!(state, ParentState::Ended(..));
    match (states.clone().find(|state| has_not_run(state)), run_if) {
        (Some(ParentState::Awaited), _) => first(ParentReason::Missing, &has_not_run),
        (Some(_), _) => first(ParentReason::Skipped, &has_not_run),
        (None, RunIf::Succeeded) => first(ParentReason::Failed, &|state| {
            !ended_in(state, &[ExecutionState::Succeeded])
        }),
        (None, RunIf::Failed) if !states.any(|state| ended_in(state, &failures)) => {
            first(ParentReason::NotFailed, &|_| true)
        }
        (None, _) => None,
    }
}

impl Model {
    /// The schedules that run after `parent`, by name.
    pub(super) fn children(&self, tenant: u32, parent: &ScheduleId) -> Vec<Schedule> {
        let rows = self.schedules.values().map(|planned| &planned.row);
        rows.filter(|row| row.tenant.0 == tenant && parents(&row.spec).contains(parent))
            .cloned()
            .collect()
    }

    /// Rejects a definition that creates a cycle. Follower limits are not modelled, because generated tests never reach
    /// them.
    pub(super) fn check_cycle(
        &self,
        tenant: u32,
        id: &ScheduleId,
        spec: &ScheduleSpec,
    ) -> Result<(), Refusal> {
        // Each path leads from a descendant up to `id`.
        let mut paths = VecDeque::from([vec![id.clone()]]);
        while let Some(path) = paths.pop_front() {
            if parents(spec).contains(&path[0]) {
                let path = [vec![id.clone()], path].concat();
                return Err(Refusal::ScheduleCycle { path });
            }
            let children = self.children(tenant, &path[0]).into_iter();
            paths.extend(children.map(|child| [vec![child.id], path.clone()].concat()));
        }
        Ok(())
    }

    // ---- reports from parents ----

    fn report_to_children(
        &mut self,
        (tenant, parent): (u32, &ScheduleId),
        run: &ChainRun,
        news: &ParentState,
        opens: JoinCreation,
    ) {
        for child in self.children(tenant, parent) {
            let name = (tenant, run.join_name(&child.id));
            let all = parents(&child.spec);
            let may_open =
                opens == JoinCreation::All || (opens == JoinCreation::First && all[0] == *parent);
            let cursor = self.schedules[&(tenant, child.id.to_string())]
                .status
                .cursor;
            let is_its_time = run.nominal_at().is_none_or(|at| at > cursor);
            let new = (may_open && is_its_time).then(|| Join::new(&child, run.clone(), self.now));
            let Some(mut join) = self.joins.get(&name).cloned().or(new) else {
                continue;
            };
            match join.parents.iter().position(|(id, _)| id == parent) {
                Some(at) if replaces(news, &join.parents[at].1) => {
                    join.parents[at].1 = news.clone()
                }
                Some(_) => continue,
                None => join.parents.push((parent.clone(), news.clone())),
            }
            join.due_key = self.step_key(join.due_key, Some(self.now));
            self.joins.insert(name, join);
        }
    }

    fn report_run(&mut self, row: &Execution, news: &ParentState, opens: JoinCreation) {
        if let Some(occurrence) = row.run_of() {
            let parent = (row.tenant.0, &occurrence.schedule);
            self.report_to_children(parent, &ChainRun::of(row), news, opens);
        }
    }

    pub(super) fn report_start(&mut self, row: &Execution) {
        let opens = match row.cause {
            Cause::Due | Cause::CatchUp | Cause::Triggered => JoinCreation::All,
            _ => JoinCreation::Nobody,
        };
        self.report_run(row, &ParentState::Running(row.id.clone()), opens);
    }

    pub(super) fn report_end(&mut self, row: &Execution) {
        let news = ParentState::Ended(row.id.clone(), row.state);
        self.report_run(row, &news, JoinCreation::Nobody);
    }

    /// As at feature level 3. From level 5, a time that a clock change drops is reported too.
    pub(super) fn report_skip(&mut self, row: &Schedule, record: &SkipRecord) {
        if !matches!(record.reason, SkipReason::DstGap | SkipReason::Superseded) {
            let news = ParentState::Skipped(record.to, record.count);
            self.report_no_run(row, &ChainRun::At(record.from), &news, record.count);
        }
    }

    fn report_no_run(&mut self, row: &Schedule, run: &ChainRun, news: &ParentState, count: u64) {
        let opens = if count == 1 {
            JoinCreation::All
        } else {
            JoinCreation::First
        };
        self.report_to_children((row.tenant.0, &row.id), run, news, opens);
    }

    // ---- deciding whether a chained run starts ----

    /// Whether the schedule `parent`, which has not reported yet, may still run for the scheduled time or manual
    /// trigger `run`.
    fn may_come(&self, tenant: u32, parent: &ScheduleId, run: &ChainRun) -> bool {
        let Some(planned) = self.schedules.get(&(tenant, parent.to_string())) else {
            return false;
        };
        if let Some(above) = parents(&planned.row.spec).first() {
            let join = self.joins.get(&(tenant, run.join_name(parent)));
            return join.is_some_and(|join| join.skipped_at.is_none())
                || self.may_come(tenant, above, run);
        }
        let next = planned.status.next;
        next.is_some_and(|next| Some(next.nominal_at) <= run.nominal_at())
    }

    pub(super) fn step_join(&mut self, name: &TenantAndId) {
        let mut join = self.joins.remove(name).expect("there");
        let child = (name.0, join.schedule.to_string());
        let planned = self.schedules.get(&child).cloned();
        let Some(mut planned) = planned.filter(|p| p.row.incarnation == join.incarnation) else {
            return;
        };
        let spec = planned.row.spec.clone();
        let Some((all, run_if)) = spec.rule.parents() else {
            return;
        };
        match_parents(&mut join, all);
        for (_, state) in &mut join.parents {
            if matches!(state, ParentState::Running(id) if !self.open.contains_key(&(name.0, id.to_string())))
            {
                *state = ParentState::Awaited;
            }
        }
        let age = self.now.since(join.created_at);
        let is_expected = |(id, state): &(ScheduleId, ParentState)| match state {
            ParentState::Awaited => age < WAIT && self.may_come(name.0, id, &join.run),
            state => matches!(state, ParentState::Running(_)),
        };
        match &join.parents[0].1 {
            ParentState::Awaited if !is_expected(&join.parents[0]) => return,
            ParentState::Skipped(..) => {}
            _ if join.parents.iter().any(is_expected) => {
                let mut expected = join.parents.iter().filter(|parent| is_expected(parent));
                let is_awaited = expected.any(|(_, state)| *state == ParentState::Awaited);
                let pause = if is_awaited { age.0 / 2 } else { u64::MAX };
                let at = self.now.plus(Millis(pause.clamp(10_000, 3_600_000)));
                return self.keep_join(name, join, at);
            }
            _ => {}
        }
        match skip_cause(&join, run_if) {
            Some(why) => self.skip_for_parent(name, &mut planned, join, why),
            None => self.run_after_parents(&mut planned, &join),
        }
        self.schedules.insert(child, planned);
    }

    fn keep_join(&mut self, name: &TenantAndId, mut join: Join, at: Timestamp) {
        join.due_key = self.step_key(None, Some(at));
        self.joins.insert(name.clone(), join);
    }

    /// Returns the history key that records the scheduled time `at` as skipped because of a parent schedule.
    /// `written_at` is when the skip was recorded.
    fn parent_skip_key(planned: &ModelSchedule, written_at: Timestamp, at: Timestamp) -> Vec<u8> {
        let bucket = class_bucket(DAYS_30, written_at);
        [occurrence_key(planned, DAYS_30, bucket, at), vec![6]].concat()
    }

    fn skip_for_parent(
        &mut self,
        name: &TenantAndId,
        planned: &mut ModelSchedule,
        mut join: Join,
        why: ParentSkip,
    ) {
        let is_final = matches!(join.parents[0].1, ParentState::Skipped(..));
        let is_blocked = join.parents.iter().any(|p| p.1 == ParentState::Blocked);
        let can_change = why.reason == ParentReason::Failed || is_blocked;
        let until = join.skipped_at.unwrap_or(self.now).plus(WAIT);
        let is_kept = can_change && !is_final && self.now < until;
        let at = join.run.nominal_at();
        let (to, count) = match join.parents[0].1 {
            ParentState::Skipped(to, count) => (to, count),
            _ => (at.unwrap_or(self.now), 1),
        };
        if let (Some(at), None) = (at, join.skipped_at) {
            let record = SkipRecord {
                to,
                count,
                parent: Some(Box::new(why)),
                ..SkipRecord::single(at, SkipReason::Superseded, None)
            };
            let incarnation = planned.row.incarnation;
            let row = HistoryRow::Occurrence(LedgerRow::Skipped {
                incarnation,
                record,
            });
            let key = Self::parent_skip_key(planned, self.now, at);
            self.history.insert(key, row);
            self.event("schedule.skipped", &(name.0, planned.row.id.to_string()));
            planned.status.parent_skips += count;
        }
        let news = match is_kept {
            _ if join.skipped_at.is_some() => None,
            true => Some(ParentState::Blocked),
            false => at.map(|_| ParentState::Skipped(to, count)),
        };
        if let Some(news) = news {
            self.report_no_run(&planned.row, &join.run, &news, count);
        }
        if is_kept {
            join.skipped_at.get_or_insert(self.now);
            self.keep_join(name, join, until);
        }
    }

    fn run_after_parents(&mut self, planned: &mut ModelSchedule, join: &Join) {
        let at = join.run.nominal_at();
        if let (Some(at), Some(written_at)) = (at, join.skipped_at) {
            let key = Self::parent_skip_key(planned, written_at, at);
            self.history.remove(&key);
            planned.status.parent_skips -= 1;
        }
        if let (Err((reason, blocker)), Some(at)) = (self.create_child_run(planned, join), at) {
            planned.status.last_skip = None;
            self.skip(planned, &SkipRecord::single(at, reason, blocker));
            planned.status.last_skip = None;
        }
    }

    fn create_child_run(
        &mut self,
        planned: &mut ModelSchedule,
        join: &Join,
    ) -> Result<(), (SkipReason, Option<ExecutionId>)> {
        if matches!(planned.status.state, ScheduleState::Paused(_)) {
            return Err((SkipReason::Paused, None));
        }
        let policy = planned.row.spec.overlap.policy;
        let admitted = planned.admits(policy);
        let buffered = admitted.map_err(|blocker| (SkipReason::Overlap, Some(blocker)))?;
        let parent_run = |(schedule, state): &(ScheduleId, ParentState)| match state {
            ParentState::Ended(execution, _) => ParentRun {
                schedule: schedule.clone(),
                execution: execution.clone(),
            },
            _ => panic!("{schedule} has not ended"),
        };
        let (cause, started_by) = match &join.run {
            ChainRun::At(_) => (Cause::Due, None),
            ChainRun::Manual(root) => (Cause::Triggered, Some(root.clone())),
        };
        let links = Links {
            each: planned.row.spec.each,
            parents: join.parents.iter().map(parent_run).collect(),
            started_by,
            ..Links::default()
        };
        let created = self.create(NewExecution {
            tenant: planned.row.tenant.0,
            queue: planned.row.queue.0,
            occurrence: Some(planned.occurrence(join.run.nominal_at())),
            cause,
            template: planned.row.spec.template.clone(),
            due_at: self.now,
            buffered,
            links: Some(Box::new(links)),
            ..NewExecution::default()
        });
        let id = created.map_err(|_| (SkipReason::Quota, None))?;
        planned.status.open.push(id);
        planned.status.last_skip = None;
        planned.status.created_count += u64::from(cause == Cause::Due);
        if buffered {
            self.enter_buffer(planned, policy);
        }
        Ok(())
    }
}

/// Updates a chained run's list of parent states to match the schedule's current parents, `all`.
fn match_parents(join: &mut Join, all: &[ScheduleId]) {
    let mut known: BTreeMap<_, _> = std::mem::take(&mut join.parents).into_iter().collect();
    for id in all {
        let state = known.remove(id).unwrap_or(ParentState::Awaited);
        join.parents.push((id.clone(), state));
    }
}
