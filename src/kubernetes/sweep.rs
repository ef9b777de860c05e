//! Cleans up the Jobs whose executions have ended. It deletes Jobs that still run, for example because the execution
//! was cancelled while no worker was running. It allows Kubernetes to remove Jobs that have finished.
//!
//! Invariant: a Job is touched only if Punctual confirms that its execution has ended. An execution that is not found
//! may belong to another token or cluster.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;

use crate::JobRunner;
use crate::api::{encode, text};
use crate::job::{self, EXECUTION, Job, OPEN, TENANT};
use crate::start::Obstacle;
use punctual_client::{Call, Client, Error, Method};
use punctual_wire::ExecutionState;

const INTERVAL: Duration = Duration::from_secs(10);
const NEEDS_VIEWER: &str = "the worker's token cannot read executions, so it could not stop the Jobs of cancelled ones; \
    create the token with --role worker --role viewer --payloads";

/// Reads executions from Punctual.
pub(crate) trait Executions: Send + Sync {
    /// Reads an execution. Returns `None` if it does not exist or the worker's token cannot see it.
    fn get<'a>(
        &'a self,
        tenant: &'a str,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>>;
}

impl Executions for Client {
    fn get<'a>(
        &'a self,
        tenant: &'a str,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            let path = format!("/v1/tenants/{}/executions/{}", encode(tenant), encode(id));
            match self.call_once::<Value>(Call::new(Method::Get, path)).await {
                Err(error) if matches!(error.status(), Some(400 | 404 | 422)) => Ok(None),
                answer => Ok(Some(answer?.value)),
            }
        })
    }
}

/// A Job whose execution had not ended when a worker last checked.
struct OpenJob {
    name: String,
    tenant: String,
    execution: String,
    is_being_deleted: bool,
    /// The patch that lets Kubernetes remove the Job. `None` until the Job has finished.
    closing_patch: Option<Value>,
}

impl OpenJob {
    fn of(job: &Value) -> Self {
        let annotations = &job["metadata"]["annotations"];
        Self {
            name: text(&job["metadata"]["name"]).to_owned(),
            tenant: text(&annotations[TENANT]).to_owned(),
            execution: text(&annotations[EXECUTION]).to_owned(),
            is_being_deleted: job::is_being_deleted(job),
            closing_patch: job::final_condition(job).map(|_| job::closing_patch(job)),
        }
    }
}

impl JobRunner {
    /// Checks that the token may read executions in `tenant`. Errors other than 403 are ignored, because the server may
    /// still be starting.
    ///
    /// # Errors
    /// A message that names the roles that the token needs.
    pub async fn check_token(&self, tenant: &str) -> Result<(), &'static str> {
        match self.executions.get(tenant, "none").await {
            Err(error) if error.status() == Some(403) => Err(NEEDS_VIEWER),
            _ => Ok(()),
        }
    }

    /// Every ten seconds, cleans up the Jobs of ended executions in the worker's namespaces. An error that persists is
    /// logged only once.
    pub async fn sweep_forever(&self) -> Infallible {
        let mut logged = BTreeSet::new();
        loop {
            let errors = self.sweep().await;
            for error in errors.difference(&logged) {
                tracing::warn!("Jobs cannot be cleaned up: {error}");
            }
            logged = errors;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub(crate) async fn sweep(&self) -> BTreeSet<String> {
        let mut errors = BTreeSet::new();
        for namespace in &self.settings.namespaces {
            let jobs = self
                .open_jobs(namespace, OPEN)
                .await
                .unwrap_or_else(|error| {
                    errors.insert(error.into_message());
                    Vec::new()
                });
            for job in jobs {
                if let Err(error) = self.clean_up(namespace, &job).await {
                    errors.insert(error.into_message());
                }
            }
        }
        errors
    }

    /// Deletes earlier Jobs of `job`'s CronJob that still run although their executions have ended. Returns an
    /// `Obstacle` for each Job of that CronJob that is still running or stopping.
    pub(crate) async fn stop_predecessors(&self, job: &Job) -> Result<Vec<Obstacle>, Obstacle> {
        let selector = format!("{OPEN}={}", job.cronjob);
        let mut unfinished = Vec::new();
        for other in self.open_jobs(&job.namespace, &selector).await? {
            if other.closing_patch.is_some() {
                continue;
            }
            let name = &other.name;
            unfinished.push(match self.clean_up(&job.namespace, &other).await? {
                true => Obstacle::Stopping(format!(
                    "the pods of the earlier Job {name} have not stopped yet"
                )),
                false => Obstacle::Running(format!("the earlier Job {name} is still running")),
            });
        }
        Ok(unfinished)
    }

    async fn open_jobs(&self, namespace: &str, selector: &str) -> Result<Vec<OpenJob>, Obstacle> {
        let path = job::jobs_path(namespace);
        Ok(self
            .api
            .list(&path, ("labelSelector", selector), OpenJob::of)
            .await?)
    }

    /// If the Job's execution has ended, deletes a running Job, or lets Kubernetes remove a finished one. Returns
    /// whether the Job is now being deleted.
    async fn clean_up(&self, namespace: &str, job: &OpenJob) -> Result<bool, Obstacle> {
        if job.is_being_deleted || !self.has_ended(job).await? {
            return Ok(job.is_being_deleted);
        }
        let path = format!("{}/{}", job::jobs_path(namespace), job.name);
        match &job.closing_patch {
            Some(patch) => self.api.patch(&path, patch).await?,
            None => {
                self.api.delete(&path).await?;
                tracing::warn!(
                    namespace,
                    job = job.name,
                    execution = job.execution,
                    "deleted a Job whose execution has ended"
                );
            }
        }
        Ok(job.closing_patch.is_none())
    }

    async fn has_ended(&self, job: &OpenJob) -> Result<bool, Obstacle> {
        let execution = match self.executions.get(&job.tenant, &job.execution).await {
            Ok(execution) => execution.unwrap_or_default(),
            Err(error) if error.status() == Some(403) => {
                return Err(Obstacle::Rejected("Token", NEEDS_VIEWER.into()));
            }
            Err(error) => return Err(Obstacle::Unavailable(format!("Punctual: {error}"))),
        };
        let due_at = serde_json::from_value(execution["due_at"].clone()).ok();
        let nominal_at = serde_json::from_value(execution["nominal_at"].clone());
        let is_own = execution["progress"]["job"] == job.name
            || nominal_at.is_ok_and(|at| job.name.ends_with(&job::native_suffix(at)))
            || (job.name).ends_with(&job::suffix(&job.tenant, &job.execution, due_at));
        let state = serde_json::from_value(execution["state"].clone());
        Ok(is_own && state.is_ok_and(ExecutionState::is_final))
    }
}
