//! Defines the worker conformance cases as data: the requests to expect, and the responses to send. `strict` has the
//! cases that only warn by default.
//!
//! Invariant: a case is only a list of steps. Rules that apply to every case are checked in `runner`.

use std::fmt;

/// The default lease length in tests, whatever the worker asks for. It is long enough for a busy machine, and short
/// enough to wait for.
const LEASE_MS: u64 = 3_000;
/// A longer lease for cases that check timing, because a worker's safety margin is a fraction of the lease length.
pub(super) const LONG_MS: u64 = 9_000;

/// A kind of request that a case can expect from the worker. A claim that includes reports counts as both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Claim,
    /// A retried claim, with the same request id as the one that got no response.
    SameClaim,
    Renewal,
    /// A renewal of a running job that carries the progress from the job's payload.
    Progress,
    Completion,
    Failure,
    Release,
    /// A report of any kind.
    Report,
    /// Any outcome report or request for new jobs. Either shows that the worker has stopped running the job.
    Freed,
    SignOff,
}

impl fmt::Display for RequestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Claim => "a claim",
            Self::SameClaim => "a claim with the same request_id",
            Self::Renewal => "a renewal",
            Self::Progress => "a renewal with the job's progress, before any report,",
            Self::Release => "the release of a job",
            Self::Completion => "the report of a success",
            Self::Failure => "the report of a failure",
            Self::Report => "a report",
            Self::Freed => "a report or another claim",
            Self::SignOff => "the request to deregister the worker",
        })
    }
}

/// How the test server responds to a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScriptedReply {
    /// Responds like a healthy server with no jobs to grant.
    Usual,
    /// Grants up to [`TestJob::copies`] jobs, but no more than the worker asks for.
    Grant(TestJob),
    /// Grants [`TestJob::copies`] jobs if the worker asks for at least that many, as when it prefetches. Otherwise
    /// grants one job that finishes at once.
    GrantAhead(TestJob),
    /// Grants one job after delaying the claim for half a lease.
    GrantLate(TestJob),
    /// Grants one job, but drops the response.
    GrantLost(TestJob),
    /// Reports that the lease has ended.
    LeaseLost,
    /// Reports that the job's cancellation was requested.
    Cancel,
    /// Tells the worker to drain.
    Drain,
    /// Responds with this HTTP status and `Retry-After: 1`.
    Busy(u16),
    /// Closes the connection without processing the request or responding.
    HangUp,
    /// Imitates a proxy that redirects to its login page. The request is not processed.
    Redirect,
    /// Imitates a proxy that responds 200 with its own JSON. The request is not processed.
    Foreign,
    /// Imitates a proxy that responds with this status and its own error page. The request is not processed.
    Page(u16),
    /// 422: the request is invalid, and repeating it cannot help.
    Invalid,
}

/// A job that a test case gives to the worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestJob {
    pub work_ms: u64,
    pub fail: bool,
    pub lease_ms: u64,
    /// The attempt's time limit, if it has one.
    pub limit_ms: Option<u64>,
    /// The length of the text that the handler sets as its progress; 0: none.
    pub progress_bytes: usize,
    pub block: bool,
    pub give_back: bool,
    pub max_attempts: u32,
    pub copies: usize,
}

pub(super) const fn job(work_ms: u64) -> TestJob {
    TestJob {
        work_ms,
        fail: false,
        lease_ms: LEASE_MS,
        limit_ms: None,
        progress_bytes: 0,
        block: false,
        give_back: false,
        max_attempts: 5,
        copies: 1,
    }
}

/// A job that runs far longer than any test case.
pub(super) const ENDLESS: TestJob = job(600_000);

/// A setting that a case passes to the worker through its environment.
#[derive(Clone, Copy, Debug)]
pub(super) enum WorkerSetting {
    Slots(usize),
    /// The server requires the token that is in `PUNCTUAL_TOKEN_FILE`.
    TokenFile,
    /// The server requires the token that is in `PUNCTUAL_TOKEN`, and `PUNCTUAL_TOKEN_FILE` names a missing file.
    MissingTokenFile,
    HealthCheck,
}

/// One action or expectation in a test case.
#[derive(Clone, Copy, Debug)]
pub(super) enum TestStep {
    /// Starts the worker with this setting.
    Given(WorkerSetting),
    /// Expects this kind of request within the given milliseconds, and sends this reply. Other requests get the usual
    /// response.
    On(RequestKind, u64, ScriptedReply),
    /// Expects no request of this kind for the given milliseconds. A worker that has exited passes.
    Silence(RequestKind, u64),
    /// Sends this reply to every renewal from now on.
    Renewals(ScriptedReply),
    /// Treats the first value that the worker sends in this field, such as `progress`, as invalid. Every request with
    /// that value gets 422.
    Rejects(&'static str),
    /// The node that received the latest request stops responding.
    NodeDies,
    /// Starts (`true`) or ends an outage, during which no request gets a response.
    Outage(bool),
    /// Invalidates the worker's token. The new token is written to the token file after two requests were rejected.
    RotateToken,
    /// Grants jobs that finish at once, until the worker claims more than it has free slots. Then grants copies of this
    /// job, and expects the worker to release one.
    Prefetch(TestJob),
    /// Expects every granted job to be completed or released before its lease expires.
    AllFinish,
    /// Expects the worker's `/healthz` to respond with 200, and its `/readyz` with this status.
    Readiness(u16),
    /// Sends SIGTERM to the worker.
    Terminate,
    /// Expects the worker's process to exit.
    Exit,
    /// Expects the worker's process to exit with a non-zero status.
    ExitWithError,
}

use RequestKind::{Claim, Completion, Failure, Freed, Renewal, Report, SameClaim, SignOff};
use ScriptedReply::{
    Busy, Cancel, Drain, Grant, GrantLate, GrantLost, HangUp, Invalid, LeaseLost, Usual,
};
use TestStep::{Exit, ExitWithError, NodeDies, On, Rejects, Renewals, Silence, Terminate};

/// A conformance test: its name, the behaviour expected of the worker, and the steps that check it.
pub(super) struct TestCase {
    pub name: &'static str,
    pub expected: &'static str,
    pub steps: &'static [TestStep],
}

/// Expects the first claim, with a long timeout because the worker must start up.
pub(super) const fn first(reply: ScriptedReply) -> TestStep {
    On(Claim, 20_000, reply)
}

/// Expects a request within a few seconds.
pub(super) const fn soon(call: RequestKind, reply: ScriptedReply) -> TestStep {
    On(call, 6_000, reply)
}

/// The required cases. Workers of every release must pass them, so new cases go into `strict` instead.
pub(super) const CASES: &[TestCase] = &[
    TestCase {
        name: "success",
        expected: "The worker reports a finished job as complete, then claims the next job.",
        steps: &[
            first(Grant(job(0))),
            soon(Completion, Usual),
            soon(Claim, Usual),
        ],
    },
    TestCase {
        name: "failure",
        expected: "The worker reports a job that fails as failed.",
        steps: &[
            first(Grant(TestJob {
                fail: true,
                ..job(0)
            })),
            soon(Failure, Usual),
        ],
    },
    TestCase {
        name: "long-job",
        expected: "The worker keeps renewing a lease before it expires, until the job finishes.",
        steps: &[
            first(Grant(job(2 * LEASE_MS))),
            soon(Renewal, Usual),
            soon(Renewal, Usual),
            soon(Renewal, Usual),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "lost-claim",
        expected: "If a claim gets no response, the worker retries it with the same request_id and runs the job once.",
        steps: &[
            first(GrantLost(job(0))),
            soon(SameClaim, Usual),
            soon(Completion, Usual),
            Silence(Completion, 500),
        ],
    },
    TestCase {
        name: "lost-report",
        expected: "If a report gets no response, the worker sends it again.",
        steps: &[
            first(Grant(job(0))),
            soon(Completion, HangUp),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "bad-progress",
        expected: "If the server rejects a progress value, the worker renews the lease without that value.",
        steps: &[
            Rejects("progress"),
            first(Grant(job(LEASE_MS))),
            soon(Renewal, Usual),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "bad-claim",
        expected: "If the server rejects a claim as invalid, the worker exits with an error instead of idling.",
        steps: &[first(Invalid), ExitWithError],
    },
    TestCase {
        name: "busy-claim",
        expected: "After 503 the worker waits as long as Retry-After says, and claims again.",
        steps: &[
            first(Busy(503)),
            Silence(Claim, 900),
            soon(Claim, Grant(job(0))),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "busy-report",
        expected: "After 429 the worker waits as long as Retry-After says, and reports again.",
        steps: &[
            first(Grant(job(0))),
            soon(Completion, Busy(429)),
            Silence(Completion, 900),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "dead-node",
        expected: "When a node dies, the worker switches to another node listed in PUNCTUAL_SERVER.",
        steps: &[
            first(Grant(job(200))),
            NodeDies,
            soon(Completion, Usual),
            soon(Claim, Usual),
        ],
    },
    TestCase {
        name: "failed-renewal",
        expected: "If a lease renewal fails, the worker retries it and the job keeps running.",
        steps: &[
            first(Grant(job(LEASE_MS))),
            soon(Renewal, Busy(503)),
            soon(Renewal, Usual),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "late-lease",
        expected: "If the claim request took more than a third of the lease duration, the worker renews the lease before it starts the job.",
        steps: &[
            first(GrantLate(job(0))),
            soon(Renewal, Usual),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "no-renewal",
        expected: "If a lease cannot be renewed, the worker stops the job before the lease expires.",
        steps: &[
            Renewals(Busy(503)),
            first(Grant(TestJob {
                lease_ms: LONG_MS,
                ..ENDLESS
            })),
            On(Freed, LONG_MS, Usual),
        ],
    },
    TestCase {
        name: "lost-lease",
        expected: "When a renewal returns lease_lost, the worker stops the job and claims the next one.",
        steps: &[
            first(Grant(ENDLESS)),
            soon(Renewal, LeaseLost),
            soon(Claim, Grant(job(0))),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "cancel",
        expected: "When a renewal returns cancel_requested, the worker stops the job and reports its outcome.",
        steps: &[
            first(Grant(ENDLESS)),
            soon(Renewal, Cancel),
            soon(Report, Usual),
        ],
    },
    TestCase {
        name: "time-limit",
        expected: "The worker stops a job that reaches its deadline_at.",
        steps: &[
            first(Grant(TestJob {
                limit_ms: Some(2_000),
                ..ENDLESS
            })),
            On(Freed, 4_000, Usual),
        ],
    },
    TestCase {
        name: "drain",
        expected: "When a response has the drain flag set, the worker stops claiming jobs and deregisters.",
        steps: &[first(Drain), soon(SignOff, Usual), Silence(Claim, 500)],
    },
    TestCase {
        name: "sigterm",
        expected: "After SIGTERM, the worker stops claiming, finishes and reports its job, deregisters and exits.",
        steps: &[
            first(Grant(job(LEASE_MS))),
            // Wait for a renewal, which proves that the job has started. An earlier SIGTERM could make the worker
            // release it.
            soon(Renewal, Usual),
            Terminate,
            soon(Completion, Usual),
            soon(SignOff, Usual),
            Exit,
        ],
    },
    TestCase {
        name: "idle-sigterm",
        expected: "After SIGTERM, an idle worker deregisters and exits.",
        steps: &[first(Usual), Terminate, soon(SignOff, Usual), Exit],
    },
];
