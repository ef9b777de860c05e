//! Warns about commands that no known worker could run, or that would run in the wrong shell.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Api, joined_hosts};
use punctual_base::command_job::{ALL_HOSTS_QUEUE, KIND, OWN_USER_LABEL, USER_LABEL, host_of};
use punctual_base::ids::{Kind, TenantNo, WorkerId};
use punctual_base::time::Timestamp;
use punctual_leader::KnownWorker;
use punctual_leader::ready_queue::ClaimFilter;
use punctual_model::execution::Labels;
use punctual_model::host::{self, HostWorker};
use punctual_model::schedule::JobTemplate;
use punctual_problems::text::label_advice;
use punctual_problems::workers::{
    Availability, Job, OFFLINE_AFTER, availability, missing_labels, serves,
};
use punctual_validate::convert::command_job::{
    CRONTAB_LABEL, command_out, default_queue, worker_labels,
};
use punctual_validate::convert::payload::payload_out;
use punctual_wire::command_job::OPTIONAL_SETTINGS;
use punctual_wire::{CommandJob, Warning};

/// Checks a stored job, if it is a command or looks as if it was meant to be one.
pub(crate) fn stored_job_warnings(
    api: &Api,
    tenant: &str,
    queue: &str,
    job: &JobTemplate,
) -> Vec<Warning> {
    if job.kind.as_str() != KIND && host_of(queue).is_none() {
        return Vec::new();
    }
    let Some(command) = command_out(&payload_out(&job.payload), &job.requires, queue) else {
        return Vec::new();
    };
    let unserved = worker_warning(api, tenant, queue, job.kind.as_str(), &job.requires);
    unserved
        .into_iter()
        .chain(joined_hosts_warning(api, tenant, queue))
        .chain(shebang_warning(&command))
        .collect()
}

fn joined_hosts_warning(api: &Api, tenant: &str, queue: &str) -> Option<Warning> {
    (queue == ALL_HOSTS_QUEUE).then(|| joined_hosts::never_connected_warning(api, tenant))?
}

/// The warning does not quote the line, because the caller may have no right to read it.
fn shebang_warning(command: &CommandJob) -> Option<Warning> {
    let line = command
        .shell
        .as_ref()?
        .trim_start()
        .strip_prefix("#!")?
        .lines()
        .next()?;
    let shell = command.env.as_ref().and_then(|env| env.get("SHELL"));
    let shell = shell.map_or("sh", String::as_str).rsplit('/').next();
    let names = line
        .split_whitespace()
        .filter_map(|word| word.rsplit('/').next());
    names.skip_while(|name| *name == "env").ne(shell).then(|| Warning {
        code: "shebang_ignored".to_owned(),
        detail: "the command's #! line and its options are ignored, because the command runs with /bin/sh or the shell in its \
                 variable SHELL; choose a shell with --env SHELL=/bin/bash, or run a script file".to_owned(),
    })
}

/// The fields of a submission or schedule that decide which workers can run its command.
#[derive(serde::Deserialize)]
pub(crate) struct CommandRequest {
    pub(crate) command: CommandJob,
    pub(crate) queue: Option<String>,
    pub(crate) requires: Option<Labels>,
    pub(crate) each: Option<String>,
}

impl CommandRequest {
    pub(crate) fn warnings(&self, api: &Api, tenant: &str) -> Vec<Warning> {
        let implied = default_queue(Some(&self.command), self.each.is_some());
        let queue = self
            .queue
            .as_deref()
            .or(implied.as_deref())
            .unwrap_or("default");
        let mut requires = worker_labels(&self.command);
        requires.extend(self.requires.clone().unwrap_or_default());
        let unserved = worker_warning(api, tenant, queue, KIND, &requires);
        unserved
            .into_iter()
            .chain(joined_hosts_warning(api, tenant, queue))
            .chain(shebang_warning(&self.command))
            .collect()
    }
}

/// Returns a warning if no live worker would claim a job with this queue, kind and required labels. Only the leader can
/// tell, because other nodes do not track workers. The caller must not hold the state lock.
fn worker_warning(
    api: &Api,
    tenant: &str,
    queue: &str,
    kind: &str,
    requires: &Labels,
) -> Option<Warning> {
    if !api.leader.is_leading() {
        return None;
    }
    let tenant = api.replica.memory().tenant_numbers.get(tenant).copied()?;
    let kind = Kind::new(kind).ok()?;
    let is_for_all = queue == ALL_HOSTS_QUEUE;
    let (workers, now) = (known_workers(api, tenant, queue), api.leader.now());
    let job = Job {
        tenant,
        queue: None,
        kind: &kind,
        requires: Some(requires),
    };
    let memory = api.replica.memory();
    let is_serving = |it: &&KnownWorker| {
        if is_for_all {
            has_host_queue(it)
        } else {
            serves(it, queue, &memory)
        }
    };
    let mut serving = Vec::from_iter(workers.iter().filter(is_serving));
    let found = availability(serving.iter().copied(), job, &memory, now);
    drop(memory);
    let detail = if found.has_match() {
        match is_for_all.then(|| hosts_left_out(&workers, job)).flatten() {
            Some(detail) => detail,
            None => {
                return silence_warning(
                    api,
                    found,
                    Job {
                        queue: Some(queue),
                        ..job
                    },
                    now,
                );
            }
        }
    } else if requires.contains_key(CRONTAB_LABEL) {
        "no `punctual cron` process with this job's crontab is connected".to_owned()
    } else {
        serving.retain(|worker| worker.filter.labels.contains_key(USER_LABEL));
        let missing = missing_labels(&serving, job).next();
        let reason = match missing {
            _ if serving.is_empty() => start_advice(queue),
            _ if kind.as_str() != KIND => {
                format!("its kind is {kind}; write the job with --command, or set --kind {KIND}")
            }
            Some((name, value)) => label_advice(name, value),
            None => format!(
                "no worker of the queue {queue} takes its kind and has all its required labels"
            ),
        };
        format!("no known worker can run this command: {reason}")
    };
    Some(Warning {
        code: "no_command_worker".to_owned(),
        detail,
    })
}

/// Warns if the workers that can run a job have been silent for so long that their hosts count as offline.
fn silence_warning(
    api: &Api,
    found: Availability,
    job: Job<'_>,
    now: Timestamp,
) -> Option<Warning> {
    if !matches!(found, Availability::Silent(at) if now.since(at) >= OFFLINE_AFTER) {
        return None;
    }
    // A worker that is busy with a long job can wrongly look silent after a leader change. Until it claims a job from
    // the new leader, `known_workers` has at most an outdated record of it. So also check all workers that the leader
    // has heard from recently, for example through a lease renewal.
    let recent = api.leader.recent_workers();
    let memory = api.replica.memory();
    let is_new_leader = now.since(memory.cluster.took_office_at) < OFFLINE_AFTER;
    if is_new_leader || availability(&recent, job, &memory, now).is_served() {
        return None;
    }
    let advice = match job.queue.and_then(host_of) {
        Some(host) => format!("check that the host {host} is up, and start its worker"),
        None => "start one; see `punctual worker list`".to_owned(),
    };
    Some(Warning {
        code: "command_worker_silent".to_owned(),
        detail: format!("every worker that can run this command is silent; {advice}"),
    })
}

/// Warns if a crontab's job waits for a concurrency key, but still has the short start timeout that imitates cron.
pub(crate) fn expiry_warning(job: &JobTemplate) -> Option<Warning> {
    let may_expire = job.concurrency_key.is_some()
        && job.labels.get("source").is_some_and(|it| it == "crontab")
        && job.timeouts.start == Some(punctual_base::time::Millis::minutes(1));
    may_expire.then(|| Warning {
        code: "short_start_timeout".to_owned(),
        detail: "a run will expire if it waits more than a minute for its concurrency key; to let jobs take turns, raise --start-timeout".to_owned(),
    })
}

/// Describes the hosts that a command for all hosts selects, but whose workers cannot run it.
fn hosts_left_out(workers: &[KnownWorker], job: Job<'_>) -> Option<String> {
    let optional = OPTIONAL_SETTINGS.iter().map(|setting| setting.label.0);
    let needs: Vec<_> = optional.chain([USER_LABEL, OWN_USER_LABEL.0]).collect();
    let mut reasons = BTreeMap::new();
    for worker in workers
        .iter()
        .filter(|it| it.filter.labels.contains_key(USER_LABEL))
    {
        let missing = Vec::from_iter(missing_labels(&[worker], job));
        // Other labels, such as role=web, exclude hosts on purpose.
        let is_selected = missing
            .iter()
            .all(|(name, _)| needs.contains(&name.as_str()));
        let Some(name) = host::name_in(&worker.filter.labels).filter(|_| is_selected) else {
            continue;
        };
        let reason = match (missing.first(), has_host_queue(worker)) {
            (Some((label, value)), _) => label_advice(label, value),
            (None, false) => "its worker serves no queue that starts with cron-".to_owned(),
            (None, true) => {
                reasons.insert(name, None);
                continue;
            }
        };
        reasons.entry(name).or_insert(Some(reason));
    }
    let mut left_out = reasons
        .into_iter()
        .filter_map(|(name, reason)| Some((name, reason?)));
    let (name, reason) = left_out.next()?;
    Some(match left_out.count() {
        0 => format!("the command will not run on the host {name}: {reason}"),
        more => format!(
            "the command will not run on the host {name} and {more} more; on {name}, {reason}"
        ),
    })
}

/// Returns the workers that the leader has seen claiming jobs from `queue`. If `queue` is one host's queue or the queue
/// for all hosts, the result also has the workers that those hosts reported earlier. A host that is switched off at the
/// moment thus still counts.
fn known_workers(api: &Api, tenant: TenantNo, queue: &str) -> Vec<KnownWorker> {
    let is_for_all = queue == ALL_HOSTS_QUEUE;
    let mut workers = api
        .leader
        .claiming_workers(tenant, (!is_for_all).then_some(queue));
    let mut reports = Vec::new();
    if is_for_all {
        let present = BTreeSet::from_iter(
            workers
                .iter()
                .filter_map(|it| host::name_in(&it.filter.labels)),
        );
        let hosts =
            [None, Some(tenant)].map(|scope| api.replica.read().hosts(scope).unwrap_or_default());
        let absent = hosts
            .into_iter()
            .flatten()
            .filter(|it| !present.contains(it.name.as_str()));
        reports.extend(absent.flat_map(|it| it.workers));
    } else if let Some(name) = host_of(queue) {
        reports = api
            .replica
            .read()
            .host_reports(tenant, name)
            .unwrap_or_default();
    }
    workers.extend(reports.into_iter().filter_map(recorded_worker));
    workers
}

fn recorded_worker((worker, seen_at): (HostWorker, Timestamp)) -> Option<KnownWorker> {
    Some(KnownWorker {
        worker: WorkerId::new("recorded").ok()?,
        owner: None,
        queues: worker.queues.into_iter().collect(),
        first_seen_at: seen_at,
        last_seen_at: seen_at,
        leased: 0,
        polling: 0,
        has_claimed: true,
        draining: false,
        filter: ClaimFilter {
            kinds: worker.kinds,
            labels: worker.labels,
            ..ClaimFilter::default()
        },
    })
}

/// Whether a worker claims jobs from its host's own queue. Commands that run on every host are delivered through that
/// queue.
fn has_host_queue(worker: &KnownWorker) -> bool {
    let abilities = HostWorker {
        queues: worker.queues.iter().cloned().collect(),
        kinds: None,
        labels: worker.filter.labels.clone(),
    };
    abilities.host_queue().is_some()
}

fn start_advice(queue: &str) -> String {
    let (place, host) = match host_of(queue) {
        Some(host) => (host, host),
        None if queue == ALL_HOSTS_QUEUE => ("each host", "NAME"),
        None => {
            return format!(
                "name a host with --host, or start `punctual worker --queue {queue} --run-payload-commands`"
            );
        }
    };
    format!(
        "no command worker serves the queue cron-{host}; on {place}, start the service punctual-cron or \
         `punctual worker --host {host} --run-payload-commands`"
    )
}
