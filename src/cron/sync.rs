//! Keeps the server's schedules equal to the crontab, as `import crontab --prune --apply` would.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use tokio::signal::unix::Signal;

use super::file::CrontabFile;
use super::jobs::{Loaded, stored_payload};
use super::replicas::{self, Rollout};
use super::status::{NodeState, Status};
use super::{CronArgs, WORKER_LABEL, notify, until_available};
use punctual_client::{Client, Error};
use punctual_crontab::{self as crontab, Known, Plan};
use punctual_import::crontabs::WAIT_FOR_WORKER;
use punctual_import::server;
use punctual_import::{Entry, Reading};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// How often the file is compared with the schedules.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How many times saving the crontab's schedules is retried immediately after a conflict with a write by another
/// replica or an operator.
const CONFLICTS_MAX: usize = 20;

/// Why the schedules are being compared with the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    Start,
    Reload,
    Recheck,
}

pub(super) struct Schedules<'a> {
    args: &'a CronArgs,
    client: &'a Client,
    status: &'a Status,
    output: &'a Output,
    loaded: Arc<Mutex<Loaded>>,
    rollout: Rollout,
    /// While new lines wait for disk space: the schedules from before the file was loaded.
    unsaved: Option<Vec<Known>>,
    /// The schedules that could not be updated because manifests manage them. Cleared whenever the crontab is loaded.
    managed: BTreeSet<String>,
}

impl<'a> Schedules<'a> {
    pub(super) fn new(
        args: &'a CronArgs,
        client: &'a Client,
        status: &'a Status,
        output: &'a Output,
    ) -> Self {
        Self {
            args,
            client,
            status,
            output,
            loaded: Arc::default(),
            rollout: Rollout::default(),
            unsaved: None,
            managed: BTreeSet::new(),
        }
    }

    pub(super) fn loaded(&self) -> Arc<Mutex<Loaded>> {
        Arc::clone(&self.loaded)
    }

    /// Applies each change of the file. Never returns.
    pub(super) async fn follow(&mut self, mut file: CrontabFile<'_>, mut reload: Signal) {
        let output = self.output;
        let mut accepted = file.plan().clone();
        loop {
            let occasion = tokio::select! {
                () = file.changed() => Occasion::Reload,
                _ = reload.recv() => Occasion::Reload,
                () = tokio::time::sleep(RECHECK_INTERVAL) => Occasion::Recheck,
            };
            let done = async {
                if occasion == Occasion::Recheck {
                    return self.sync(&accepted, occasion).await;
                }
                file.reload(output)?;
                let save = async || {
                    self.status.disk_has_space().await;
                    self.sync(file.plan(), occasion).await
                };
                until_available(output, save).await?;
                accepted.clone_from(file.plan());
                Ok(())
            };
            let done: Result<(), Failure> = done.await;
            if occasion == Occasion::Reload {
                let first_error = done
                    .as_ref()
                    .err()
                    .and_then(|it| it.lines().into_iter().next());
                self.status.update(|it| it.rejected_file = first_error);
            } else if self.status.read(|it| it.node == NodeState::DiskFull) {
                // The full disk has its own warning.
                continue;
            }
            if let Err(failure) = done {
                output.failure(&failure);
                output.note("the previous jobs stay in effect");
            }
        }
    }

    /// Saves the plan's schedules, unless a newer replica's take precedence, and gives its lines to the worker.
    pub(super) async fn sync(&mut self, plan: &Plan, occasion: Occasion) -> Result<(), Failure> {
        for _ in 0..CONFLICTS_MAX {
            match self.try_sync(plan, occasion).await {
                Err(Failure::Request(error)) if matches!(error.status(), Some(404 | 412)) => {}
                done => return done,
            }
        }
        self.try_sync(plan, occasion).await
    }

    async fn try_sync(&mut self, plan: &Plan, occasion: Occasion) -> Result<(), Failure> {
        let is_retry = occasion == Occasion::Recheck && self.unsaved.is_some();
        let occasion = if is_retry { Occasion::Start } else { occasion };
        let group = self.args.group();
        let known = server::known(&group, crontab::SOURCE_LABEL.1, self.client).await?;
        let mut plan = plan.clone();
        for job in &mut plan.jobs {
            job.may_overlap = self.args.overlapping;
        }
        let version = replicas::version(&plan);
        crontab::name(
            &mut plan.jobs.iter_mut().collect::<Vec<_>>(),
            &group,
            &known,
        );
        let mut entries = Reading::of_crontab(&plan, &group, &group, WAIT_FOR_WORKER).entries;
        for (entry, job) in entries.iter_mut().zip(&plan.jobs) {
            entry.schedule["payload"] = stored_payload(job);
        }
        let jobs = plan
            .jobs
            .into_iter()
            .map(|job| (job.schedule_id.clone(), job));
        let mut new = Loaded {
            jobs: jobs.collect(),
            version,
        };
        let file = self.args.file.display();
        if self.args.name.is_some() {
            let replaced = [
                known.as_slice(),
                self.unsaved.as_deref().unwrap_or_default(),
            ]
            .concat();
            replicas::label(&mut entries, &new.version, &replaced);
        }
        // On a start or reload, clear the set of schedules that are known to be managed by manifests. Saving the
        // crontab then detects them again and repeats the warning.
        if occasion != Occasion::Recheck && !is_retry {
            self.managed.clear();
        }
        keep_managed_names(&mut new, &self.managed);
        let should_save = match self.args.name {
            Some(_) => {
                self.rollout
                    .should_save(&new, &known, &self.managed, occasion, self.client)
                    .await?
            }
            // Bring back a schedule that was deleted although its line is still there.
            None => {
                let is_own = |id: &&String| !self.managed.contains(*id);
                let stored = known.iter().map(|it| &it.schedule_id).filter(is_own);
                occasion != Occasion::Recheck
                    || stored.count() < new.jobs.keys().filter(is_own).count()
            }
        };
        if should_save {
            let warned = self.managed.clone();
            let low_disk = match self.save(&entries, &known).await {
                Err(Failure::Request(error)) if error.status() == Some(507) => Some(error),
                saved => saved.map(|()| None)?,
            };
            if low_disk.is_some() {
                // A renamed line keeps running under its old name.
                let old_name = |job: &crontab::Job| Some((job.renamed_from.clone()?, job.clone()));
                let renamed: Vec<_> = new.jobs.values().filter_map(old_name).collect();
                new.jobs.extend(renamed);
                let reused = keep_edited_lines(&mut new, &known);
                if let (Some(_), Some(entry)) = (&self.args.name, entries.first()) {
                    replicas::reserve(&reused, entry, self.client).await?;
                }
            }
            keep_managed_names(&mut new, &self.managed);
            self.prune(&known, &new).await?;
            for id in self.managed.difference(&warned) {
                self.output.note(&format!(
                    "warning: a manifest manages the schedule {id}, so {file} does not change it; remove it from either \
                     the crontab or the manifests"
                ));
            }
            let is_any_stored = known
                .iter()
                .any(|it| new.jobs.contains_key(&it.schedule_id));
            self.status
                .update(|it| it.has_no_saved_job = low_disk.is_some() && !is_any_stored);
            let waiting = waiting_lines(&entries, &new, &known);
            let replaced = self.unsaved.take().unwrap_or(known);
            self.unsaved = low_disk.is_some().then_some(replaced);
            match low_disk {
                None => self.output.note(&format!("loaded {} job(s) from {file}", entries.len())),
                Some(_) if is_retry => {}
                Some(error) => self.output.note(&format!(
                    "warning: loaded {file}, but cannot save {waiting} until there is more disk space: {error}"
                )),
            }
        } else if occasion == Occasion::Start {
            self.unsaved = None;
            self.output.note(&format!(
                "a newer version has replaced {file}; its schedules stay while a replica runs it"
            ));
        }
        *self.loaded.lock() = new;
        Ok(())
    }

    /// Deletes the schedules whose lines have left the file.
    async fn prune(&mut self, known: &[Known], new: &Loaded) -> Result<(), Failure> {
        for id in known.iter().map(|it| &it.schedule_id) {
            if !new.jobs.contains_key(id) {
                match server::remove(id, self.client).await {
                    Err(Failure::Request(Error::Problem(it))) if server::is_managed(&it) => {
                        self.managed.insert(id.clone());
                        continue;
                    }
                    removed => removed?,
                }
                let file = self.args.file.display();
                self.output.note(&format!(
                    "deleted the schedule {id}, which is no longer in {file}"
                ));
            }
        }
        Ok(())
    }

    async fn save(&mut self, entries: &[Entry], known: &[Known]) -> Result<(), Failure> {
        let entries: Vec<&Entry> = entries.iter().collect();
        let known: Vec<&Known> = known.iter().collect();
        let mut changes = server::changes(&entries, &known, false, true, self.client).await?;
        for (change, entry) in changes.iter_mut().zip(&entries) {
            // Patches from replicas with different files must not mix.
            change.is_conditional = true;
            // Unlike an import, the file decides the whole command and where it runs.
            change.schedule["payload"] = entry.schedule["payload"].clone();
            change.schedule["requires"] =
                json!({WORKER_LABEL: self.args.worker_label(self.client)});
            notify::subscribe(&mut change.schedule, self.args);
        }
        // The dry run keeps a line that only the server rejects from leaving the file half applied.
        for apply in [false, true] {
            let results = server::send(&changes, apply, self.client, self.output).await?;
            for (entry, item) in entries.iter().zip(results) {
                if item.result.problem.as_ref().is_some_and(server::is_managed) {
                    self.managed
                        .insert(item.schedule_id.unwrap_or_else(|| entry.id().to_owned()));
                } else if let Some(mut problem) = item.result.problem {
                    let file = self.args.file.display();
                    problem.detail = format!("{file} line {}: {}", entry.line, problem.detail);
                    return Err(Error::Problem(problem.into()).into());
                }
            }
        }
        Ok(())
    }
}

/// If a crontab line was renamed but a manifest manages its old schedule, keeps the line's job under the old name,
/// because a managed schedule cannot be renamed.
fn keep_managed_names(new: &mut Loaded, managed: &BTreeSet<String>) {
    let by_name = |(id, job): (String, crontab::Job)| {
        let old = job.renamed_from.clone();
        (old.filter(|old| managed.contains(old)).unwrap_or(id), job)
    };
    let jobs = std::mem::take(&mut new.jobs);
    new.jobs = jobs.into_iter().map(by_name).collect();
}

/// Names the lines that have no schedule of their own, and says whether they run.
fn waiting_lines(entries: &[Entry], new: &Loaded, known: &[Known]) -> String {
    let stored: BTreeSet<&str> = known.iter().map(|it| it.schedule_id.as_str()).collect();
    let kept = stored
        .iter()
        .filter_map(|id| Some((new.jobs.get(*id)?.schedule_id.as_str(), *id)));
    let kept: BTreeMap<&str, &str> = kept.collect();
    let describe = |entry: &Entry| match kept.get(entry.id()) {
        Some(id) => format!("line {} (runs at the times of {id})", entry.line),
        None => format!("line {} (does not run)", entry.line),
    };
    let unsaved = entries.iter().filter(|it| !stored.contains(it.id()));
    let lines: Vec<String> = unsaved.map(describe).collect();
    match lines.is_empty() {
        true => "its changes".into(),
        false => lines.join(", "),
    }
}

/// Lets each unsaved line run under the schedule of a removed line with the same times, or else the same command. An edit
/// can change a line's id, so a low disk would otherwise stop the job. Returns those schedules.
fn keep_edited_lines<'a>(new: &mut Loaded, known: &'a [Known]) -> Vec<&'a Known> {
    let mut reused = Vec::new();
    let mut unsaved = new.jobs.clone();
    unsaved.retain(|_, job| job.renamed_from.is_none() && !job.at_reboot);
    for stored in known {
        unsaved.remove(&stored.schedule_id);
    }
    let mut unsaved: Vec<_> = unsaved.into_values().collect();
    for by_times in [true, false] {
        for stored in known {
            let may_replace = |job: &crontab::Job| match by_times {
                true => job.cron == stored.cron,
                false => stored.payload["shell"] == job.command,
            };
            if let Vacant(removed) = new.jobs.entry(stored.schedule_id.clone())
                && let Some(at) = unsaved.iter().position(may_replace)
            {
                removed.insert(unsaved.swap_remove(at));
                reused.push(stored);
            }
        }
    }
    reused
}
