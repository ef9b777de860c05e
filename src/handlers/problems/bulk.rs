//! Handles `POST /v1/problems:acknowledge`, which acknowledges the problems that match a filter.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::endpoints::{acknowledgement, keep_only_tenant};
use super::{finder, system_facts};
use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::actions::{WriteContext, WriteResult};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::QueueNo;
use punctual_base::limits::{DELAY_MS, PROBLEMS_ACKNOWLEDGED};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::problem::ProblemCause;
use punctual_problems::{CountedJobs, Described, FoundProblem};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::v1::{AcknowledgeProblems, AcknowledgedProblems};

/// Maximum number of acknowledgements that are submitted at a time, so that a large request does
/// not delay other writes.
const COMMANDS_AT_ONCE: usize = 100;

pub(super) fn route() -> Route {
    Route::new(
        "POST",
        "/v1/problems:acknowledge",
        "acknowledgeProblems",
        handler!(acknowledge, Small),
    )
    .summary(
        "cluster",
        "Acknowledges up to 1,000 problems by queue, cause or age. Each is hidden until it happens again.",
    )
    .writes()
    .needs(Permission::Operate)
    .scoped()
    .request::<AcknowledgeProblems>()
    .response::<AcknowledgedProblems>(200, "The number of problems that were acknowledged.")
    .errors(&[Code::TenantNotFound])
}

/// Validates the request's filter, and returns its `older_than` duration, if any.
fn validate(body: &AcknowledgeProblems) -> Result<Option<Millis>, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let age = body
        .older_than
        .map(|span| issues.span(&root.key("older_than"), span, &DELAY_MS));
    if body.queue.is_none() && body.cause.is_none() && age.is_none() && body.all != Some(true) {
        issues.add(
            &root.key("all"),
            "required",
            "must be true to acknowledge every problem; or set queue, cause or older_than",
        );
    }
    issues.finish()?;
    Ok(age)
}

/// Finds the problems that match the filter. They are grouped by id, because a problem that spans tenants has one entry
/// for each tenant. Also returns how many more matches were left unread because of the limit per request.
fn matching(
    api: &Api,
    rights: &CallerPermissions,
    body: &AcknowledgeProblems,
    age: Option<Millis>,
) -> Result<(BTreeMap<String, Vec<FoundProblem>>, usize), Error> {
    let mut finder = finder(api, rights);
    if let Some(name) = &body.tenant {
        keep_only_tenant(&mut finder, name)?;
    }
    // An unknown queue name matches nothing. Returning an error would reveal to a restricted token
    // which queues exist.
    let number = |name: &str| api.replica.memory().queue_numbers.get(name).copied();
    let (queue, now) = (body.queue.as_deref().map(number), finder.now);
    let is_match = |own: Option<QueueNo>, cause: &str, since: Option<Timestamp>| {
        queue.is_none_or(|it| it.is_some() && it == own)
            && body.cause.as_ref().is_none_or(|it| it == cause)
            && age.is_none_or(|age| since.is_some_and(|at| now.since(at) >= age))
    };
    let seen = std::cell::Cell::new(0_usize);
    let is_needed = |it: &CountedJobs<'_>| {
        let cause = ProblemCause::Failed.as_str();
        is_match(Some(it.jobs.queue), cause, Some(it.jobs.since))
            && seen.replace(seen.get() + 1) < PROBLEMS_ACKNOWLEDGED.longest()
    };
    finder.described = Described::Matching(&is_needed);
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for part in finder.parts(&system_facts(api, rights)?)? {
        let shown = &part.shown;
        if shown.acknowledged_by.is_none()
            && (body.tenant.is_none() || shown.tenant == body.tenant)
            && is_match(
                part.queue,
                &shown.cause,
                shown.since.map(|it| it.0.logged()),
            )
        {
            by_id.entry(shown.id.clone()).or_default().push(part);
        }
    }
    let unread = seen.get().saturating_sub(PROBLEMS_ACKNOWLEDGED.longest());
    Ok((by_id, unread))
}

async fn acknowledge(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: AcknowledgeProblems = call.body()?;
    let age = validate(&body)?;
    let purpose = api.write_context(&call, body.reason.clone())?;
    let replayed = api.stored_outcome(purpose.key, "")?;
    let rights = Arc::clone(&call.rights);
    let (found, unread) = api
        .long_read(move |api| matching(api, &rights, &body, age))
        .await?;
    let (mut allowed, skipped): (Vec<_>, Vec<_>) = found
        .into_values()
        .partition(|parts| parts.iter().all(|it| it.shown.can_acknowledge));
    let mut result = AcknowledgedProblems::default();
    result.skipped = width::to_u64(skipped.len());
    result.more = width::to_u64(allowed.len() + unread);
    if let Some(outcome) = replayed {
        let done = WriteResult::of(outcome)?;
        return Ok(Reply::json(200, &result)?
            .at_index(done.index)
            .replayed(true));
    }
    allowed.truncate(PROBLEMS_ACKNOWLEDGED.longest());
    result.acknowledged = width::to_u64(allowed.len());
    result.more -= result.acknowledged;
    let mut parts = Vec::from_iter(allowed.into_iter().flatten());
    let Some(last) = parts.pop() else {
        return Reply::json(200, &result);
    };
    let unkeyed = WriteContext::unkeyed(purpose.reason.clone());
    while !parts.is_empty() {
        let some = parts.drain(..parts.len().min(COMMANDS_AT_ONCE));
        let commands = some.map(|it| api.envelope(&call, &unkeyed, acknowledgement(it).into()));
        let commands = Vec::from_iter(commands);
        for done in api.submit_all(&call, commands).await? {
            done?;
        }
    }
    // Only the last command carries the idempotency key. If the request fails before that command,
    // a retry acknowledges the remaining problems.
    let command = acknowledgement(last).into();
    let done = api.submit_or_fail(&call, &purpose, command).await?;
    Ok(Reply::json(200, &result)?.at_index(done.index))
}
