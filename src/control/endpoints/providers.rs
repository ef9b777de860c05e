//! Implements the endpoints for providers and drift, including those through which the providers' workers report.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::resources::{position, sortable};
use crate::health::HealthReader;
use crate::provider_scans::{self, report_scan};
use crate::repairs::{self, evaluate_operation};
use crate::step_reports::report_step;
use crate::summary::{control_summary, health_states};
use crate::{grants, hidden_from_approver, responses};
use punctual_api::Api;
use punctual_api::access::{Permission, principal_name};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{RepeatWith, Route, handler};
use punctual_base::time::Millis;
use punctual_model::command::provider::SteerResource;
use punctual_model::control::{ResourceName, ResourceSpec};
use punctual_state::control::ResourceRegistry;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, Json, ResourceAction, SyncState, v1};

pub(crate) fn routes() -> Vec<Route> {
    let report = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("plans", summary)
            .asks_leader()
            .scoped()
            .needs(Permission::Work)
    };
    let mut rows = vec![
        report(
            "/v1/queues/{queue}/steps:report",
            "reportStep",
            handler!(step, Cpu),
            "Used by a provider's worker to report a job's current state, and to learn what it must write next.",
        )
        .repeated_with(RepeatWith::Nothing)
        .request::<v1::StepReport>()
        .response::<wire::StepAnswer>(200, "The request to send to the provider, if any."),
        report(
            "/v1/queues/{queue}/scans:report",
            "reportScan",
            handler!(scan, Cpu),
            "Used by a provider's worker to report all of the provider's jobs.",
        )
        .repeated_with(RepeatWith::Nothing)
        .request::<v1::ScanReport>()
        .response::<wire::ScanAnswer>(200, "The report was accepted, which completes the worker's lease."),
        report(
            "/v1/queues/{queue}/scans:request",
            "requestScan",
            handler!(request_scan, Cpu),
            "Used by a provider's worker to report that jobs have changed. Starts a scan, unless one is already waiting.",
        )
        .repeated_with(RepeatWith::Nothing)
        .raw_response(204, "A scan is queued, and starts when a worker claims it.", "")
        .errors(&[Code::ResourceNotFound]),
        Route::new(
            "POST",
            "/v1/resources/{resource}:steer",
            "steerResource",
            handler!(steer, Cpu),
        )
        .summary(
            "plans",
            "Rereads, repairs, pauses or resumes an external job, or approves, undoes or abandons its current operation.",
        )
        .writes()
        .needs(Permission::Operate)
        .takes_grants()
        .request::<wire::SteerResource>()
        .response::<v1::ResourceHealth>(200, "Its health.")
        .errors(&[
            Code::ResourceNotFound,
            Code::ResourceBusy,
            Code::ApprovalSelf,
        ]),
    ];
    rows.extend(reads());
    rows
}

fn reads() -> [Route; 5] {
    let read = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("plans", summary)
            .reads()
    };
    [
        read(
            "/v1/providers",
            "listProviders",
            handler!(list, List),
            "Lists providers.",
        )
        .takes_grants()
        .page_response::<wire::ProviderInstance>("A page."),
        read(
            "/v1/providers/{provider}/unmanaged",
            "listUnmanagedJobs",
            handler!(unmanaged, List),
            "Lists the jobs without a manifest that the last complete scan found.",
        )
        .page_response::<v1::ProviderJob>("A page.")
        .errors(&[Code::ResourceNotFound]),
        read(
            "/v1/drift",
            "listDrift",
            handler!(drift, List),
            "Lists the health of resources.",
        )
        .param("collection", "string", "Only items of this collection.")
        .param("provider", "string", "Only resources at this provider.")
        .param(
            "sync",
            "string",
            "One value of `health`, or `all`. Default: every resource whose `health` is not `in_sync`.",
        )
        .takes_grants()
        .page_response::<v1::ResourceHealth>("A page."),
        read(
            "/v1/drift:summary",
            "getControlSummary",
            handler!(summary, Cpu),
            "Shows counts of drifted resources, pending operations and plans that are waiting for approval.",
        )
        .response::<v1::ControlSummary>(200, "The counts."),
        read(
            "/v1/resources/{resource}/health",
            "getResourceHealth",
            handler!(health, Cpu),
            "Shows whether a resource matches its manifest.",
        )
        .takes_grants()
        .response::<v1::ResourceHealth>(200, "Its health.")
        .errors(&[Code::ResourceNotFound]),
    ]
}

async fn step(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &report_step(&api, &call).await?)
}

async fn scan(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &report_scan(&api, &call).await?)
}

async fn request_scan(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    provider_scans::request_scan(&api, &call)
        .await
        .map(|()| Reply::empty())
}

/// Reads the resource in the path. A repeat also finds the resource that its first attempt removed.
fn steered_resource(api: &Api, call: &Call, is_repeat: bool) -> Result<ResourceSpec, Error> {
    let reader = api.state(call);
    let name = ResourceName::parse(call.part("resource")).ok_or_else(responses::no_resource)?;
    let found = match reader.registry().resource(&name)? {
        None if is_repeat => reader.registry().archived(&name, 1)?.pop(),
        found => found,
    };
    found
        .filter(|row| grants::can_access_resource(&call.rights, row))
        .ok_or_else(responses::no_resource)
}

async fn steer(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (body, mut issues, now): (wire::SteerResource, _, _) =
        (call.body()?, ValidationErrors::default(), api.leader.now());
    if body.action.is_none() {
        issues.add(
            &FieldPath::Root.key("action"),
            "required",
            format!("is required: one of {}", ResourceAction::words()),
        );
    }
    let until = body
        .until
        .map_or(now.plus(Millis::days(1)), |at| at.0.logged());
    if body.until.is_some() && (until <= now || body.action != Some(ResourceAction::Pause)) {
        issues.add(
            &FieldPath::Root.key("until"),
            "invalid",
            "is only for a pause, and must be in the future",
        );
    }
    let (action, purpose) = (
        issues.finish_with(body.action)?,
        api.write_context(&call, body.reason)?,
    );
    let is_repeat = api.stored_outcome(purpose.key, "")?.is_some();
    let before = steered_resource(&api, &call, is_repeat)?;
    crate::native_resources::check_host(&api, &call, &before.name)?;
    if action == ResourceAction::Approve
        && before.held_until.is_none()
        && !call.rights.sees_payloads()
    {
        return Err(hidden_from_approver(&before.name));
    }
    let command = SteerResource {
        resource: before.name.clone(),
        action,
        by: principal_name(&call),
        until,
    };
    let done = api.submit_or_fail(&call, &purpose, command.into()).await?;
    let evaluated = match action {
        ResourceAction::Repair => evaluate_operation(&api, &call, &before.name).await?,
        _ => None,
    };
    let reader = &api.state(&call);
    // Abandoning a deletion removes the resource's row, so fall back to the row from before the request.
    let spec = reader.registry().resource(&before.name)?.unwrap_or(before);
    let mut health = HealthReader {
        reader,
        rights: &call.rights,
        now,
    }
    .health(&spec)?;
    if let Some((row, evaluation)) = evaluated {
        repairs::preview(row, evaluation, &mut health);
    }
    Ok(Reply::json(200, &health)?
        .at_index(done.index)
        .replayed(done.is_replayed))
}

async fn health(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (now, reader) = (api.leader.now(), &api.state(&call));
    let spec = responses::resource_row(reader.registry(), call.part("resource"))?;
    Reply::json(
        200,
        &HealthReader {
            reader,
            rights: &call.rights,
            now,
        }
        .health(&spec)?,
    )
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, now, reader) = (ListQuery::of(&call)?, api.leader.now(), &api.state(&call));
    let (onlooker, rows) = (
        HealthReader {
            reader,
            rights: &call.rights,
            now,
        },
        reader.registry().providers()?,
    );
    page_of(
        &query,
        rows.iter()
            .filter(|row| grants::can_access_provider(&call.rights, &row.name))
            .map(|row| (&row.name, onlooker.provider(row))),
    )
}

async fn unmanaged(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        let (registry, provider) = (ResourceRegistry(view.as_ref()), call.part("provider"));
        if registry.provider(provider)?.is_none() {
            return Err(Error::new(
                Code::ResourceNotFound,
                "the provider does not exist; apply a manifest of kind Provider",
            ));
        }
        let jobs = registry
            .externals(provider)?
            .into_iter()
            .filter_map(|entry| {
                let job = entry.unmanaged?;
                let shown: v1::ProviderJob = wire::Fields::<v1::ProviderJob> {
                    name: entry.name.clone(),
                    spec: if call.rights.sees_payloads() {
                        Json::from_stored(job.spec.as_bytes())
                    } else {
                        Json::null()
                    },
                    enabled: job.enabled,
                    owner: job.owner,
                    fence: job.fence,
                    problem: job.problem,
                    duplicate: Some(job.duplicate),
                    changed_at: None,
                    last_run_at: None,
                    runs: None,
                }
                .into();
                Some((entry.name, shown))
            });
        page_of(&query, jobs)
    })
    .await
}

async fn drift(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    if query
        .filter("sync")
        .is_some_and(|word| word != "all" && health_states().all(|state| state != word))
    {
        return Err(Error::parameter(
            "query:sync",
            format!(
                "must be all or one of {}",
                Vec::from_iter(health_states()).join(", ")
            ),
        ));
    }
    api.long_read(move |api| {
        let (now, copy, mut rows) = (api.leader.now(), api.replica.dry_run()?, Vec::new());
        let onlooker = HealthReader {
            reader: &copy.read(),
            rights: &call.rights,
            now,
        };
        onlooker.walk(
            query.filter("collection"),
            position(&query),
            |spec, health| {
                if query
                    .filter("provider")
                    .is_none_or(|name| name == health.provider)
                    && query
                        .filter("sync")
                        .map_or(health.state() != SyncState::InSync.as_str(), |word| {
                            word == "all" || word == health.state()
                        })
                {
                    rows.push((sortable(&spec.name), health));
                }
                Ok(if rows.len() > query.page_size {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            },
        )?;
        page_of(&query, rows.into_iter())
    })
    .await
}

async fn summary(api: Arc<Api>, _: Call) -> Result<Reply, Error> {
    Reply::json(200, &api.long_read(control_summary).await?)
}
