//! Defines the API's error codes, and converts internal errors into "problem details" responses.
//!
//! Invariant: every response with status 400 or above has a code from [`Code::ALL`]. The OpenAPI document and the docs
//! page publish this list.

pub mod batches;
pub mod plans;
mod rejections;

use punctual_base::excerpt::short_message;
use punctual_base::fault::Fault;
use punctual_base::ids::Revision;
use punctual_base::time::Millis;
use punctual_model::cluster_errors::{
    ForwardError, MembershipError, ReadBarrierError, Unavailable,
};
use punctual_wire::{self as wire, FieldError};

macro_rules! codes {
    ($($name:ident: $text:literal, $status:literal, $retryable:literal, $title:literal;)*) => {
        /// What is wrong, as clients are told.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $(#[doc = $title] $name,)* }

        impl Code {
            /// Every code, in the order of the docs page.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The word in answers.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// The HTTP status.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }

            /// Whether the same request may succeed later without a change.
            #[must_use]
            pub const fn retryable(self) -> bool {
                match self { $(Self::$name => $retryable,)* }
            }

            /// What it means, in a few words.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self { $(Self::$name => $title,)* }
            }
        }
    };
}

codes! {
    MalformedRequest: "malformed_request", 400, false, "The request is not well-formed HTTP.";
    MalformedJson: "malformed_json", 400, false, "The request body is not valid JSON.";
    InvalidRequest: "invalid_request", 422, false, "The request has invalid fields.";
    InvalidParameter: "invalid_parameter", 400, false, "A query parameter or header is invalid.";
    InvalidCursor: "invalid_cursor", 400, false, "The cursor is not valid for this list.";
    NotSupported: "not_supported", 422, false, "This version does not support the feature.";
    NotImplemented: "not_implemented", 501, false, "The transfer coding is not supported; use chunked.";
    AuthNotConfigured: "auth_not_configured", 400, false,
        "An Authorization header was sent, but authentication is not configured.";
    Unauthenticated: "unauthenticated", 401, false, "The request has no valid token.";
    Forbidden: "forbidden", 403, false, "The token does not have permission for this request.";
    OriginRefused: "origin_refused", 403, false, "The request comes from a host or origin that is not allowed.";
    RouteNotFound: "route_not_found", 404, false, "The endpoint does not exist.";
    MethodNotAllowed: "method_not_allowed", 405, false, "The resource does not support the method.";
    TenantNotFound: "tenant_not_found", 404, false, "The tenant does not exist.";
    QueueNotFound: "queue_not_found", 404, false, "The queue does not exist.";
    KeyNotFound: "key_not_found", 404, false, "The concurrency key does not exist: it has no limits and no jobs.";
    ScheduleNotFound: "schedule_not_found", 404, false, "The schedule does not exist.";
    CalendarNotFound: "calendar_not_found", 404, false, "The calendar does not exist.";
    ChannelNotFound: "channel_not_found", 404, false, "The channel does not exist.";
    ExecutionNotFound: "execution_not_found", 404, false, "The execution does not exist.";
    BatchNotFound: "batch_not_found", 404, false, "The batch does not exist.";
    HostNotFound: "host_not_found", 404, false, "The host is not known.";
    OperationNotFound: "operation_not_found", 404, false, "The operation does not exist.";
    ProblemNotFound: "problem_not_found", 404, false, "No open problem has this id.";
    PlanNotFound: "plan_not_found", 404, false, "The plan does not exist.";
    ResourceNotFound: "resource_not_found", 404, false, "No manifest manages a resource of this name.";
    WorkerNotFound: "worker_not_found", 404, false, "The leader has not seen this worker.";
    TokenNotFound: "token_not_found", 404, false, "The token does not exist.";
    MemberNotFound: "member_not_found", 404, false, "The node is not a member of the cluster.";
    RequestTimeout: "request_timeout", 408, true, "The request body did not arrive in time.";
    AlreadyExists: "already_exists", 409, false, "An object with this name already exists.";
    IdConflict: "id_conflict", 409, false, "An execution with this id already exists and has different content.";
    UniqueKeyHeld: "unique_key_held", 409, false, "An open execution holds the unique key.";
    Overlap: "overlap", 409, false, "The schedule's previous execution has not finished.";
    DependencyNotFound: "dependency_not_found", 422, false, "A dependency of the execution does not exist.";
    DependencyUnmet: "dependency_unmet", 409, false, "A dependency of the execution did not end with the required result.";
    SequenceGap: "sequence_gap", 409, true, "An earlier item of the request with the same sequence was rejected.";
    WaitsInSequence: "waits_in_sequence", 409, false, "The execution waits for an earlier member of its sequence.";
    ScheduleCycle: "schedule_cycle", 422, false, "The schedules would wait for each other in a cycle.";
    BatchClosed: "batch_closed", 409, false, "The batch's state does not allow this change.";
    CalendarInUse: "calendar_in_use", 409, false, "The calendar is used by a schedule.";
    ScheduleCompleted: "schedule_completed", 409, false, "The schedule is completed.";
    NotFinal: "not_final", 409, false, "The execution has not finished.";
    AlreadyFinal: "already_final", 409, false, "The execution has already finished.";
    OperationEnded: "operation_ended", 409, false, "The operation has ended.";
    ManagedByManifest: "managed_by_manifest", 409, false, "The object is managed by a manifest.";
    PruneGuard: "prune_guard", 409, false, "The plan would delete so much that it needs confirmation.";
    Pinned: "pinned", 409, false, "This version is blocked because it was rolled back earlier.";
    ResourceBusy: "resource_busy", 409, false, "The resource's state at its provider does not allow this change.";
    BaseMoved: "base_moved", 409, false, "A resource has changed since the plan was made.";
    PlanHashMismatch: "plan_hash_mismatch", 409, false, "The hash does not match the plan.";
    PlanEnded: "plan_ended", 409, false, "The plan cannot be used: it was already applied, has expired or is incomplete.";
    PlanRejected: "plan_rejected", 409, false, "The plan was rejected.";
    ApprovalRequired: "approval_required", 409, false, "The plan needs more approvals.";
    ApprovalSelf: "approval_self", 403, false, "The author of a plan may not approve it.";
    PolicyDenied: "policy_denied", 403, false, "A policy forbids the plan, or no change window is open.";
    PolicyMoved: "policy_moved", 409, true, "Policies changed while the plan was evaluated.";
    NotDeadLettered: "not_dead_lettered", 409, false, "The execution is not a dead letter.";
    ExecutionLeased: "execution_leased", 409, true, "A worker is running the execution.";
    QueueInUse: "queue_in_use", 409, false, "The queue has open executions or is used by a schedule.";
    TenantDeleting: "tenant_deleting", 409, false, "The tenant is being deleted.";
    FeedDisabled: "feed_disabled", 409, false, "The change feed is off.";
    Protected: "protected", 409, false, "The default tenant and the default queue cannot be deleted.";
    Contended: "contended", 409, true, "Concurrent changes prevented the update; nothing was changed.";
    IdempotencyInProgress: "idempotency_in_progress", 409, true,
        "A request with the same idempotency key is in progress.";
    StaleEpoch: "stale_epoch", 409, true, "The client has since sent a write with a higher X-Write-Epoch.";
    MembershipInProgress: "membership_in_progress", 409, true, "Another membership change is in progress.";
    MemberBehind: "member_behind", 409, true, "The node has not caught up with the log.";
    MembershipRefused: "membership_refused", 409, false, "The membership change is not possible in this cluster.";
    UpgradeUnfinished: "upgrade_unfinished", 409, true,
        "The request uses a feature that is available only after all nodes are upgraded.";
    BackupUnavailable: "backup_unavailable", 409, false, "The leader takes no backups at present.";
    SsoNotConfigured: "sso_not_configured", 409, false, "Single sign-on is not configured.";
    ClockNotManual: "clock_not_manual", 409, false, "This node was not started with a manual clock.";
    EventsGone: "events_gone", 410, false, "The change feed cannot resume from this position without a gap.";
    RevisionMismatch: "revision_mismatch", 412, false, "The object's revision does not match the expected one.";
    BodyTooLarge: "body_too_large", 413, false, "The request body is too large.";
    PayloadTooLarge: "payload_too_large", 413, false, "A payload, result or progress is larger than allowed.";
    HeadTooLarge: "head_too_large", 431, false, "The request line and the headers are larger than allowed.";
    UnsupportedMediaType: "unsupported_media_type", 415, false, "The body must be plain JSON.";
    IdempotencyConflict: "idempotency_conflict", 422, false,
        "The idempotency key was already used for a different request.";
    TooLarge: "too_large", 413, false, "The change is too large for one log entry.";
    QuotaExceeded: "quota_exceeded", 429, true, "A quota on unfinished work is reached; retry later.";
    QuotaReached: "quota_reached", 403, false, "A limit on the number of stored objects is reached.";
    QueueNotAllowed: "queue_not_allowed", 403, false, "The tenant or token may not use the queue.";
    TooManyRequests: "too_many_requests", 429, true, "A limit of this node is reached.";
    Overloaded: "overloaded", 429, true, "Too many writes are waiting; retry shortly.";
    NoLeader: "no_leader", 503, true, "The cluster has no leader at the moment.";
    NoQuorum: "no_quorum", 503, true, "A majority of the nodes did not respond in time.";
    IndexNotReached: "index_not_reached", 503, true, "This node did not catch up to the requested log index in time.";
    OutcomeUnknown: "outcome_unknown", 503, true,
        "The request may or may not have taken effect; retry it with the same idempotency key.";
    IssuerUnavailable: "issuer_unavailable", 503, true, "The identity provider cannot be reached or used.";
    Stopping: "stopping", 503, true, "The node is stopping.";
    DiskReserve: "disk_reserve", 507, true,
        "The leader's disk is nearly full. New work is rejected; existing work can still finish.";
    Internal: "internal", 500, false, "Internal server error.";
}

/// An API error, which becomes an error response.
#[derive(Clone, Debug)]
pub struct Error {
    pub code: Code,
    /// A description of the error that is specific to this request.
    pub detail: String,
    pub errors: Vec<FieldError>,
    /// How long the client should wait before it retries.
    pub retry_after: Option<Millis>,
    pub current_revision: Option<Revision>,
    /// Id of the execution that blocks the request.
    pub blocker: Option<String>,
    /// The limit that was reached.
    pub limit: Option<ReachedLimit>,
    /// The HTTP methods that the resource supports, for `method_not_allowed`.
    pub allow: Option<String>,
}

/// Describes a limit that a request has reached.
#[derive(Clone, Debug)]
pub struct ReachedLimit {
    pub name: String,
    pub limit: u64,
    /// The current usage, or the size of the request.
    pub current: u64,
    /// The kind of object that the limit applies to, such as `tenant` or `queue`.
    pub scope: &'static str,
}

/// Shortens a field error's pointer and message to the length limit. This is a safeguard for messages that quote input
/// without first shortening it with [`excerpt`](punctual_base::excerpt::excerpt).
fn short_field_error(error: FieldError) -> FieldError {
    FieldError {
        pointer: short_message(error.pointer),
        code: error.code,
        detail: short_message(error.detail),
    }
}

impl Error {
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: short_message(detail.into()),
            errors: Vec::new(),
            retry_after: None,
            current_revision: None,
            blocker: None,
            limit: None,
            allow: None,
        }
    }

    /// Creates an error that lists invalid fields.
    #[must_use]
    pub fn fields(errors: Vec<FieldError>) -> Self {
        let errors: Vec<_> = errors.into_iter().map(short_field_error).collect();
        let only_unsupported = errors.iter().all(|e| e.code == "not_supported");
        let only_size = errors.iter().all(|e| e.code == "too_large");
        let code = match errors.is_empty() {
            false if only_unsupported => Code::NotSupported,
            false if only_size => Code::PayloadTooLarge,
            _ => Code::InvalidRequest,
        };
        let detail = match errors.as_slice() {
            [] => code.title().to_owned(),
            [one] => format!("{}: {}", one.pointer, one.detail),
            [one, rest @ ..] => {
                format!("{}: {} (and {} more)", one.pointer, one.detail, rest.len())
            }
        };
        Self {
            errors,
            ..Self::new(code, detail)
        }
    }

    /// Creates an error for an invalid query parameter, header or path segment. An example of `pointer` is
    /// `query:count`.
    pub fn parameter(pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        let error = short_field_error(FieldError {
            pointer: pointer.into(),
            code: "invalid".into(),
            detail: detail.into(),
        });
        let detail = format!("{}: {}", error.pointer, error.detail);
        Self {
            errors: vec![error],
            ..Self::new(Code::InvalidParameter, detail)
        }
    }

    /// Creates the error of a node whose disk hangs. The cause goes into `errors`, because released clients need a `code`
    /// that they know.
    #[must_use]
    pub fn disk_stalled(code: Code, advice: &str) -> Self {
        let cause = FieldError {
            pointer: "node".into(),
            code: FieldError::DISK_STALLED.into(),
            detail: "this node's disk is not responding".into(),
        };
        let detail = format!("{}, so {advice}", cause.detail);
        Self {
            errors: vec![cause],
            ..Self::new(code, detail)
        }
    }

    /// Sets how long the client should wait before it retries.
    #[must_use]
    pub fn after(mut self, wait: Millis) -> Self {
        self.retry_after = Some(wait);
        self
    }

    /// Returns the seconds for the `Retry-After` header, at least one. The header is sent with status 429 or 503, and
    /// with any error that has a retry delay.
    #[must_use]
    pub fn retry_after_secs(&self) -> Option<u64> {
        match (self.retry_after, self.code.status()) {
            (Some(wait), _) => Some(wait.0.div_ceil(1_000).max(1)),
            (None, 429 | 503) => Some(1),
            (None, _) => None,
        }
    }

    /// Builds the response body.
    #[must_use]
    pub fn to_wire(&self, request_id: &str) -> wire::Problem {
        wire::Problem {
            kind: format!("/docs#problem-{}", self.code.as_str()),
            title: self.code.title().to_owned(),
            status: self.code.status(),
            detail: self.detail.clone(),
            code: self.code.as_str().to_owned(),
            errors: self.errors.clone(),
            retryable: self.code.retryable(),
            request_id: request_id.to_owned(),
            current_revision: self.current_revision.map(|r| r.to_string()),
            blocker: self.blocker.clone(),
            quota: self.limit.as_ref().map(|l| l.name.clone()),
            limit: self.limit.as_ref().map(|l| l.limit),
            current: self.limit.as_ref().map(|l| l.current),
            scope: self.limit.as_ref().map(|l| l.scope.to_owned()),
        }
    }
}

impl From<Fault> for Error {
    /// Logs the fault. The client gets no internal details.
    fn from(fault: Fault) -> Self {
        tracing::error!(%fault, "a request failed with an internal error");
        Self::new(
            Code::Internal,
            "an internal error occurred; see the node's log for the cause",
        )
    }
}

impl From<Unavailable> for Error {
    fn from(why: Unavailable) -> Self {
        let detail = why.to_string();
        match why {
            Unavailable::NotLeader { .. } => Self::new(Code::NoLeader, detail),
            Unavailable::Overloaded { retry_after } => {
                Self::new(Code::Overloaded, detail).after(retry_after)
            }
            Unavailable::Unknown | Unavailable::Replaced => Self::new(Code::OutcomeUnknown, detail),
            Unavailable::Stopping => Self::new(Code::Stopping, detail),
            Unavailable::TooLarge(_) => Self::new(Code::TooLarge, detail),
            Unavailable::TooNew => Self::new(Code::UpgradeUnfinished, detail),
        }
    }
}

impl From<ReadBarrierError> for Error {
    fn from(why: ReadBarrierError) -> Self {
        let code = match why {
            ReadBarrierError::NoLeader => Code::NoLeader,
            ReadBarrierError::NoQuorum => Code::NoQuorum,
            ReadBarrierError::Stopped => Code::Stopping,
        };
        Self::new(code, why.to_string())
    }
}

impl From<ForwardError> for Error {
    fn from(why: ForwardError) -> Self {
        let code = match why {
            ForwardError::Unreachable(_) => Code::NoLeader,
            ForwardError::Unknown(_) => Code::OutcomeUnknown,
            ForwardError::TooLarge => Code::BodyTooLarge,
        };
        Self::new(code, why.to_string())
    }
}

impl From<MembershipError> for Error {
    fn from(why: MembershipError) -> Self {
        let code = match why {
            MembershipError::NotLeader { .. } => Code::NoLeader,
            MembershipError::InProgress => Code::MembershipInProgress,
            MembershipError::Behind { .. } => Code::MemberBehind,
            MembershipError::Rejected(_) => Code::MembershipRefused,
            MembershipError::Unknown => Code::OutcomeUnknown,
            MembershipError::Stopped => Code::Stopping,
        };
        Self::new(code, why.to_string())
    }
}

/// Creates the error for a response that cannot be serialised.
pub fn serialisation_error(error: &serde_json::Error) -> Error {
    let detail = format!("the response cannot be serialised: {error}");
    Error::new(Code::Internal, detail)
}

#[cfg(test)]
mod tests;
