//! Defines the conformance cases that only warn without `--strict`, because workers written for an earlier release may
//! fail them. Add new cases here.

use super::cases::RequestKind::{Claim, Completion, Failure, Progress, Release, Renewal, Report};
use super::cases::ScriptedReply::{Cancel, Foreign, Grant, Page, Redirect, Usual};
use super::cases::TestStep::{
    AllFinish, Given, On, Outage, Prefetch, Readiness, Rejects, RotateToken, Terminate,
};
use super::cases::WorkerSetting::{HealthCheck, MissingTokenFile, Slots, TokenFile};
use super::cases::{ENDLESS, LONG_MS, TestCase, TestJob, first, job, soon};

/// A job that finishes at once. Its lease is so long that no regular renewal happens during a case.
pub(super) const INSTANT: TestJob = TestJob {
    lease_ms: 60_000,
    ..job(0)
};
const WITH_PROGRESS: TestJob = TestJob {
    progress_bytes: 8,
    ..INSTANT
};
/// An endless job whose lease is long enough to retry a renewal.
const PATIENT: TestJob = TestJob {
    lease_ms: LONG_MS,
    ..ENDLESS
};

pub(super) const CASES: &[TestCase] = &[
    TestCase {
        name: "redirect",
        expected: "If the response to a report is a redirect, the worker sends the report again.",
        steps: &[
            first(Grant(job(0))),
            // Redirect twice, because a worker may first include the report in a claim, and then send it alone.
            soon(Completion, Redirect),
            soon(Completion, Redirect),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "foreign-200",
        expected: "If the response to a report is a 200 without the expected results, the worker sends the report again.",
        steps: &[
            first(Grant(job(0))),
            soon(Completion, Foreign),
            soon(Completion, Foreign),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "bad-result",
        expected: "If the server rejects a job's result, the worker reports the job as complete without the result.",
        steps: &[
            Rejects("result"),
            first(Grant(job(0))),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "last-attempt",
        expected: "The worker releases a prefetched job at once if the job is on its last attempt.",
        steps: &[Prefetch(TestJob {
            work_ms: 100,
            max_attempts: 1,
            copies: 2,
            ..INSTANT
        })],
    },
    TestCase {
        name: "blocking",
        expected: "Jobs that block one after another, each for a small part of the lease, all keep their leases.",
        steps: &[
            Given(Slots(10)),
            first(Grant(TestJob {
                block: true,
                copies: 10,
                ..job(400)
            })),
            AllFinish,
        ],
    },
    TestCase {
        name: "progress",
        expected: "The worker sends new progress without waiting for the next regular renewal.",
        steps: &[
            first(Grant(TestJob {
                work_ms: ENDLESS.work_ms,
                ..WITH_PROGRESS
            })),
            soon(Progress, Usual),
        ],
    },
    TestCase {
        name: "done-progress",
        expected: "The worker sends a job's last progress before it reports success.",
        steps: &[
            first(Grant(WITH_PROGRESS)),
            soon(Progress, Usual),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "fail-progress",
        expected: "The worker sends a job's last progress before it reports failure.",
        steps: &[
            first(Grant(TestJob {
                fail: true,
                ..WITH_PROGRESS
            })),
            soon(Progress, Usual),
            soon(Failure, Usual),
        ],
    },
    TestCase {
        name: "back-progress",
        expected: "The worker sends a job's last progress before it gives the job back.",
        steps: &[
            first(Grant(TestJob {
                give_back: true,
                ..WITH_PROGRESS
            })),
            soon(Progress, Usual),
            soon(Release, Usual),
        ],
    },
    TestCase {
        name: "big-progress",
        expected: "Progress that is too large to store does not fail the job.",
        steps: &[
            first(Grant(TestJob {
                progress_bytes: 20_000,
                ..INSTANT
            })),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "proxy-claim",
        expected: "A worker that has reached the server once retries a claim after any response from a proxy.",
        steps: &[
            first(Usual),
            soon(Claim, Page(500)),
            soon(Claim, Page(404)),
            soon(Claim, Page(401)),
            soon(Claim, Redirect),
            soon(Claim, Foreign),
            On(Claim, 15_000, Grant(INSTANT)),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "proxy-report",
        expected: "The worker retries a renewal or a report that gets a proxy's error page.",
        steps: &[
            first(Grant(PATIENT)),
            On(Renewal, LONG_MS, Page(404)),
            soon(Renewal, Cancel),
            soon(Claim, Grant(INSTANT)),
            soon(Completion, Page(403)),
            soon(Completion, Page(404)),
            soon(Completion, Page(500)),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "token-job",
        expected: "After 401 the worker rereads its token file, and loses neither its running job nor the report.",
        steps: &[
            Given(TokenFile),
            first(Grant(PATIENT)),
            RotateToken,
            On(Renewal, LONG_MS, Cancel),
            RotateToken,
            soon(Report, Usual),
            soon(Claim, Usual),
        ],
    },
    TestCase {
        name: "token-idle",
        expected: "After 401 an idle worker keeps rereading its token file, and then claims again.",
        steps: &[
            Given(TokenFile),
            first(Usual),
            RotateToken,
            soon(Claim, Grant(INSTANT)),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "no-token-file",
        expected: "If PUNCTUAL_TOKEN_FILE names a missing file, the worker uses PUNCTUAL_TOKEN.",
        steps: &[
            Given(MissingTokenFile),
            first(Grant(INSTANT)),
            soon(Completion, Usual),
        ],
    },
    TestCase {
        name: "health",
        expected: "At PUNCTUAL_HEALTH_LISTEN, /healthz always succeeds, and /readyz fails during an outage or a drain.",
        steps: &[
            Given(HealthCheck),
            first(Usual),
            Readiness(200),
            Outage(true),
            Readiness(503),
            Outage(false),
            Readiness(200),
            soon(Claim, Grant(PATIENT)),
            On(Renewal, LONG_MS, Usual),
            Terminate,
            Readiness(503),
        ],
    },
];
