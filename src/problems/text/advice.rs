//! Renders next steps, with the commands that take them.

use crate::symptom::{Awaited, ParentFault};
use crate::{NextStep, Scope, Symptom};
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_budget::Part;
use punctual_wire::Warning;
use punctual_wire::v1::OpenProblem;

/// How many of a job's required labels the advice names.
const LABELS_NAMED: usize = 5;
/// How many outdated runs a warning names.
const RUNS_NAMED: usize = 3;

/// Renders the next step of a problem of `tenant`.
#[must_use]
pub fn next_step(step: &NextStep, symptom: &Symptom, tenant: &str) -> String {
    let mut advice = Advice {
        tenant,
        symptom,
        text: String::new(),
    };
    advice.step(step);
    advice.text
}

/// Whether a name that a user chose freely can go into a next step, which people paste into a shell.
fn is_plain(name: &str) -> bool {
    !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
}

fn in_tenant(words: &str, tenant: &str) -> String {
    match tenant {
        "" | "default" => words.to_owned(),
        _ => format!("{words} --tenant {tenant}"),
    }
}

struct Advice<'a> {
    tenant: &'a str,
    symptom: &'a Symptom,
    text: String,
}

impl Advice<'_> {
    fn say(&mut self, text: &str) -> &mut Self {
        self.text += text;
        self
    }

    /// Adds a command, after the `verb` that introduces it.
    fn command(&mut self, verb: &str, words: &str) -> &mut Self {
        self.say(&format!("{verb}`punctual {words}`"))
    }

    /// Adds a command that acts in the problem's tenant.
    fn run(&mut self, words: &str) -> &mut Self {
        self.command("run ", &in_tenant(words, self.tenant))
    }

    /// Adds a command that only shows more.
    fn look(&mut self, verb: &str, words: &str) -> &mut Self {
        self.command(verb, &in_tenant(words, self.tenant))
    }

    fn trigger(&mut self, verb: &str, id: &ScheduleId, cancels_outdated: bool) -> &mut Self {
        let flag = if cancels_outdated {
            " --cancel-outdated"
        } else {
            ""
        };
        self.command(
            verb,
            &in_tenant(&format!("schedule trigger {id}{flag}"), self.tenant),
        )
    }

    fn step(&mut self, step: &NextStep) -> &mut Self {
        use NextStep as N;
        match step {
            N::Then(steps) => self.step(&steps[0]).say(", then ").step(&steps[1]),
            N::Rerun {
                schedule,
                cancels_outdated,
                or_replay,
            } => {
                self.trigger("run ", schedule, *cancels_outdated);
                let Some(run) = or_replay else { return self };
                self.say("; to repeat the failed run unchanged, ")
                    .run(&format!("execution replay {run}"))
            }
            N::ReplayHosts(run) => self.run(&format!("execution replay {run} --force")),
            N::IfStillNeeded(step) => self.say("if the run is still needed, ").step(step),
            N::WaitOr(step) => self.say("wait for the next run, or ").step(step),
            N::FixJob if matches!(self.symptom, Symptom::Unreachable) => {
                self.say("fix the target or the URL")
            }
            N::FixJob => self.say("fix the job"),
            N::FixRetrying(id) => self
                .step(&N::FixJob)
                .say("; if that changes its definition, ")
                .trigger("run ", id, true),
            N::ResumeAndRerun(id) => self
                .run(&format!("schedule resume {id}"))
                .say(" and ")
                .trigger("", id, false),
            N::ReplaceOutdated(id) => self
                .say(&format!(
                    "the run has an earlier definition of {id}; to replace it, "
                ))
                .trigger("run ", id, true),
            N::WaitForRun(id, run) => self.say(&format!(
                "wait for {id} to finish the run {run}, which is running now"
            )),
            N::WaitForChain(id) => self.say(&format!("wait for the open run of {id}")),
            N::StartHost(host, step) => {
                self.say("start the host's worker, then ")
                    .step(step)
                    .say("; if the host is gone for good, ");
                match is_plain(host) {
                    true => self.run(&format!("host retire {host}")),
                    false => self.run("host retire NAME"),
                }
            }
            N::StartHosts => self.say("start the hosts' workers or retire the hosts"),
            N::CheckQueue => self.say("check the queue's workers and limits"),
            N::CheckQueueOrTimeout => self.step(&N::CheckQueue).say(", or raise timeouts.start"),
            N::SpeedUp(id) => self
                .say("make the job faster or run it less often; ")
                .look("see ", &format!("schedule explain {id}")),
            N::CorrectCalendars => self.say("correct its calendars"),
            N::CheckParent(id) => self.say(&format!("check {id}")),
            N::FixParent(id, fault) => {
                let fix = match fault {
                    ParentFault::Missing => "create",
                    ParentFault::Paused => "resume",
                    ParentFault::Completed => "give a new rule to",
                    ParentFault::Stuck => "fix",
                };
                self.say(&format!("{fix} {id}, or remove it from after_schedules"))
            }
            N::Resume(scope) => self.resume(scope),
            N::AbortDeletion => self
                .say("to keep it, abort its deletion; ")
                .command("see ", "operation list"),
            N::RaiseQuota => self.say("raise the quota, or finish or cancel open executions"),
            N::AllowTenant => self.say("add the tenant to the queue's allowed_tenants"),
            N::Unblock(awaited, None) => self.unblock(awaited),
            N::Unblock(awaited, Some(run)) => self
                .unblock(awaited)
                .say("; ")
                .look("see ", &format!("execution explain {run}")),
            N::RunFewerJobs(step) => self
                .say("run fewer jobs at once, or raise memory_limit; if the jobs still wait, ")
                .step(step),
            N::CheckLostWorker(run) => self
                .say("check the worker's host and network; if the host will not return, ")
                .run(&format!("execution cancel {run} --now")),
            N::CancelIfStuck(run) => self
                .say("check its log; if it is stuck, ")
                .run(&format!("execution cancel {run}")),
            N::ShowRun(run) => self.look("run ", &format!("execution get {run}")),
            N::ExplainRun(run) => self.look("run ", &format!("execution explain {run}")),
            N::ExplainSchedule(id) => self.look("run ", &format!("schedule explain {id}")),
            N::Inspect(object) => self.say(&OpenProblem::from(object.clone()).next_step),
            N::ReplayOrDiscard { may_have_expired } => {
                self.say("replay or discard the jobs");
                if !may_have_expired {
                    return self;
                }
                self.say(
                    "; if they have expired, submit the work again and acknowledge this problem",
                )
            }
            N::Resubmit => self
                .say("submit the work again if it is still needed, then acknowledge this problem"),
            N::FixLargest => self.say("fix the problems with the largest counts first"),
            N::ListProblems => self.command("run ", "problem list"),
            N::CorrectCrontab => self
                .command("correct the file before ", "cron")
                .say(" restarts"),
            N::UpdateZoneData => self
                .command("preview with ", "tzdata put --bundled")
                .say(", then repeat it with --apply"),
            N::FreeDisk => self.say("free some space on the node's disk"),
            N::FreeMemory(part) => self.say(remedy(*part)).say(", or raise memory_limit"),
            N::ReplaceCertificate => {
                self.say("replace the certificate's files, which the node then reloads")
            }
            N::SetPeerAddress => self
                .say("set peer_listen and peer_addr in the node's configuration, and restart it"),
            N::FixBackup => self.say("fix the error, and wait for the next scheduled backup"),
        }
    }

    fn resume(&mut self, scope: &Scope) -> &mut Self {
        match scope {
            Scope::Cluster => self.command("run ", "cluster resume"),
            Scope::Tenant(name) => self.command("run ", &format!("tenant resume {name}")),
            Scope::Queue(name) => self.command("run ", &format!("queue resume {name}")),
            Scope::Kind(name) if is_plain(name) => self.run(&format!("kind resume {name}")),
            Scope::Key(name) if is_plain(name) => self.run(&format!("key resume {name}")),
            Scope::Kind(_) | Scope::Key(_) => self.say(&format!("resume {scope}")),
        }
    }

    fn unblock(&mut self, awaited: &Awaited) -> &mut Self {
        let text = match awaited {
            Awaited::Resume(scope) => return self.resume(scope),
            Awaited::Worker(workers, labels) => {
                let plain = labels
                    .iter()
                    .filter(|it| is_plain(&it.0) && is_plain(&it.1));
                let labels = Vec::from_iter(
                    plain
                        .take(LABELS_NAMED)
                        .map(|(name, value)| format!("{name}={value}")),
                );
                self.say(&format!(
                    "start a worker that can take these jobs of {workers}"
                ));
                if labels.is_empty() {
                    return self;
                }
                format!(" (they require {})", labels.join(", "))
            }
            Awaited::Slot(workers) => {
                format!("add workers or slots to {workers}, or submit fewer jobs")
            }
            Awaited::Limit(scope) => {
                format!("check the running jobs, or raise the limit of {scope}")
            }
            Awaited::ZeroLimit(scope) => format!("raise the limit of {scope}, which is 0"),
            Awaited::Deletion(scope) => {
                format!("to keep these jobs, abort the operation that deletes {scope}")
            }
            Awaited::Access(scope) => format!("add the tenant to the allowed_tenants of {scope}"),
            Awaited::Breaker(scope) => {
                format!("fix the failing jobs, or release the circuit breaker of {scope}")
            }
        };
        self.say(&text)
    }
}

/// What a tenant can do when its share of `part` is used up.
#[must_use]
pub const fn remedy(part: Part) -> &'static str {
    match part {
        Part::Definitions => {
            "delete unused queues, calendars, channels, circuit breakers, chained schedules or tokens, remove the limits and pauses of keys"
        }
        Part::Queues => "keep open jobs and schedules in fewer queues",
        Part::Leases => "run fewer jobs at once, send less progress",
        _ => "send fewer or smaller requests at a time",
    }
}

/// The warning that names the outdated `runs` after an edit of a schedule.
#[must_use]
pub fn outdated_runs_warning(
    tenant: &str,
    schedule: &ScheduleId,
    runs: &[ExecutionId],
) -> Option<Warning> {
    let names = Vec::from_iter(runs.iter().take(RUNS_NAMED).map(ExecutionId::as_str)).join(", ");
    let (subject, object) = match runs.len() {
        0 => return None,
        1 => (format!("the open run {names} keeps"), "it"),
        2..=RUNS_NAMED => (format!("the open runs {names} keep"), "them"),
        _ => (format!("the open runs {names} and more keep"), "them"),
    };
    let cancel = in_tenant(&format!("schedule stop {schedule} --outdated"), tenant);
    Some(Warning {
        code: "outdated_run".to_owned(),
        detail: format!(
            "{subject} the earlier definition; to cancel {object}, run `punctual {cancel}`"
        ),
    })
}
