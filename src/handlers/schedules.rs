//! Defines the routes for schedules. The handlers are in the submodules.

mod act;
mod backfill;
mod chain;
mod read;
mod write;

use punctual_api::access::Right;
use punctual_api::routes::{Route, handler};
use punctual_validate::problem::Code;
use punctual_wire::{self as wire, v1};

const COLLECTION: &str = "/v1/tenants/{tenant}/schedules";
const ITEM: &str = "/v1/tenants/{tenant}/schedules/{schedule}";

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let mut rows = puts();
    rows.extend(actions());
    rows.extend(reads());
    rows.extend(times());
    rows.push(chain::route());
    rows
}

const GONE: &[Code] = &[
    Code::TenantNotFound,
    Code::ScheduleNotFound,
    Code::RevisionMismatch,
];
const PUT: &[Code] = &[
    Code::TenantNotFound,
    Code::RevisionMismatch,
    Code::ScheduleCycle,
    Code::NotSupported,
    Code::QuotaReached,
    Code::QueueNotAllowed,
    Code::Contended,
];
const CREATE: &[Code] = &[
    Code::TenantNotFound,
    Code::AlreadyExists,
    Code::ScheduleCycle,
    Code::NotSupported,
    Code::QuotaReached,
    Code::QueueNotAllowed,
];

fn puts() -> Vec<Route> {
    let put = Route::new("PUT", ITEM, "putSchedule", handler!(write::put))
        .says("schedules", "Creates or replaces a schedule; sending the same content again changes nothing.")
        .writes()
        .adds_work()
        .conditional()
        .param(
            "pending",
            "string",
            "What happens to runs of the old definition that are due but have not fired. `keep` (default) fires them; `drop` records them as skipped with the reason `superseded`.",
        )
        .takes::<v1::Schedule>()
        .gives::<v1::Schedule>(201, "Created.")
        .gives::<v1::Schedule>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
        .refuses(PUT);
    let mut patch = put.clone().param(
        "payload",
        "string",
        "`merge` (default): a payload in the patch is merged like other fields; `replace`: it replaces the old payload as sent.",
    );
    patch.method = "PATCH";
    patch.id = "patchSchedule";
    patch.summary =
        "Updates a schedule with a JSON merge patch (RFC 7396) of its GET representation.";
    patch.handler = handler!(write::patch);
    patch.answers.retain(|(status, ..)| *status == 200);
    vec![
        put,
        patch,
        Route::new(
            "POST",
            COLLECTION,
            "createSchedule",
            handler!(write::create),
        )
        .says(
            "schedules",
            "Creates a schedule. Its name is generated if omitted.",
        )
        .writes()
        .adds_work()
        .takes::<v1::Schedule>()
        .gives::<v1::Schedule>(201, "Created.")
        .gives::<v1::Schedule>(
            200,
            "The result of a dry run: the object that would be created.",
        )
        .refuses(CREATE),
        Route::new(
            "POST",
            "/v1/tenants/{tenant}/schedules:batch",
            "putSchedules",
            handler!(write::batch),
        )
        .says(
            "schedules",
            "Creates or replaces up to 1,000 schedules. Each is accepted or rejected on its own.",
        )
        .writes()
        .adds_work()
        .takes::<v1::ScheduleBatch>()
        .gives::<wire::ScheduleBatchResult>(200, "A result for each item, in order.")
        .refuses(&[Code::TenantNotFound]),
        delete(),
    ]
}

fn delete() -> Route {
    Route::new("DELETE", ITEM, "deleteSchedule", handler!(act::delete))
        .says("schedules", "Deletes a schedule; its open executions stay unless `cancel_open` is given.")
        .writes()
        .param(
            "cancel_open",
            "string",
            "Also cancels the schedule's open executions. `request` asks the workers of running ones to stop; `now` ends their leases.",
        )
        .conditional()
        .gives_bare(204, "Deleted.", "")
        .refuses(GONE)
}

fn actions() -> Vec<Route> {
    const ACT: &[Code] = &[
        Code::TenantNotFound,
        Code::ScheduleNotFound,
        Code::ScheduleCompleted,
        Code::Overlap,
        Code::RevisionMismatch,
        Code::Contended,
    ];
    let action = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .says("schedules", summary)
            .writes()
            .refuses(ACT)
    };
    vec![
        action(
            "/v1/tenants/{tenant}/schedules/{schedule}:pause",
            "pauseSchedule",
            handler!(act::pause),
            "Pauses a schedule until it is resumed.",
        )
        .conditional()
        .may_take::<wire::PauseSchedule>()
        .gives::<v1::Schedule>(200, "The schedule."),
        action(
            "/v1/tenants/{tenant}/schedules/{schedule}:resume",
            "resumeSchedule",
            handler!(act::resume),
            "Resumes a schedule. Occurrences missed during the pause run only if requested.",
        )
        .conditional()
        .may_take::<wire::ResumeSchedule>()
        .gives::<v1::ResumeResult>(200, "The schedule, and the numbers of occurrences caught up and skipped."),
        action(
            "/v1/tenants/{tenant}/schedules/{schedule}:trigger",
            "triggerSchedule",
            handler!(act::trigger),
            "Runs a schedule now, in addition to its regular occurrences.",
        )
        .adds_work()
        .may_take::<wire::TriggerSchedule>()
        .gives::<wire::TriggerResult>(201, "The execution that was created.")
        .gives::<wire::TriggerResult>(200, "The result of a dry run: the object that would be created."),
        action(
            "/v1/tenants/{tenant}/schedules/{schedule}:backfill",
            "backfillSchedule",
            handler!(backfill::start),
            "Starts a backfill operation that runs the occurrences of a past time range.",
        )
        .adds_work()
        .param(
            "skip_succeeded",
            "boolean",
            "Leaves out the times that already succeeded or are still open. The range must be within the retention of successful executions.",
        )
        .takes::<v1::Backfill>()
        .gives::<v1::Operation>(201, "It has begun.")
        .gives::<v1::Operation>(
            200,
            "The result of a dry run: the number of occurrences, and the first ones.",
        ),
    ]
}

fn reads() -> Vec<Route> {
    const NONE: &[Code] = &[Code::TenantNotFound, Code::ScheduleNotFound];
    vec![
        Route::new("GET", "/v1/upcoming", "listUpcoming", handler!(read::soon))
            .says("schedules", "Lists upcoming occurrences, by time.")
            .needs(Right::Read)
            .narrows()
            .reads()
            .param("count", "integer", "How many.")
            .param("tenant", "string", "Only schedules of this tenant.")
            .gives::<wire::UpcomingOccurrences>(
                200,
                "The next occurrence of each schedule that fires soon.",
            ),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/schedules/{schedule}/days",
            "scheduleDays",
            handler!(read::days),
        )
        .says(
            "schedules",
            "Counts a schedule's execution outcomes for each of the last 35 days.",
        )
        .reads()
        .gives::<wire::ScheduleDays>(200, "One entry per day, including days without executions.")
        .refuses(NONE),
        Route::new("GET", ITEM, "getSchedule", handler!(read::get))
            .says("schedules", "Reads a schedule.")
            .reads()
            .gives::<v1::Schedule>(200, "The schedule.")
            .refuses(NONE),
        Route::new("GET", COLLECTION, "listSchedules", handler!(read::list))
            .says("schedules", "Lists schedules by name.")
            .reads()
            .lists()
            .param(
                "view",
                "string",
                "`basic` (default) omits payloads, and `full` includes them.",
            )
            .param(
                "state",
                "string",
                "Only schedules in these states, separated by commas: `active`, `paused`, `completed`.",
            )
            .param(
                "calendar",
                "string",
                "Only schedules whose rule uses this calendar.",
            )
            .param("prefix", "string", "Only names with this prefix.")
            .param(
                "contains",
                "string",
                "Only schedules whose name contains this text, ignoring case.",
            )
            .param("queue", "string", "Only schedules in this queue.")
            .param("kind", "string", "Only schedules of this kind.")
            .param("label", "string", "Filter by `name=value`, or by `name`.")
            .param(
                "last_outcome",
                "string",
                "Only schedules whose last execution ended in this state.",
            )
            .gives_page::<v1::Schedule>("A page.")
            .refuses(&[Code::TenantNotFound, Code::InvalidCursor]),
    ]
}

fn times() -> Vec<Route> {
    const NONE: &[Code] = &[Code::TenantNotFound, Code::ScheduleNotFound];
    const PAGE: &[Code] = &[
        Code::TenantNotFound,
        Code::ScheduleNotFound,
        Code::InvalidCursor,
    ];
    vec![
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/schedules/{schedule}/next",
            "nextOccurrences",
            handler!(read::next),
        )
        .says(
            "schedules",
            "The next occurrences of a schedule as it is defined now.",
        )
        .reads()
        .param("count", "integer", "How many.")
        .gives::<wire::NextOccurrences>(200, "The occurrences.")
        .refuses(NONE),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/schedules/{schedule}/occurrences",
            "listOccurrences",
            handler!(read::occurrences),
        )
        .says(
            "schedules",
            "Lists a schedule's history: the outcome of each occurrence, newest first.",
        )
        .reads()
        .lists()
        .gives_page::<v1::OccurrenceRecord>("A page; open executions come first.")
        .refuses(PAGE),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/schedules/{schedule}/generations",
            "listGenerations",
            handler!(read::generations),
        )
        .says(
            "schedules",
            "Lists a schedule's current definition and the 99 before it, newest first.",
        )
        .reads()
        .lists()
        .param(
            "view",
            "string",
            "`basic` (default) omits payloads, and `full` includes them.",
        )
        .gives_page::<v1::Generation>("A page.")
        .refuses(PAGE),
        Route::new(
            "POST",
            "/v1/schedules:preview",
            "previewSchedule",
            handler!(read::preview),
        )
        .says("schedules", "Previews a rule without storing it.")
        .needs(Right::Known)
        .takes::<wire::Preview>()
        .gives::<wire::PreviewResult>(200, "The occurrences and any warnings.")
        .refuses(&[Code::NotSupported]),
    ]
}
