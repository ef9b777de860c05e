//! Handles the endpoint that shows a chain of schedules, with each schedule's state in one run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use punctual_api::Api;
use punctual_api::chains::{depths, visible};
use punctual_api::reads::{execution_rows, schedule_rows};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::chain::{ChainRun, Join, ParentReason, ParentState};
use punctual_model::command::outcome::Refusal;
use punctual_model::execution::ExecutionState;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::StoredExecution;
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::schedule::occurrence_row_out;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

/// Maximum number of a schedule's newest unfinished executions that are searched for the requested run of the chain.
const OPEN_SEARCHED: usize = 100;

pub(super) fn route() -> Route {
    Route::new("GET", "/v1/tenants/{tenant}/schedules/{schedule}/chain", "getChain", handler!(get, LargeRead))
        .summary(
            "schedules",
            "Shows this schedule with all schedules that run before or after it, and the state of each for one scheduled time (by default the latest).",
        )
        .reads()
        .param("nominal_at", "instant", "Show the run for this scheduled time.")
        .param(
            "execution",
            "string",
            "Show the chain's run that includes this execution. A manually triggered run must be among each schedule's last ten runs.",
        )
        .response::<wire::Chain>(200, "The chain.")
        .errors(&[Code::TenantNotFound, Code::ScheduleNotFound, Code::ExecutionNotFound])
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let chain = api.long_read(move |api| {
        let (row, _) = schedule_rows(&api.replica.read(), &call.tenant()?, &call.schedule()?)?;
        let walk = ChainReader {
            api,
            call: &call,
            tenant: row.tenant,
        };
        let run = match walk.chosen_run()? {
            Some(run) => Some(run),
            None => walk.latest_run(&row.id)?,
        };
        walk.chain(row.id, run.as_ref())
    });
    Reply::json(200, &chain.await?)
}

/// Traverses a chain. It takes the state lock for one schedule at a time, because that lock blocks the state machine.
struct ChainReader<'a> {
    api: &'a Api,
    call: &'a Call,
    tenant: TenantNo,
}

impl ChainReader<'_> {
    fn schedule(&self, id: &ScheduleId) -> Result<Option<(Schedule, ScheduleStatus)>, Error> {
        Ok(visible(
            &self.api.replica.read(),
            &self.call.rights,
            self.tenant,
            id,
        )?)
    }

    fn execution(&self, id: &ExecutionId) -> Result<Option<StoredExecution>, Error> {
        Ok(self.api.replica.read().execution(self.tenant, id)?)
    }

    fn chosen_run(&self) -> Result<Option<ChainRun>, Error> {
        let (call, place) = (self.call, "query:execution");
        let at = call.instant("nominal_at")?;
        let Some(text) = call.param("execution")? else {
            return Ok(at.map(ChainRun::At));
        };
        if at.is_some() {
            return Err(Error::parameter(
                place,
                "cannot be combined with nominal_at; remove one of them",
            ));
        }
        let id = ExecutionId::new(text)
            .map_err(|why| Error::parameter(place, format!("the name {why}")))?;
        let reader = self.api.replica.read();
        let found = execution_rows(&reader, &call.tenant()?, &id)?;
        match call.rights.allows_work_in(&reader, found.execution().queue) {
            true => Ok(Some(ChainRun::of(found.execution()))),
            false => Err(Refusal::ExecutionNotFound.into()),
        }
    }

    /// The latest run of the chain's root schedule, which determines when the schedule `id` runs.
    fn latest_run(&self, id: &ScheduleId) -> Result<Option<ChainRun>, Error> {
        let (mut top, mut next) = (None, Some(id.clone()));
        for _ in 0..limits::CHAIN_SHOWN.max {
            let Some(id) = next else { break };
            let Some((row, status)) = self.schedule(&id)? else {
                break;
            };
            next = row.spec.rule.parent_ids().first().cloned();
            top = Some(status);
        }
        let Some(status) = top else { return Ok(None) };
        let last = status.recent.last();
        let Some(id) = status.open.last().or(last.map(|last| &last.execution)) else {
            return Ok(None);
        };
        Ok(match self.execution(id)? {
            Some(found) => Some(ChainRun::of(found.execution())),
            None => last.and_then(|last| last.nominal_at).map(ChainRun::At),
        })
    }

    fn chain(&self, first: ScheduleId, run: Option<&ChainRun>) -> Result<wire::Chain, Error> {
        let mut chain = wire::Chain::default();
        let (mut seen, mut left) = (BTreeSet::from([first.clone()]), VecDeque::from([first]));
        while chain.schedules.len() < limits::CHAIN_SHOWN.longest()
            && let Some(id) = left.pop_front()
        {
            let mut node = wire::ChainedSchedule::default();
            node.schedule_id = id.to_string();
            "missing".clone_into(&mut node.schedule_state);
            let mut neighbours = self.children(&id, &seen)?;
            if let Some((row, status)) = self.schedule(&id)? {
                let parents = row.spec.rule.parent_ids();
                neighbours.extend_from_slice(parents);
                node.after_schedules = parents.iter().map(ToString::to_string).collect();
                node.run_if = row.spec.rule.parents().map(|(_, run_if)| run_if);
                super::read::state_word(&status.state).clone_into(&mut node.schedule_state);
                if let Some(run) = run {
                    self.fill_state(&mut node, &id, &status, run)?;
                }
            }
            left.extend(neighbours.into_iter().filter(|id| seen.insert(id.clone())));
            chain.schedules.push(node);
        }
        chain.truncated = !left.is_empty();
        sort_by_depth(&mut chain.schedules);
        match run {
            Some(ChainRun::At(at)) => chain.nominal_at = Some(wire::Instant(*at)),
            Some(ChainRun::Manual(id)) => chain.started_by = Some(id.to_string()),
            None => {}
        }
        Ok(chain)
    }

    /// The schedules that run directly after `id` and that the caller can access, except those in `seen`.
    fn children(
        &self,
        id: &ScheduleId,
        seen: &BTreeSet<ScheduleId>,
    ) -> Result<Vec<ScheduleId>, Error> {
        let all = self.api.replica.memory().followers_of(self.tenant, id);
        let mut children = Vec::new();
        for child in all.into_iter().filter(|child| !seen.contains(child)) {
            if self.call.rights.allows_all_queues() || self.schedule(&child)?.is_some() {
                children.push(child);
            }
        }
        Ok(children)
    }

    fn fill_state(
        &self,
        node: &mut wire::ChainedSchedule,
        id: &ScheduleId,
        status: &ScheduleStatus,
        run: &ChainRun,
    ) -> Result<(), Error> {
        let open = status.open.iter().rev().take(OPEN_SEARCHED);
        // Look for a manual run in the schedule's recent outcomes. The history cannot be used: it indexes manual runs
        // by trigger time, which differs for each schedule in a chain.
        let manual = status
            .recent
            .iter()
            .rev()
            .filter(|_| run.nominal_at().is_none());
        for execution in open.chain(manual.map(|outcome| &outcome.execution)) {
            let found = self.execution(execution)?;
            if let Some(found) = found.filter(|found| ChainRun::of(found.execution()) == *run) {
                node.state = Some(found.state().as_str().to_owned());
                node.execution_id = Some(execution.to_string());
                if let StoredExecution::Final(done) = found {
                    node.reason = Some(done.reason.as_str().to_owned());
                }
                return Ok(());
            }
        }
        let join = self.api.replica.read().join(self.tenant, id, run)?;
        if let Some(join) = join.as_ref().filter(|join| join.skipped_at.is_none()) {
            node.state = Some("awaiting_parents".to_owned());
            node.blocked_by = join
                .awaited()
                .map(|(parent, _)| parent.to_string())
                .collect();
            return Ok(());
        }
        let Some(at) = run.nominal_at() else {
            if let Some(join) = join.as_ref().filter(|join| !join.has_run) {
                fill_manual_skip(node, join);
            }
            return Ok(());
        };
        if let Some(row) = ListReader::of(&self.api.replica).occurrence_at(self.tenant, id, at)? {
            let record = occurrence_row_out(&row);
            node.state = Some(
                record
                    .state
                    .map_or("skipped", |state| state.as_str())
                    .to_owned(),
            );
            node.execution_id = record.execution_id;
            node.reason = record.parent_reason.or(record.reason);
            node.blocked_by.extend(record.parent);
        }
        Ok(())
    }
}

/// Marks `node` as skipped in a manual run of its chain. The history does not record such skips, so the reason is
/// derived from the states of its parent schedules.
fn fill_manual_skip(node: &mut wire::ChainedSchedule, join: &Join) {
    node.state = Some("skipped".to_owned());
    for (parent, state) in &join.parents {
        let reason = match state {
            ParentState::Blocked => ParentReason::Skipped,
            ParentState::Ended(_, end) if *end != ExecutionState::Succeeded => ParentReason::Failed,
            _ => continue,
        };
        node.reason
            .get_or_insert_with(|| reason.as_str().to_owned());
        node.blocked_by.push(parent.to_string());
    }
}

fn sort_by_depth(nodes: &mut [wire::ChainedSchedule]) {
    let edges =
        |node: &wire::ChainedSchedule| (node.schedule_id.clone(), node.after_schedules.clone());
    let graph: BTreeMap<_, _> = nodes.iter().map(edges).collect();
    let depths = depths(&graph);
    for node in nodes.iter_mut() {
        node.depth = depths.get(&node.schedule_id).copied().unwrap_or_default();
    }
    nodes.sort_by(|a, b| (a.depth, &a.schedule_id).cmp(&(b.depth, &b.schedule_id)));
}
