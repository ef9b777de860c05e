//! Keeps the client methods of releases 0.1.0 and 0.2.0, whose types cannot gain fields. Each corresponds to a method
//! of [`V1`](crate::V1).
//!
//! Do not add methods here. The CLI does not use them.

mod preserve_newer_fields;

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{
    Answer, AuditFilter, Call, Client, DriftFilter, Error, ExecutionFilter, ListFilter,
    PutCondition, Steer, lenient_json,
};
use punctual_wire::{
    AddMember, AuditRecord, AuditRecordAdded, Backfill, Calendar, Claim, ClaimResult, Cluster,
    ControlSummary, CreatePlan, CreateRollback, CreateToken, DeadLetterChoice, DeadLetterResults,
    Execution, Extended, FixDrift, Forecast, FullHealth, FullSummary, Generation, Instant,
    KeyedResults, Member, NewToken, OccurrenceRecord, Operation, Page, Pause, PauseSchedule, Plan,
    PlanDecision, PlanHealth, PolicyVersion, ProviderJob, Queue, QueueStats, QueueStatsAdded,
    RedeemCode, Replay, ReportLeases, ReportResults, Reschedule, ResourceHealth, ResumeResult,
    ResumeSchedule, RetryNow, RotateToken, ScanAnswer, ScanReport, Schedule, Span, SteerOperation,
    SteerResource, StepAnswer, StepReport, SubmitBatchResult, TestPolicy, TestedPlans, Token,
    TokenGrants, Worker, v1,
};

/// Declares methods that call the [`V1`](crate::V1) method of the same name, and convert its arguments and its response.
macro_rules! released {
    ($(fn $name:ident $(<$body:ident $(: ?$sized:ident)?>)? ($($arg:ident: $type:ty $(=> $to:ident)?),*)
        -> $value:ty $(=> $from:ident)?;)+) => {
        impl Client {$(
            #[doc = concat!("[`V1::", stringify!($name), "`](crate::V1::", stringify!($name), ") with types that lack the newer fields.")]
            pub async fn $name $(<$body: Serialize + Sync $(+ ?$sized)?>)? (&self, $($arg: $type),*)
                -> Result<Answer<$value>, Error>
            {
                let answer = self.v1().$name($(released!(@argument $arg $(, $to)?)),*).await?;
                Ok(answer.map(released!(@response $($from)?)))
            }
        )+}
    };
    (@argument $arg:ident) => { $arg };
    (@argument $arg:ident, $to:ident) => { &$to($arg) };
    (@response) => { Into::into };
    (@response $from:ident) => { $from };
}

released! {
    fn cluster() -> Cluster;
    fn put_calendar<B: ?Sized>(name: &str, body: &B, dry_run: bool, cursor: Option<&str>) -> Calendar;
    fn get_calendar(name: &str) -> Calendar;
    fn calendar_generations(name: &str) -> Page<Calendar> => page;
    fn list_calendars(page_size: Option<u32>, cursor: Option<&str>) -> Page<Calendar> => page;
    fn forecast(start: Option<Instant>, minutes: Option<u32>, tenant: Option<&str>, queue: Option<&str>) -> Forecast;
    fn pause_cluster(is_paused: bool, body: &Pause) -> Cluster;
    fn add_member(body: &AddMember) -> Member;
    fn list_audit(filter: &AuditFilter) -> Page<AuditRecord> => page;
    fn list_unmanaged_jobs(provider: &str, page_size: Option<u32>, cursor: Option<&str>) -> Page<ProviderJob> => page;
    fn scan_provider(provider: &str, wait: Duration) -> Execution;
    fn list_drift(filter: DriftFilter<'_>, page_size: Option<u32>, cursor: Option<&str>) -> Page<ResourceHealth> => page;
    fn get_control_summary() -> ControlSummary;
    fn get_resource_health(resource: &str) -> ResourceHealth;
    fn steer_resource(resource: &str, body: &SteerResource) -> ResourceHealth;
    fn accept_drift(resource: &str) -> Plan;
    fn add_to_batch<B>(batch: &str, items: &[B], added_by: Option<&str>) -> KeyedResults;
    fn submit_execution<B: ?Sized>(body: &B, dry_run: bool) -> Execution;
    fn submit_latest<B: ?Sized>(body: &B, dry_run: bool) -> Execution;
    fn submit_executions<B>(items: &[B]) -> SubmitBatchResult;
    fn get_execution(execution: &str, wait: Duration) -> Execution;
    fn list_executions(filter: &ExecutionFilter) -> Page<Execution> => page;
    fn search_executions(filter: &ExecutionFilter, contains: Option<&str>) -> Page<Execution> => page;
    fn replay_execution(execution: &str, body: &Replay) -> Execution;
    fn retry_execution_now(execution: &str, body: &RetryNow) -> Execution;
    fn reschedule_execution(execution: &str, body: &Reschedule) -> Execution;
    fn discard_dead_letters(body: &DeadLetterChoice) -> DeadLetterResults;
    fn replay_dead_letters(body: &DeadLetterChoice) -> DeadLetterResults;
    fn create_plan(body: &CreatePlan, dry_run: bool) -> Plan;
    fn create_rollback(body: &CreateRollback, dry_run: bool) -> Plan;
    fn approve_plan(body: &PlanDecision) -> Plan;
    fn reject_plan(body: &PlanDecision) -> Plan;
    fn apply_plan(body: &PlanDecision) -> Plan;
    fn get_plan(plan: &str) -> Plan;
    fn list_plans(collection: Option<&str>, page_size: Option<u32>, cursor: Option<&str>) -> Page<Plan> => page;
    fn list_policies(page_size: Option<u32>, cursor: Option<&str>) -> Page<PolicyVersion> => page;
    fn create_operation<B: ?Sized>(body: &B, dry_run: bool) -> Operation;
    fn backfill_schedule(schedule: &str, body: &Backfill => to_v1, dry_run: bool) -> Operation;
    fn backfill_gaps(schedule: &str, body: &Backfill => to_v1, dry_run: bool) -> Operation;
    fn get_operation(operation: &str) -> Operation;
    fn list_operations(page_size: Option<u32>, cursor: Option<&str>) -> Page<Operation> => page;
    fn steer_operation(operation: &str, to: Steer, body: &SteerOperation) -> Operation;
    fn put_queue<B: ?Sized>(queue: &str, body: &B, condition: &PutCondition, dry_run: bool) -> Queue;
    fn get_queue(queue: &str) -> Queue;
    fn list_queues(page_size: Option<u32>, cursor: Option<&str>) -> Page<Queue> => page;
    fn pause_queue(queue: &str, body: &Pause) -> Queue;
    fn resume_queue(queue: &str, body: &Pause) -> Queue;
    fn queue_stats(queue: &str) -> QueueStats;
    fn report_step(queue: &str, body: &StepReport => to_v1) -> StepAnswer;
    fn report_scan(queue: &str, body: &ScanReport => to_v1) -> ScanAnswer;
    fn redeem_code(body: &RedeemCode) -> NewToken;
    fn exchange_jwt(jwt: &str) -> NewToken;
    fn calendar_schedules(name: &str, page_size: Option<u32>, cursor: Option<&str>) -> Page<Schedule> => page;
    fn create_token(body: &CreateToken => to_v1) -> NewToken;
    fn mint_token(body: &CreateToken => to_v1) -> NewToken;
    fn rotate_token(token: &str, body: &RotateToken) -> NewToken;
    fn own_token() -> Token;
    fn list_workers(cursor: Option<&str>) -> Page<Worker> => page;
    fn list_tokens(page_size: Option<u32>, cursor: Option<&str>) -> Page<Token> => page;
    fn reopen_plan(body: &PlanDecision) -> Plan;
    fn fix_drift(body: &FixDrift, reason: Option<&str>) -> Plan;
    fn delete_tenant(tenant: &str, hold: Option<Span>, reason: Option<&str>, dry_run: bool) -> Operation;
    fn patch_schedule<B: ?Sized>(schedule: &str, patch: &B, revision: Option<&str>, dry_run: bool) -> Schedule;
    fn create_schedule<B: ?Sized>(body: &B, dry_run: bool) -> Schedule;
    fn get_schedule(schedule: &str) -> Schedule;
    fn list_schedules(filter: &ListFilter) -> Page<Schedule> => page;
    fn search_schedules(filter: &ListFilter, contains: Option<&str>) -> Page<Schedule> => page;
    fn pause_schedule(schedule: &str, body: &PauseSchedule) -> Schedule;
    fn resume_schedule(schedule: &str, body: &ResumeSchedule, dry_run: bool) -> ResumeResult;
    fn occurrences(schedule: &str, page_size: Option<u32>, cursor: Option<&str>) -> Page<OccurrenceRecord> => page;
    fn generations(schedule: &str, page_size: Option<u32>, cursor: Option<&str>) -> Page<Generation> => page;
    fn test_policy(body: &TestPolicy => to_v1) -> TestedPlans;
}

impl crate::V1<'_> {
    /// Replaces a token's secret. Like [`Self::rotate_token_with`], but takes the older request type, which lacks the
    /// newer fields.
    pub async fn rotate_token(
        self,
        token: &str,
        body: &RotateToken,
    ) -> Result<Answer<v1::NewToken>, Error> {
        self.rotate_token_with(token, &to_v1(body)).await
    }
}

fn to_v1<A: Clone + Into<B>, B>(body: &A) -> B {
    body.clone().into()
}

fn page<A: Into<B>, B>(page: Page<A>) -> Page<B> {
    Page {
        items: page.items.into_iter().map(Into::into).collect(),
        next_cursor: page.next_cursor,
    }
}

// These two methods send the old request types directly. Converting them to the `v1` types would copy every job result
// that they contain.
impl Client {
    /// [`V1::claim`](crate::V1::claim) with types that lack the newer fields.
    pub async fn claim(&self, claim: &Claim) -> Result<Answer<ClaimResult>, Error> {
        self.call_once(Self::claim_call(claim.wait_ms).json(claim)?)
            .await
    }

    /// [`V1::report`](crate::V1::report) with a type that lacks the newer fields.
    pub async fn report(&self, body: &ReportLeases) -> Result<Answer<ReportResults>, Error> {
        self.call_once(Call::repeatable_post("/v1/leases:report").json(body)?)
            .await
    }
}

impl Client {
    /// [`V1::create_token`](crate::V1::create_token) with the fields of 0.2.0.
    pub async fn create_token_extended(
        &self,
        body: &Extended<CreateToken, TokenGrants>,
    ) -> Result<Answer<NewToken>, Error> {
        Ok(self
            .v1()
            .create_token(&with_grants(body))
            .await?
            .map(Into::into))
    }

    /// [`V1::mint_token`](crate::V1::mint_token) with the fields of 0.2.0.
    pub async fn mint_token_extended(
        &self,
        body: &Extended<CreateToken, TokenGrants>,
    ) -> Result<Answer<NewToken>, Error> {
        Ok(self
            .v1()
            .mint_token(&with_grants(body))
            .await?
            .map(Into::into))
    }

    /// [`V1::list_drift`](crate::V1::list_drift) with the fields of 0.2.0.
    pub async fn list_drift_extended(
        &self,
        filter: DriftFilter<'_>,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<FullHealth>>, Error> {
        reread(self.v1().list_drift(filter, page_size, cursor).await?)
    }

    /// [`V1::get_resource_health`](crate::V1::get_resource_health) with the fields of 0.2.0.
    pub async fn get_resource_health_extended(
        &self,
        resource: &str,
    ) -> Result<Answer<FullHealth>, Error> {
        reread(self.v1().get_resource_health(resource).await?)
    }

    /// [`V1::get_control_summary`](crate::V1::get_control_summary) with the fields of 0.2.0.
    pub async fn get_control_summary_extended(&self) -> Result<Answer<FullSummary>, Error> {
        reread(self.v1().get_control_summary().await?)
    }

    /// [`V1::get_plan`](crate::V1::get_plan) with the fields of 0.2.0.
    pub async fn get_plan_health(
        &self,
        plan: &str,
    ) -> Result<Answer<Extended<Plan, PlanHealth>>, Error> {
        reread(self.v1().get_plan(plan).await?)
    }

    /// [`V1::list_plans`](crate::V1::list_plans) with the fields of 0.2.0.
    pub async fn list_plan_health(
        &self,
        collection: Option<&str>,
        page_size: Option<u32>,
        cursor: Option<&str>,
    ) -> Result<Answer<Page<Extended<Plan, PlanHealth>>>, Error> {
        reread(self.v1().list_plans(collection, page_size, cursor).await?)
    }

    /// [`V1::list_audit`](crate::V1::list_audit) with the fields of 0.2.0.
    pub async fn list_audit_extended(
        &self,
        filter: &AuditFilter,
    ) -> Result<Answer<Page<Extended<AuditRecord, AuditRecordAdded>>>, Error> {
        reread(self.v1().list_audit(filter).await?)
    }

    /// [`V1::queue_stats`](crate::V1::queue_stats) with the fields of 0.2.0.
    pub async fn queue_stats_extended(
        &self,
        queue: &str,
    ) -> Result<Answer<Extended<QueueStats, QueueStatsAdded>>, Error> {
        reread(self.v1().queue_stats(queue).await?)
    }
}

fn with_grants(body: &Extended<CreateToken, TokenGrants>) -> v1::CreateToken {
    let mut flat: v1::CreateToken = to_v1(&body.base);
    flat.collections.clone_from(&body.added.collections);
    flat.providers.clone_from(&body.added.providers);
    flat
}

/// Parses the response's body again, as another type.
fn reread<T, U: DeserializeOwned>(answer: Answer<T>) -> Result<Answer<U>, Error> {
    match parse(&answer.text) {
        Ok(value) => Ok(answer.map(|_| value)),
        Err(error) => Err(Error::Unreadable {
            status: answer.status,
            detail: error.to_string(),
        }),
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    serde_json::from_str(text).or_else(|strict| {
        lenient_json::read(text)
            .map(|(value, _unknown)| value)
            .map_err(|_| strict)
    })
}

impl<T> Answer<T> {
    /// The fields that the response has beyond those of `T`, such as [`punctual_wire::ScheduleAdded`], or a [`Page`] of them.
    /// They have their defaults if the server is older. The responses of [`V1`](crate::V1) already have all fields.
    #[must_use]
    pub fn added<A: DeserializeOwned + Default>(&self) -> A {
        parse(&self.text).unwrap_or_default()
    }
}
