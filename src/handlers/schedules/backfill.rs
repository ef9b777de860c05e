//! Handles the endpoint that starts a backfill, which runs a schedule or a chain of schedules for a past time range.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::operations::started_reply;
use punctual_api::Api;
use punctual_api::actions;
use punctual_api::reads::{self, schedule_rows};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_calendar::CompiledRule;
use punctual_leader::bulk_steps::{MatchCount, count_times};
use punctual_model::operation::{BackfillRange, OperationAction, Selection};
use punctual_model::schedule::Schedule;
use punctual_state::history::class_for;
use punctual_state::memory::MemoryState;
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::operation::{OperationLimits, spec};
use punctual_validate::convert::policy::overlap_kind;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

pub(super) async fn start(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let wire::Fields::<v1::Backfill> {
        from,
        to,
        overlap,
        chain,
        reason,
        rate,
        ramp,
        canary,
        max_failed,
    } = call.body::<v1::Backfill>()?.into();
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let (from, to) = (from.0, to.0);
    let now = api.leader.now().shown();
    if to > now {
        let detail =
            format!("is in the future: it is {now} now, and a backfill covers only past times");
        issues.add(&root.key("to"), "in_the_future", detail);
    }
    if from >= to {
        issues.add(&root.key("from"), "invalid", "is not before /to");
    }
    let care = OperationLimits {
        rate,
        ramp,
        canary,
        max_failed,
    };
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let selection = Selection {
        schedule: Some(id.clone()),
        ..Selection::default()
    };
    let mut wanted = spec(&mut issues, OperationAction::Backfill, selection, care);
    issues.finish()?;
    let range = BackfillRange {
        from,
        to,
        overlap: overlap.map(overlap_kind),
        skip_succeeded: call.flag("skip_succeeded")?,
        chain: chain.unwrap_or_default(),
    };
    wanted.range = Some(range);
    let (row, _) = schedule_rows(&api.state(&call), &tenant, &id)?;
    wanted.selection.queue = api
        .state(&call)
        .queue_name(row.queue)
        .map(ToString::to_string);
    let (no, source) = (row.tenant, api.state(&call).time_source(row.tenant, &id)?);
    let schedules = match range.chain {
        true => chain_of(&api, &call, row)?,
        false => vec![check_has_times(row)?],
    };
    for row in schedules.iter().filter(|_| range.skip_succeeded) {
        check_successes_are_kept(&api.state(&call), row, from, now)?;
    }
    let detail = "the schedule has no times, because a first parent above it does not exist; create that parent";
    let (source, status) = source.ok_or_else(|| Error::new(Code::InvalidRequest, detail))?;
    let rule = reads::compile(&api, &call, &tenant, (&source, &status))?;
    let found = api.long_read(move |api| count_backfill(api, no, &id, &rule, range));
    let found = found.await?;
    let purpose = api.write_context(&call, reason)?;
    let done = actions::operations::begin_operation(&api, &call, &tenant, wanted, &found, &purpose);
    started_reply(&api, &call, &done.await?, found)
}

/// Rejects backfilling a schedule on its own if it runs after other schedules, because it has no times of its own.
fn check_has_times(row: Schedule) -> Result<Schedule, Error> {
    let Some(parent) = row.spec.rule.parent_ids().first() else {
        return Ok(row);
    };
    let detail = format!(
        "the schedule runs after {parent} and has no times of its own; set \"chain\": true (--chain) to backfill it after its \
         parents"
    );
    Err(Error::new(Code::InvalidRequest, detail))
}

/// The schedules that the backfill of a chain can run: `named`, its descendants, and all their ancestors. The caller must be
/// able to access each of them.
fn chain_of(api: &Api, call: &Call, named: Schedule) -> Result<Vec<Schedule>, Error> {
    let tenant = named.tenant;
    let mut found = BTreeMap::from([(named.id.clone(), named)]);
    for is_upwards in [false, true] {
        let mut left: Vec<ScheduleId> = found.keys().cloned().collect();
        while let Some(row) = left.pop().and_then(|id| found.get(&id)) {
            let reader = api.state(call);
            let next = match is_upwards {
                true => row.spec.rule.parent_ids().to_vec(),
                false => reader.followers_of(tenant, &row.id),
            };
            for id in next {
                let row = reader.schedule(tenant, &id)?;
                let Some((row, _)) = row.filter(|_| !found.contains_key(&id)) else {
                    continue;
                };
                if !call.rights.allows_work_in(&reader, row.queue) {
                    let detail = "the chain has a schedule in a queue that the token cannot access; use a token for all its queues";
                    return Err(Error::new(Code::QueueNotAllowed, detail));
                }
                found.insert(id.clone(), row);
                left.push(id);
            }
            let most = limits::CHAIN_REACH.longest();
            if found.len() > most {
                let detail = format!(
                    "the chain has more than {most} schedules; backfill it from a schedule further down"
                );
                return Err(Error::new(Code::InvalidRequest, detail));
            }
        }
    }
    Ok(found.into_values().collect())
}

/// Rejects a backfill with `skip_succeeded` that starts before the retained history. Older successes are no longer
/// recorded, so they would run again.
fn check_successes_are_kept(
    memory: &MemoryState,
    row: &Schedule,
    from: Timestamp,
    now: Timestamp,
) -> Result<(), Error> {
    let kept = class_for(
        memory,
        row.tenant,
        row.queue,
        wire::ExecutionState::Succeeded,
    )
    .span();
    let earliest = now.minus(kept);
    let mut issues = ValidationErrors::default();
    if from.max(row.created_at.shown()) < earliest {
        let detail = format!(
            "is too early for skip_succeeded: successful executions are kept for {}, so it is not known which times before \
             {earliest} succeeded; start later than that, or backfill the older times without skip_succeeded",
            wire::Span::from(kept)
        );
        issues.add(&FieldPath::Root.key("from"), "invalid", detail);
    }
    issues.finish()
}

/// Counts the scheduled times that a backfill would run. Does blocking disk reads.
fn count_backfill(
    api: &Api,
    tenant: TenantNo,
    id: &ScheduleId,
    rule: &CompiledRule,
    range: BackfillRange,
) -> Result<MatchCount, Error> {
    let most = limits::BACKFILL_TIMES.max;
    let all = count_times(rule, range, &BTreeSet::new(), most);
    let mut issues = ValidationErrors::default();
    if all.matched > most {
        let detail = format!(
            "is too early: the range has more than {most} scheduled times; split it into several backfills"
        );
        issues.add(&FieldPath::Root.key("from"), "too_long", detail);
    }
    issues.finish()?;
    // In a chain, count a time even if this schedule succeeded, because other schedules may not have.
    if !range.skip_succeeded || range.chain {
        return Ok(all);
    }
    let left_out =
        ListReader::of(&api.replica).succeeded_or_open(tenant, id, &(range.from..range.to))?;
    Ok(count_times(rule, range, &left_out, most))
}
