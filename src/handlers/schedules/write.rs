//! Handles the endpoints that create, replace and patch schedules.

use std::sync::Arc;

use super::declared::{BodyForm, edit_warning};
use super::edits::removal_warning;
use super::history_hint::history_hint;
use crate::{precondition, written_reply};
use punctual_api::Api;
use punctual_api::actions::schedule_batch::BatchContext;
use punctual_api::actions::schedule_patch::SchedulePatch;
use punctual_api::actions::schedules::{PutRequest, ScheduleBody};
use punctual_api::actions::{self, WriteContext, WriteResult};
use punctual_api::downgrade_warnings::DowngradeObstacles;
use punctual_api::http_jobs::{JobTargets, warnings_about_items};
use punctual_api::reads::{read_schedule_of, tenant_no};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::excerpt::excerpt;
use punctual_base::ids::{Revision, ScheduleId, TenantId};
use punctual_model::command::Expect;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_validate::convert::rule_warnings;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::newer_fields::batch_items;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

/// Collects the parameters of a `PUT` or `PATCH`. `of_body` is true if `expect` comes only from the body's `revision`.
fn put_of(
    call: &Call,
    body: ScheduleBody,
    expect: Expect,
    of_body: bool,
    purpose: WriteContext,
) -> Result<PutRequest, Error> {
    let drops_pending = match call.param("pending")? {
        None | Some("keep") => false,
        Some("drop") => true,
        Some(other) => {
            let detail = format!("{:?} is not valid; use keep or drop", excerpt(other));
            return Err(Error::parameter("query:pending", detail));
        }
    };
    Ok(PutRequest {
        tenant: call.tenant()?,
        id: call.schedule()?,
        body,
        expect,
        of_body,
        drops_pending,
        purpose,
        together: Some(Arc::default()),
    })
}

pub(super) async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: v1::Schedule = call.body()?;
    let expect = call.expect(body.revision.as_deref())?;
    let of_body = body.revision.is_some() && call.expect(None)? == Expect::Any;
    let purpose = api.write_context(&call, None)?;
    let body = ScheduleBody::Whole(Box::new(body));
    let put = put_of(&call, body, expect, of_body, purpose)?;
    write(&api, &call, put).await
}

pub(super) async fn patch(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let replaces_payload = match call.param("payload")? {
        None | Some("merge") => false,
        Some("replace") => true,
        Some(other) => {
            let detail = format!("{:?} is not valid; use merge or replace", excerpt(other));
            return Err(Error::parameter("query:payload", detail));
        }
    };
    let patch = SchedulePatch {
        text: call.request.body.clone(),
        replaces_payload,
    };
    let expect = call.expect(patch.revision().as_deref())?;
    let purpose = api.write_context(&call, None)?;
    let put = put_of(&call, ScheduleBody::Patched(patch), expect, false, purpose)?;
    write(&api, &call, put).await
}

async fn write(api: &Arc<Api>, call: &Call, put: PutRequest) -> Result<Reply, Error> {
    let (tenant, id) = (put.tenant.clone(), put.id.clone());
    let form = match &put.body {
        ScheduleBody::Whole(body) if body.schedule_id.is_none() => BodyForm::Unnamed,
        ScheduleBody::Whole(_) => BodyForm::Named,
        ScheduleBody::Patched(_) => BodyForm::Patch,
    };
    let done = actions::schedules::put_schedule(api, call, put).await;
    let done = done.map_err(|e| precondition(call, e))?;
    let mut shown = shown_after(api, call, &tenant, &id, &done)?;
    if let Outcome::Schedule {
        written: Written::Updated,
        generation,
        ..
    } = done.outcome
        && let Some(status) = &mut shown.0.status
    {
        let (ids, generation) = ((&tenant, &id), Some(generation));
        let warning = edit_warning(api, call, ids, generation, form);
        status.warnings.extend(warning);
        if form != BodyForm::Patch {
            let warning = removal_warning(api, call, ids, generation, &call.request.body);
            status.warnings.extend(warning);
        }
    }
    if let Some(status) = &mut shown.0.status {
        let hint = history_hint(api, call, (&tenant, &id), &done);
        status.warnings.extend(hint);
    }
    written_reply(&done, &shown)
}

/// The schedule to show in the response to a write. A retried request gets the definition that it first wrote, even if
/// that has changed since. `status` is always current.
pub(super) fn shown_after(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ScheduleId,
    done: &WriteResult,
) -> Result<(v1::Schedule, Revision), Error> {
    let written = match done.outcome {
        Outcome::Schedule {
            generation,
            revision,
            ..
        } if done.is_replayed => Some((generation, revision)),
        _ => None,
    };
    let shown = read_schedule_of(api, call, tenant, id, written);
    match (shown, &done.outcome) {
        // The schedule has since been deleted, but a retry of the original write must still succeed.
        (Err(error), Outcome::Schedule { revision, .. })
            if error.code == Code::ScheduleNotFound =>
        {
            let mut bare = v1::Schedule::default();
            bare.schedule_id = Some(id.to_string());
            bare.tenant = Some(tenant.to_string());
            bare.revision = Some(revision.to_string());
            Ok((bare, *revision))
        }
        (shown, _) => shown,
    }
}

pub(super) async fn create(api: Arc<Api>, mut call: Call) -> Result<Reply, Error> {
    let body: v1::Schedule = call.body()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    if body.revision.is_some() {
        let detail = "a new schedule has no revision yet; use PUT to change an existing schedule";
        issues.add(&root.key("revision"), "invalid", detail);
    }
    if let Some(id) = &body.schedule_id {
        punctual_validate::convert::schedule_name(&mut issues, &root.key("schedule_id"), id);
    }
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let id = match &body.schedule_id {
        Some(id) => id.clone(),
        // Derive the name from the idempotency key, so that a retry refers to the same schedule.
        None => match purpose.key {
            Some(key) => format!("s-{:032x}", u128::from_be_bytes(key.hash)),
            None => format!(
                "s-{:016x}{:016x}",
                api.runtime.random_u64(),
                api.runtime.random_u64()
            ),
        },
    };
    call.path.insert("schedule", id);
    let is_drawn = body.schedule_id.is_none() && purpose.key.is_none();
    let body = ScheduleBody::Whole(Box::new(body));
    let put = put_of(&call, body, Expect::Absent, false, purpose)?;
    let (tenant, id) = (put.tenant.clone(), put.id.clone());
    let done = actions::schedules::put_schedule(&api, &call, put).await?;
    let mut shown = shown_after(&api, &call, &tenant, &id, &done)?;
    if let Some(status) = &mut shown.0.status {
        let hint = history_hint(&api, &call, (&tenant, &id), &done);
        status.warnings.extend(hint);
    }
    if is_drawn && call.dry_run.is_some() {
        // A dry run omits the generated schedule name, because the real write will generate a different one.
        shown.0.schedule_id = None;
    }
    let reply = written_reply(&done, &shown)?;
    Ok(reply.created_at(format_args!("/v1/tenants/{tenant}/schedules/{id}")))
}

pub(super) async fn batch(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: v1::ScheduleBatch = call.body()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    issues.length(&root.key("items"), body.items.len(), &limits::BATCH_ITEMS);
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let tenant = call.tenant()?;
    tenant_no(&api.replica.memory(), &tenant)?;
    api.check_batch(&purpose, tenant.as_str(), body.items.len())?;
    let mut warnings = warnings_about_items(
        &api,
        body.items.iter().map(|item| {
            let name = item.schedule_id.as_deref().unwrap_or_default();
            (tenant.as_str(), name, JobTargets::of_schedule(item))
        }),
    );
    let calendars = Arc::clone(&api.replica.memory().calendar_data);
    let (zones, now) = (api.compiler.zones(&calendars), api.leader.now().shown());
    warnings.extend(rule_warnings::of_batch(
        tenant.as_str(),
        &body.items,
        &zones,
        now,
    ));
    let batch = BatchContext {
        call: &call,
        tenant,
        purpose: &purpose,
    };
    let mut obstacles = DowngradeObstacles::default();
    for item in &body.items {
        let name = item.schedule_id.as_deref().unwrap_or_default();
        obstacles.check(name, item.notify.as_ref());
    }
    warnings.extend(obstacles.warning(&api));
    let items = actions::schedule_batch::put_schedules(&api, &batch, body.items).await?;
    for (item, json) in items.iter().zip(batch_items(&call.request.body)) {
        if item.outcome.as_deref() == Some("updated")
            && let Some(Ok(id)) = item.schedule_id.as_deref().map(ScheduleId::new)
        {
            let ids = (&batch.tenant, &id);
            let edited = edit_warning(&api, &call, ids, None, BodyForm::Named);
            let removed = removal_warning(&api, &call, ids, None, json);
            for mut warning in edited.into_iter().chain(removed) {
                warning.detail = format!("{id}: {}", warning.detail);
                warnings.push(warning);
            }
        }
    }
    Ok(Reply::json(200, &wire::ScheduleBatchResult { items })?.with_warnings(&warnings))
}
