//! Runs one conformance case: responds to the worker's requests, and reports any unexpected behaviour.
//!
//! Invariants, in every case:
//! 1. A lease expires unless it is renewed in time, and a report on an expired lease is ignored.
//! 2. A worker may reuse a request id only for a claim that got no response.
//! 3. A draining worker must not claim jobs.

use std::collections::BTreeSet;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::cases::{RequestKind, ScriptedReply, TestCase, TestJob, TestStep};
use super::environment::{WorkerEnvironment, probe};
use super::messages::{
    done, items, number_of, payload, problem, progress, reports, request_id, result, token,
};
use super::server::{self, FakeResponse, Request};
use super::strict::INSTANT;
use punctual_base::time::{Millis, Timestamp};

/// Long-poll time of a claim that gets no job. It is shorter than workers ask for, to keep the cases quick.
const POLL: Duration = Duration::from_millis(200);
/// Grace period for a claim that was already in flight when the worker was told to drain.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(500);
/// If a worker has not claimed jobs in advance after this many zero-length jobs, the test assumes that it never does.
const WARM_UP_JOBS: usize = 40;
/// The delay added to claim responses while the test tries to make a worker prefetch. Workers prefetch only if claims
/// are slower than jobs.
const WARM_UP_CLAIM: Duration = Duration::from_millis(10);
/// The fake cluster's time at the start of a case. It differs from the real time, to catch workers that compare it with
/// their own clock.
const EPOCH_MS: i64 = 1_900_000_000_000;

/// A job that was granted to the worker, with the state of its lease.
struct GrantedJob {
    job: TestJob,
    until: Instant,
    ends_at: Option<Instant>,
    is_over: bool,
    is_reported: bool,
    has_failed: bool,
}

/// The state of a running test case.
struct CaseRunner {
    requests: mpsc::Receiver<Request>,
    began: Instant,
    granted: Vec<GrantedJob>,
    /// The request id of the claim whose response was dropped, and the number of its job.
    lost_claim: Option<(String, usize)>,
    answered: BTreeSet<String>,
    renewals: ScriptedReply,
    /// The request field that [`TestStep::Rejects`] names, and the value to reject: the first one that the worker sends
    /// in it.
    rejected: Option<(&'static str, Option<Value>)>,
    asked_last: usize,
    dead: Option<usize>,
    is_down: bool,
    environment: WorkerEnvironment,
    draining_since: Option<Instant>,
}

/// The event that ended a wait for the worker.
enum WaitOutcome {
    /// The expected request arrived.
    Received,
    /// The worker process exited.
    Exited(ExitStatus),
    /// The wait timed out.
    TimedOut,
}

/// Starts the worker, and runs all steps of the case.
pub(super) async fn run_case(
    case: &TestCase,
    command: &[String],
    pass_output: bool,
) -> Result<(), String> {
    let mut tasks = JoinSet::new();
    let (sender, requests) = mpsc::channel(64);
    let mut urls = Vec::new();
    for node in 0..2 {
        let url = server::serve(node, sender.clone(), &mut tasks).await;
        urls.push(url.map_err(|e| format!("cannot listen on a loopback port: {e}"))?);
    }
    let environment =
        WorkerEnvironment::of(case).map_err(|e| format!("cannot set up the case: {e}"))?;
    let mut worker = start(
        command,
        &urls.join(","),
        &environment.variables,
        pass_output,
    )?;
    let group = worker.id().and_then(|id| i32::try_from(id).ok());
    let mut play = CaseRunner {
        requests,
        began: Instant::now(),
        granted: Vec::new(),
        lost_claim: None,
        answered: BTreeSet::new(),
        renewals: ScriptedReply::Usual,
        rejected: None,
        asked_last: 0,
        dead: None,
        is_down: false,
        environment,
        draining_since: None,
    };
    let mut result = Ok(());
    for step in case.steps {
        result = play.step(*step, &mut worker).await;
        if result.is_err() {
            break;
        }
    }
    if let Some(group) = group {
        // Ignore errors, because the worker and its children may already have exited.
        let _gone = killpg(Pid::from_raw(group), Signal::SIGKILL);
    }
    result
}

pub(super) fn start(
    command: &[String],
    servers: &str,
    variables: &[(&str, String)],
    pass_output: bool,
) -> Result<Child, String> {
    let (program, arguments) = command.split_first().ok_or("no worker program was given")?;
    let output = || match pass_output {
        true => Stdio::inherit(),
        false => Stdio::null(),
    };
    Command::new(program)
        .args(arguments)
        .env("PUNCTUAL_SERVER", servers)
        .envs(variables.iter().cloned())
        .stdin(Stdio::null())
        .stdout(output())
        .stderr(output())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|e| format!("{program} cannot be started: {e}"))
}

impl CaseRunner {
    async fn step(&mut self, step: TestStep, worker: &mut Child) -> Result<(), String> {
        match step {
            TestStep::Given(_) => Ok(()),
            TestStep::On(call, within, reply) => {
                self.expect_request(call, within, reply, worker).await
            }
            TestStep::Prefetch(job) => self.prefetch(job, worker).await,
            TestStep::AllFinish => self.all_finish(worker).await,
            TestStep::Readiness(status) => self.readiness(status, worker).await,
            TestStep::Outage(is_down) => {
                self.is_down = is_down;
                Ok(())
            }
            TestStep::RotateToken => {
                self.environment.rotate_token();
                Ok(())
            }
            TestStep::Silence(call, ms) => {
                let limit = Instant::now() + Duration::from_millis(ms);
                match self
                    .until(limit, worker, Some((call, ScriptedReply::Usual)))
                    .await?
                {
                    WaitOutcome::Received => Err(format!(
                        "the worker sent {call} too early; it must wait at least {ms} ms"
                    )),
                    WaitOutcome::Exited(_) | WaitOutcome::TimedOut => Ok(()),
                }
            }
            TestStep::Renewals(reply) => {
                self.renewals = reply;
                Ok(())
            }
            TestStep::Rejects(field) => {
                self.rejected = Some((field, None));
                Ok(())
            }
            TestStep::NodeDies => {
                self.dead = Some(self.asked_last);
                Ok(())
            }
            TestStep::Terminate => {
                self.draining_since = Some(Instant::now());
                let id = worker.id().and_then(|id| i32::try_from(id).ok());
                let sent = id.map(|id| kill(Pid::from_raw(id), Signal::SIGTERM));
                match sent {
                    Some(Ok(())) => Ok(()),
                    _ => Err("the worker had already exited before the test sent SIGTERM".into()),
                }
            }
            TestStep::Exit => self.exit(worker).await.map(drop),
            TestStep::ExitWithError => match self.exit(worker).await?.success() {
                true => {
                    Err("the worker exited with status 0, but an error status was expected".into())
                }
                false => Ok(()),
            },
        }
    }

    async fn exit(&mut self, worker: &mut Child) -> Result<ExitStatus, String> {
        let limit = Instant::now() + Duration::from_secs(6);
        match self.until(limit, worker, None).await? {
            WaitOutcome::Exited(status) => Ok(status),
            _ => Err("the worker did not exit within 6000 ms".into()),
        }
    }

    async fn expect_request(
        &mut self,
        call: RequestKind,
        within: u64,
        reply: ScriptedReply,
        worker: &mut Child,
    ) -> Result<(), String> {
        let limit = Instant::now() + Duration::from_millis(within);
        match self.until(limit, worker, Some((call, reply))).await? {
            WaitOutcome::Received => Ok(()),
            WaitOutcome::Exited(how) => Err(format!("the worker exited unexpectedly ({how})")),
            WaitOutcome::TimedOut => {
                Err(format!("the worker did not send {call} within {within} ms"))
            }
        }
    }

    async fn prefetch(&mut self, job: TestJob, worker: &mut Child) -> Result<(), String> {
        for _ in 0..WARM_UP_JOBS {
            self.expect_request(
                RequestKind::Claim,
                20_000,
                ScriptedReply::GrantAhead(job),
                worker,
            )
            .await?;
            if self.granted.last().is_some_and(|last| last.job.copies > 1) {
                return self
                    .expect_request(RequestKind::Release, 6_000, ScriptedReply::Usual, worker)
                    .await;
            }
        }
        Ok(())
    }

    async fn all_finish(&mut self, worker: &mut Child) -> Result<(), String> {
        while self.granted.iter().any(|g| !g.is_reported) {
            let reported = self
                .expect_request(RequestKind::Report, 6_000, ScriptedReply::Usual, worker)
                .await;
            if self
                .granted
                .iter()
                .any(|g| g.has_failed || !(g.is_reported || g.lives()))
            {
                return Err("a job failed or its lease expired".into());
            }
            reported?;
        }
        Ok(())
    }

    async fn readiness(&mut self, wanted: u16, worker: &mut Child) -> Result<(), String> {
        let (address, limit) = (
            self.environment.health(),
            Instant::now() + Duration::from_secs(10),
        );
        loop {
            let (served, alive, ready) = tokio::join!(
                self.until(Instant::now() + POLL, worker, None),
                probe(address, "/healthz"),
                probe(address, "/readyz"),
            );
            if (alive, ready) == (Some(200), Some(wanted)) {
                return served.map(drop);
            }
            if matches!(served?, WaitOutcome::Exited(_)) || Instant::now() > limit {
                let [alive, ready] = [alive, ready]
                    .map(|status| status.map_or_else(|| "nothing".into(), |it| it.to_string()));
                return Err(format!(
                    "/healthz returned {alive} and /readyz {ready}, instead of 200 and {wanted}"
                ));
            }
        }
    }

    /// Serves requests until the expected one arrives, the time runs out or the worker exits. Returns an error if the
    /// worker violates the protocol.
    async fn until(
        &mut self,
        limit: Instant,
        worker: &mut Child,
        wanted: Option<(RequestKind, ScriptedReply)>,
    ) -> Result<WaitOutcome, String> {
        loop {
            let request = tokio::select! {
                biased;
                Some(request) = self.requests.recv() => request,
                status = worker.wait() => {
                    return Ok(WaitOutcome::Exited(status.unwrap_or_default()));
                }
                () = sleep_until(limit) => return Ok(WaitOutcome::TimedOut),
            };
            if self.is_down || self.dead == Some(request.node) {
                // Sending fails only if the worker has already disconnected.
                let _gone = request.answer.send(FakeResponse::HangUp);
                continue;
            }
            self.asked_last = request.node;
            if !self.environment.accepts(request.token.as_deref())? {
                let _gone = request.answer.send(problem(401, "unauthenticated"));
                continue;
            }
            if self.has_rejected_value(&request) {
                let _gone = request.answer.send(problem(422, "invalid_request"));
                continue;
            }
            let calls = self.request_kinds(&request);
            let is_wanted = wanted.filter(|(call, _)| calls.contains(call));
            let usual = match calls.contains(&RequestKind::Renewal) {
                true => self.renewals,
                false => ScriptedReply::Usual,
            };
            let answer = self.respond(&request, is_wanted.map_or(usual, |(_, reply)| reply))?;
            let _gone = request.answer.send(answer);
            if is_wanted.is_some() {
                return Ok(WaitOutcome::Received);
            }
        }
    }

    fn has_rejected_value(&mut self, request: &Request) -> bool {
        let Some((field, rejected)) = &mut self.rejected else {
            return false;
        };
        let leases = items(request, "leases")
            .into_iter()
            .chain(items(request, "reports"));
        let mut values = leases
            .filter_map(|item| item.get(*field))
            .filter(|value| !value.is_null());
        values.any(|value| rejected.get_or_insert_with(|| value.clone()) == value)
    }

    /// Classifies a worker's request, which can count as several kinds, such as both a claim and a report. Reports on
    /// ended leases do not count.
    fn request_kinds(&self, request: &Request) -> Vec<RequestKind> {
        let mut calls = Vec::new();
        for (action, item) in reports(request) {
            let lives = self.of(item).is_some_and(|g| g.lives() && !g.is_reported);
            if lives {
                calls.extend([RequestKind::Report, RequestKind::Freed]);
                calls.extend(match action.as_str() {
                    "complete" => Some(RequestKind::Completion),
                    "fail" => Some(RequestKind::Failure),
                    "release" => Some(RequestKind::Release),
                    _ => None,
                });
            }
        }
        if request.path.ends_with("leases:claim") {
            calls.extend([RequestKind::Claim, RequestKind::Freed]);
            if self.lost_claim.as_ref().map(|(id, _)| id.as_str()) == request_id(request) {
                calls.push(RequestKind::SameClaim);
            }
        } else if request.path.ends_with("leases:renew") {
            calls.push(RequestKind::Renewal);
            let has_progress = |item: &Value| {
                let running = self.of(item).filter(|g| g.lives() && !g.is_reported);
                let wanted = running.and_then(|g| progress(&g.job));
                wanted.is_some() && wanted.as_ref() == item.get("progress")
            };
            if items(request, "leases").into_iter().any(has_progress) {
                calls.push(RequestKind::Progress);
            }
        } else if request.method == "DELETE" && request.path.starts_with("/v1/workers/") {
            calls.push(RequestKind::SignOff);
        }
        calls
    }

    fn respond(&mut self, request: &Request, reply: ScriptedReply) -> Result<FakeResponse, String> {
        let is_claim = request.path.ends_with("leases:claim");
        if is_claim
            && self
                .draining_since
                .is_some_and(|since| since.elapsed() > IN_FLIGHT_GRACE)
        {
            return Err("the worker claimed a job after it was told to drain".into());
        }
        match reply {
            ScriptedReply::HangUp => return Ok(FakeResponse::HangUp),
            ScriptedReply::Busy(status) => return Ok(problem(status, "busy")),
            ScriptedReply::Invalid => return Ok(problem(422, "invalid_request")),
            ScriptedReply::Redirect => return Ok(FakeResponse::Redirect),
            ScriptedReply::Page(status) => return Ok(FakeResponse::Page(status)),
            ScriptedReply::Foreign => {
                return Ok(done(Duration::ZERO, json!({"message": "Please sign in."})));
            }
            _ => {}
        }
        let results = match request.path.ends_with("leases:renew") {
            true => self.renew(request, reply),
            false => self.report(request),
        };
        let drain = matches!(reply, ScriptedReply::Drain);
        if drain {
            self.draining_since = Some(Instant::now());
        }
        let now = self.clock(Duration::ZERO);
        if !is_claim {
            let known =
                request.path.starts_with("/v1/leases:") || request.path.starts_with("/v1/workers/");
            let body = json!({"results": results, "drain": drain, "server_time": now, "worker_id": "w", "released": 0, "new_in_a_later_version": [1]});
            return Ok(match known {
                true => done(Duration::ZERO, body),
                false => problem(404, "route_not_found"),
            });
        }
        let (leases, after) = self.grant(request, reply)?;
        if matches!(reply, ScriptedReply::GrantLost(_)) {
            return Ok(FakeResponse::HangUp);
        }
        let body = json!({
            "leases": leases, "reports": results, "drain": drain, "server_time": now, "replayed": false,
            "poll_after_ms": 0, "new_in_a_later_version": {"a": 1},
        });
        Ok(done(after, body))
    }

    /// Returns the leases for a claim, and how long to delay the response.
    fn grant(
        &mut self,
        request: &Request,
        reply: ScriptedReply,
    ) -> Result<(Vec<Value>, Duration), String> {
        let id = request_id(request).unwrap_or_default().to_owned();
        if !id.is_empty() && self.answered.contains(&id) {
            return Err(
                "the worker reused the request_id of a claim that already got a response".into(),
            );
        }
        let lost = self.lost_claim.take_if(|(lost, _)| *lost == id);
        let max = request.body.get("max").and_then(Value::as_u64);
        let max = max.and_then(|max| usize::try_from(max).ok()).unwrap_or(1);
        let (job, wait) = match (reply, lost) {
            (ScriptedReply::GrantAhead(job), _) if max < job.copies => (INSTANT, WARM_UP_CLAIM),
            (ScriptedReply::Grant(job) | ScriptedReply::GrantAhead(job), _) => {
                (job, Duration::ZERO)
            }
            (ScriptedReply::GrantLate(job), _) => (job, Duration::from_millis(job.lease_ms / 2)),
            (ScriptedReply::GrantLost(job), _) => {
                self.lost_claim = Some((id, self.granted.len()));
                self.granted.push(GrantedJob::new(job, Instant::now()));
                return Ok((Vec::new(), Duration::ZERO));
            }
            (_, Some((_, number))) => {
                self.answered.insert(id);
                let lease = self.granted.get(number).map(|g| self.lease(number, g));
                return Ok((lease.into_iter().collect(), Duration::ZERO));
            }
            _ => {
                self.answered.insert(id);
                return Ok((Vec::new(), POLL));
            }
        };
        self.answered.insert(id);
        let mut leases = Vec::new();
        for _ in 0..job.copies.min(max.max(1)) {
            let granted = GrantedJob::new(job, Instant::now() + wait);
            leases.push(self.lease(self.granted.len(), &granted));
            self.granted.push(granted);
        }
        Ok((leases, wait))
    }

    fn renew(&mut self, request: &Request, reply: ScriptedReply) -> Vec<Value> {
        let items = items(request, "leases");
        let renewed = items.iter().map(|item| {
            let lost = || result(item, json!({"status": "lease_lost", "reason": "expired"}));
            let Some(granted) = self.of_mut(item).filter(|g| g.lives() && !g.is_reported) else {
                return lost();
            };
            if matches!(reply, ScriptedReply::LeaseLost) {
                granted.is_over = true;
                return lost();
            }
            let lease_ms = granted.job.lease_ms;
            granted.until = Instant::now() + Duration::from_millis(lease_ms);
            let cancel = matches!(reply, ScriptedReply::Cancel);
            let more =
                json!({"status": "ok", "expires_in_ms": lease_ms, "cancel_requested": cancel});
            result(item, more)
        });
        renewed.collect()
    }

    fn report(&mut self, request: &Request) -> Vec<Value> {
        let reported = reports(request).into_iter().map(|(action, item)| {
            let Some(granted) = self.of_mut(item).filter(|g| g.lives()) else {
                return result(item, json!({"status": "lease_lost", "reason": "expired"}));
            };
            let replayed = std::mem::replace(&mut granted.is_reported, true);
            granted.has_failed = action == "fail";
            let state = if action == "complete" {
                "succeeded"
            } else {
                "ready"
            };
            result(
                item,
                json!({"status": "ok", "replayed": replayed, "state": state}),
            )
        });
        reported.collect()
    }

    /// Returns the fake cluster's current time plus `after`.
    fn clock(&self, after: Duration) -> String {
        let ms = Millis::from(self.began.elapsed() + after).0;
        Timestamp::from_millis(EPOCH_MS.saturating_add_unsigned(ms)).to_string()
    }

    fn lease(&self, number: usize, granted: &GrantedJob) -> Value {
        let (limit, lease_ms) = (granted.job.limit_ms, granted.job.lease_ms);
        let deadline = limit.map(|ms| self.clock(Duration::from_millis(ms)));
        json!({
            "execution_id": format!("job-{number}"), "attempt": 1, "fencing_token": token(number), "schedule_id": null,
            "generation": null, "tenant": "default", "queue": "conformance", "kind": "conformance", "cause": "submitted",
            "payload": payload(&granted.job), "lease_ms": lease_ms,
            "expires_in_ms": limit.unwrap_or(lease_ms).min(lease_ms), "lease_expires_at": null, "nominal_at": null,
            "due_at": null, "lateness_ms": 0, "deadline_at": deadline, "max_attempts": granted.job.max_attempts,
            "previous_error": null, "progress": null, "labels": {}, "traceparent": null, "new_in_a_later_version": true,
        })
    }

    fn of(&self, item: &Value) -> Option<&GrantedJob> {
        self.granted.get(number_of(item)?)
    }

    fn of_mut(&mut self, item: &Value) -> Option<&mut GrantedJob> {
        self.granted.get_mut(number_of(item)?)
    }
}

impl GrantedJob {
    fn new(job: TestJob, from: Instant) -> Self {
        Self {
            job,
            until: from + Duration::from_millis(job.lease_ms),
            ends_at: job.limit_ms.map(|ms| from + Duration::from_millis(ms)),
            is_over: false,
            is_reported: false,
            has_failed: false,
        }
    }

    fn lives(&self) -> bool {
        let now = Instant::now();
        !self.is_over && now < self.until && self.ends_at.is_none_or(|at| now < at)
    }
}
