//! Warns about commands that no known worker could run, or that would run in the wrong shell.

use std::collections::{BTreeMap, BTreeSet};

use crate::Api;
use punctual_base::command_job::{ALL_HOSTS_QUEUE, KIND, OWN_USER_LABEL, USER_LABEL, host_of};
use punctual_base::ids::{Kind, TenantNo};
use punctual_model::execution::Labels;
use punctual_model::host::{self, HostWorker};
use punctual_model::schedule::JobTemplate;
use punctual_problems::text::label_advice;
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
        .chain(shebang_warning(&command))
        .collect()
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
        let queue = self.queue.as_deref().or(implied.as_deref());
        let mut requires = worker_labels(&self.command);
        requires.extend(self.requires.clone().unwrap_or_default());
        let unserved = worker_warning(api, tenant, queue.unwrap_or("default"), KIND, &requires);
        unserved
            .into_iter()
            .chain(shebang_warning(&self.command))
            .collect()
    }
}

/// Returns a warning if no known worker would claim a job with this queue, kind and required labels. Only the leader knows
/// the workers. The caller must not hold the state lock.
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
    let admits = |worker: &HostWorker, requires: &Labels| {
        host::admits(worker.kinds.as_ref(), &worker.labels, &kind, requires)
    };
    let mut workers = known_workers(api, tenant, queue);
    if queue == ALL_HOSTS_QUEUE {
        workers.extend(workers_of_absent_hosts(api, tenant, &workers));
    }
    let mut serving: Vec<_> = workers.iter().filter(|it| serves(it, queue)).collect();
    let detail = if serving.iter().any(|worker| admits(worker, requires)) {
        (queue == ALL_HOSTS_QUEUE).then(|| hosts_left_out(&workers, &kind, requires))??
    } else if requires.contains_key(CRONTAB_LABEL) {
        "no `punctual cron` process with this job's crontab is connected".to_owned()
    } else {
        serving.retain(|worker| worker.labels.contains_key(USER_LABEL));
        let is_missing = |(name, value): &(&String, &String)| {
            let label = Labels::from([((*name).clone(), (*value).clone())]);
            !serving.iter().any(|worker| admits(worker, &label))
        };
        let reason = match requires.iter().find(is_missing) {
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
fn hosts_left_out(workers: &[HostWorker], kind: &Kind, requires: &Labels) -> Option<String> {
    let optional = OPTIONAL_SETTINGS.iter().map(|setting| setting.label.0);
    let needs: Vec<_> = optional.chain([USER_LABEL, OWN_USER_LABEL.0]).collect();
    let mut reasons = BTreeMap::new();
    for worker in workers
        .iter()
        .filter(|it| it.labels.contains_key(USER_LABEL))
    {
        let lacks = |(name, value): &(&String, &String)| {
            let label = Labels::from([((*name).clone(), (*value).clone())]);
            !host::admits(worker.kinds.as_ref(), &worker.labels, kind, &label)
        };
        let missing: Vec<_> = requires.iter().filter(lacks).collect();
        // Other labels, such as role=web, exclude hosts on purpose.
        let is_selected = missing
            .iter()
            .all(|(name, _)| needs.contains(&name.as_str()));
        let Some(name) = host::name_in(&worker.labels).filter(|_| is_selected) else {
            continue;
        };
        let reason = match (missing.first(), worker.host_queue()) {
            (Some((label, value)), _) => label_advice(label, value),
            (None, None) => "its worker serves no queue that starts with cron-".to_owned(),
            (None, Some(_)) => {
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

/// The queue's connected workers, and the recorded workers of its host, which may be switched off at the moment.
fn known_workers(api: &Api, tenant: TenantNo, queue: &str) -> Vec<HostWorker> {
    let mut workers = api
        .leader
        .claiming_workers(tenant, (queue != ALL_HOSTS_QUEUE).then_some(queue));
    if let Some(name) = host_of(queue) {
        let recorded = api.replica.read().host_workers(tenant, name);
        workers.extend(recorded.unwrap_or_default());
    }
    workers
}

/// The recorded workers of the hosts that are switched off. A command for all hosts is meant for those too.
fn workers_of_absent_hosts(
    api: &Api,
    tenant: TenantNo,
    connected: &[HostWorker],
) -> Vec<HostWorker> {
    let present = BTreeSet::from_iter(connected.iter().filter_map(|it| host::name_in(&it.labels)));
    let hosts =
        [None, Some(tenant)].map(|scope| api.replica.read().hosts(scope).unwrap_or_default());
    let absent = hosts
        .into_iter()
        .flatten()
        .filter(|it| !present.contains(it.name.as_str()));
    absent
        .flat_map(|it| it.workers)
        .map(|(worker, _)| worker)
        .collect()
}

fn serves(worker: &HostWorker, queue: &str) -> bool {
    match queue == ALL_HOSTS_QUEUE {
        true => worker.host_queue().is_some(),
        false => worker.queues.is_empty() || worker.queues.iter().any(|it| it.as_str() == queue),
    }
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
