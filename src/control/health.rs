//! Computes the health of resources and providers. The API, the command line, the console and the metrics all show the
//! result of [`HealthReader::health`].
//!
//! Invariant: health is never stored, but derived from the rows and the current time. So resources become stale without
//! a timer when their provider's worker dies.

use std::ops::ControlFlow;

use super::responses::{self, attribution};
use super::{grants, run_health};
use punctual_api::access::CallerPermissions;
use punctual_base::time::Timestamp;
use punctual_manifest::cron_expressions;
use punctual_model::circuit_breaker::{Brake, BrakeScope, BrakeState};
use punctual_model::control::{PlannedChange, ResourceKind, ResourceName, ResourceSpec, plan_id};
use punctual_model::provider::{
    BlockedBy, DriftClass, DriftKind, ProviderInstance, QuarantineCause, Reconciliation,
    StepPurpose, StepStatus,
};
use punctual_state::desired_state::plan_hash::spec_hash;
use punctual_state::desired_state::{drift, steps};
use punctual_state::reader::StateReader;
use punctual_validate::problem::Error;
use punctual_wire::v1::ResourceHealth;
use punctual_wire::{self as wire, SyncState, system, v1};

/// Computes health from one view of the state, with one caller's permissions, at one time.
pub(crate) struct HealthReader<'a> {
    pub(crate) reader: &'a StateReader<'a>,
    pub(crate) rights: &'a CallerPermissions,
    pub(crate) now: Timestamp,
}

impl HealthReader<'_> {
    fn is_fresh(&self, provider: &ProviderInstance, at: Timestamp) -> bool {
        self.now.since(at).0 <= 3 * provider.settings.scan_every.0
    }

    pub(crate) fn provider(&self, row: &ProviderInstance) -> wire::ProviderInstance {
        let (name, reader) = (&row.name, self.reader);
        let queue = reader
            .queue_numbers
            .get(system::queue(name).as_str())
            .and_then(|no| reader.queues.get(no));
        let breaker = queue
            .and_then(|queue| reader.breakers.get(&BrakeScope::Queue(queue.id.clone())))
            .map(Brake::state);
        let paused = queue.is_some_and(|queue| queue.paused.is_some());
        let stale = row.scan_error.is_some()
            || !self.is_fresh(row, row.watermark.unwrap_or(row.created_at));
        let action = match &row.scan_error {
            _ if paused => Some(format!(
                "provider {name} is paused: run `punctual provider resume {name}`"
            )),
            Some(why) => Some(format!(
                "check provider {name}, whose last scan was incomplete: {why}"
            )),
            None if breaker == Some(BrakeState::Engaged) => Some(format!(
                "most requests to provider {name} fail: check that it is running and that its worker can connect to it"
            )),
            None if stale || row.watermark.is_none() => Some(format!(
                "no worker has scanned provider {name} lately: start `punctual provider run`"
            )),
            None => None,
        };
        wire::ProviderInstance {
            name: name.clone(),
            kind: row.settings.kind,
            settings: punctual_manifest::provider::settings_out(&row.settings),
            queue: system::queue(name),
            breaker,
            paused,
            watermark: row.watermark.map(Into::into),
            stale,
            scan_error: row.scan_error.clone(),
            unmanaged: row.unmanaged,
            sent_total: row.sent_total,
            throttled_total: row.throttled_total,
            resolved_total: row.resolved_total,
            resolved_total_ms: row.resolved_total_ms,
            action,
        }
    }

    fn operation(
        &self,
        spec: &ResourceSpec,
        row: &Reconciliation,
        provider: &wire::ProviderInstance,
    ) -> wire::ResourceOperation {
        let operation = &row.operation;
        let blocked = match provider.breaker {
            _ if operation.ended.is_some() => None,
            _ if provider.paused => Some(BlockedBy::Paused),
            Some(BrakeState::Engaged) => Some(BlockedBy::Breaker),
            _ => operation.blocked,
        };
        let is_live = |token| {
            row.execution.iter().any(|id| {
                self.reader
                    .leases_on(id)
                    .any(|lease| lease.fencing_token == token)
            })
        };
        let status = operation.ended.unwrap_or(match &row.may_have_applied {
            Some(sent) if is_live(sent.lease) && self.now < sent.settled_at => StepStatus::Sending,
            Some(_) => StepStatus::Unknown,
            None if blocked.is_some() || row.quarantine.is_some() => StepStatus::Blocked,
            None => StepStatus::Queued,
        });
        wire::ResourceOperation {
            operation_id: format!("{}.{}", spec.resource_id, operation.number),
            resource_id: spec.resource_id.clone(),
            plan_id: plan_id(&spec.plan).to_owned(),
            purpose: operation.purpose,
            resource_version: operation.resource_version,
            prior_version: operation.prior_version,
            undoable: row.source.is_some() && operation.purpose == StepPurpose::Move,
            policy_version: operation.evaluation.policy_version,
            request_hash: operation.request_hash.clone(),
            steps: operation.steps.clone(),
            step: operation.step + 1,
            attempt: operation.attempt,
            status,
            blocked,
            may_have_applied: row.may_have_applied.is_some(),
            execution_id: row.execution.as_ref().map(ToString::to_string),
            created_at: operation.created_at.into(),
            next_at: (operation.ended.is_none() && self.now < operation.due_at)
                .then(|| operation.due_at.into()),
            last_error: row
                .checkpoint
                .last_error
                .clone()
                .filter(|_| self.rights.sees_payloads()),
            approvals: operation.approvals.iter().map(attribution).collect(),
            approvals_missing: steps::approvals_missing(operation),
            source: operation.source.clone(),
            cut_at: operation.cut_at.map(wire::Instant),
            missed: operation.missed,
        }
    }

    fn drift(&self, row: &Reconciliation) -> Option<wire::Drift> {
        let ((kind, class, since), mut seen) = (row.drift?, row.site.desired.clone());
        if let Some((job, options)) = row.checkpoint.observed.as_ref().zip(seen.foreign.as_mut()) {
            (seen.spec, options.disabled) = (job.spec.clone(), !job.enabled);
        }
        let change = PlannedChange {
            before: Some(row.site.desired.clone()),
            after: Some(seen),
            ..PlannedChange::default()
        };
        let fields = responses::changes(self.rights, &[change], 1)
            .pop()
            .unwrap_or_default()
            .fields;
        Some(wire::Drift {
            kind,
            class,
            since: since.into(),
            fields,
        })
    }

    /// Computes a resource's health from whether it matches its manifest, and from its recent runs.
    pub(crate) fn health(&self, spec: &ResourceSpec) -> Result<ResourceHealth, Error> {
        let row = self.reader.registry().reconciliation(&spec.name)?;
        let mut health = match &row {
            Some(row) => self.sync_at_provider(spec, row)?,
            None => native_health(spec),
        };
        if spec.name.kind == ResourceKind::Provider && health.sync == SyncState::Deleting {
            health.action = self.in_use(&spec.name.name)?;
        }
        let is_soaking =
            health.sync == SyncState::Pending && row.iter().any(run_health::is_soaking);
        let finding = match row.as_ref().filter(|_| spec.desired.foreign.is_some()) {
            _ if health.sync != SyncState::InSync && !is_soaking => None,
            Some(row) => run_health::at_provider(row, self.rights.sees_payloads()),
            None => run_health::in_this_scheduler(self.reader, spec, self.now)?,
        };
        let state = finding
            .as_ref()
            .map_or(health.sync.as_str(), |it| it.health);
        state.clone_into(&mut health.health);
        if let Some(run_health::RunHealthProblem { problem, fix, .. }) = finding {
            let others = health.action.iter().map(|other| format!("; {other}"));
            health.action = Some(format!("{problem}: {fix}") + &others.collect::<String>());
            health.run_problem = Some(problem);
        }
        Ok(health)
    }

    /// Why an external scheduler whose manifest was removed cannot be deleted yet, if it still has managed jobs.
    fn in_use(&self, provider: &str) -> Result<Option<String>, Error> {
        let names = self.reader.registry().external_names(provider)?;
        let count = names.iter().filter(|it| it.resource.is_some()).count();
        Ok((count > 0).then(|| {
            format!(
                "the provider cannot be deleted until it has no schedules, and {count} remain: prune or move them, or restore its manifest"
            )
        }))
    }

    fn sync_at_provider(
        &self,
        spec: &ResourceSpec,
        row: &Reconciliation,
    ) -> Result<v1::ResourceHealth, Error> {
        let (registry, mut health) = (self.reader.registry(), native_health(spec));
        let provider = registry
            .provider(row.watched().unwrap_or_default().0)?
            .unwrap_or_default();
        let (shown, checkpoint) = (self.provider(&provider), &row.checkpoint);
        let operation = self.operation(spec, row, &shown);
        if let Some((at, name)) = row.site.address().or(row.watched()) {
            // A complete scan counts as an observation of the job, unless a separate read of the job is still pending.
            let seen_at = checkpoint
                .updated_at
                .max(provider.watermark.filter(|_| row.execution.is_none()));
            health.fresh = seen_at.is_some_and(|at| self.is_fresh(&provider, at));
            let sent = row.may_have_applied.as_ref();
            health.observed = Some(wire::ReconciliationCheckpoint {
                resource_id: operation.resource_id.clone(),
                provider: at.to_owned(),
                external_name: name.to_owned(),
                observed_version: checkpoint.observed_version,
                observed_hash: checkpoint.observed.as_ref().map(drift::observed_hash),
                updated_at: seen_at.map(Into::into),
                adapter_version: checkpoint.adapter_version.clone(),
                cursor: shown.watermark,
                last_error: operation.last_error.clone(),
                token: sent.map(|sent| sent.token.clone()),
                sent_at: sent.map(|sent| sent.at.into()),
            });
            health.sync = sync(row, &operation, health.fresh);
            health.action = advice(row, &operation)
                .or(shown.action.filter(|_| health.sync != SyncState::InSync));
            (health.drift, health.quarantine) = (self.drift(row), row.quarantine);
            health.paused_until = row
                .paused_until
                .filter(|until| self.now < *until)
                .map(Into::into);
            health.flaps = drift::recent_repairs(row, self.now).len() as u64;
            // Plans reject a cron expression that the external scheduler would never run, but an earlier release may
            // have applied one.
            if health.sync == SyncState::InSync
                && drift::is_enabled(&spec.desired)
                && let Some(why) = cron_expressions::job_never_runs(shown.kind, &spec.desired.spec)
            {
                (health.sync, health.action) = (SyncState::Drifted, Some(why));
                health.drift = Some(wire::Drift {
                    kind: DriftKind::Ineffective,
                    since: spec.updated.at.into(),
                    ..wire::Drift::default()
                });
            }
        }
        health.operation = Some(operation);
        Ok(health)
    }

    /// Visits the resources that sort after `after`, loading one page at a time.
    pub(crate) fn walk(
        &self,
        collection: Option<&str>,
        after: Option<ResourceName>,
        mut visit: impl FnMut(&ResourceSpec, ResourceHealth) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        for spec in crate::stored_resources::each(self.reader.registry(), collection, after) {
            let spec = spec?;
            if grants::can_access_resource(self.rights, &spec)
                && visit(&spec, self.health(&spec)?)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }
}

/// Computes a resource's health as if it were one of Punctual's own objects, ignoring any external provider.
fn native_health(spec: &ResourceSpec) -> v1::ResourceHealth {
    let forced = spec.drift.as_ref();
    wire::Fields::<v1::ResourceHealth> {
        resource: spec.name.to_string(),
        collection: spec.collection.clone(),
        provider: spec.desired.provider.clone(),
        version: spec.version,
        spec_hash: spec_hash(Some(&spec.desired)),
        updated: attribution(&spec.updated),
        sync: match (spec.held_until, forced) {
            (Some(_), _) => SyncState::Deleting,
            (None, Some(_)) => SyncState::Drifted,
            (None, None) => SyncState::InSync,
        },
        fresh: true,
        drift: forced.map(|edit| wire::Drift { since: edit.at.into(), ..wire::Drift::default() }),
        action: forced.map(|edit| format!("{} forced an edit that bypassed the manifest: apply the collection {} to undo the edit, or update the manifest to keep it", edit.by, spec.collection)),
        ..v1::ResourceHealth::default().into()
    }
    .into()
}

fn sync(row: &Reconciliation, operation: &wire::ResourceOperation, is_fresh: bool) -> SyncState {
    // If the repair of an external job still needs approval, report the job as `drifted` (it differs from its
    // manifest), not as `pending`.
    let is_held = row.drift.is_some() && operation.approvals_missing > 0;
    match (operation.status, row.drift) {
        _ if row.quarantine.is_some() => SyncState::Quarantined,
        (StepStatus::Failed | StepStatus::Cancelled, _) => SyncState::Failed,
        (StepStatus::Unknown, _) => SyncState::Unknown,
        _ if row.operation.purpose == StepPurpose::Delete => SyncState::Deleting,
        (StepStatus::Queued | StepStatus::Blocked | StepStatus::Sending, _) if !is_held => {
            SyncState::Pending
        }
        (_, Some((DriftKind::Missing, ..))) => SyncState::Missing,
        (_, Some((DriftKind::Duplicate, ..))) => SyncState::Duplicate,
        (_, Some(_)) => SyncState::Drifted,
        (_, None) if is_fresh => SyncState::InSync,
        (_, None) => SyncState::Stale,
    }
}

fn quarantine_advice(cause: QuarantineCause, row: &Reconciliation, provider: &str) -> String {
    let (name, job) = (&row.name, row.checkpoint.observed.as_ref());
    match cause {
        QuarantineCause::Conflict if job.is_some_and(|job| steps::is_newer(row, job)) => format!(
            "the job at {provider} is newer than this cluster's manifest, as after a restore: apply your current manifests, or overwrite the job with `punctual quarantine resolve {name}`"
        ),
        QuarantineCause::Conflict => format!(
            "the job at {provider} has another owner: take it over with `punctual quarantine resolve {name}`, or prune it"
        ),
        QuarantineCause::Flapping => format!(
            "the job at {provider} keeps changing after each repair: stop whatever changes it and run `punctual quarantine resolve {name}`, or keep the change with `punctual drift accept {name}`"
        ),
        QuarantineCause::Unresolved => format!(
            "a request to {provider} may have taken effect: check the provider, then run `punctual quarantine resolve {name}` or `punctual resource abandon {name}`"
        ),
        QuarantineCause::Drift => format!(
            "the job was changed at {provider}: find out why, then run `punctual quarantine resolve {name}` or `punctual drift accept {name}`"
        ),
    }
}

fn advice(row: &Reconciliation, operation: &wire::ResourceOperation) -> Option<String> {
    let (provider, _) = row.watched()?;
    let name = &row.name;
    if let Some(cause) = row.quarantine {
        return Some(quarantine_advice(cause, row, provider));
    }
    let finding = row
        .operation
        .evaluation
        .findings
        .first()
        .cloned()
        .unwrap_or_default();
    Some(
        match (
            operation.status,
            operation.blocked.or(row.operation.blocked),
            row.drift,
        ) {
            (StepStatus::Failed, ..) => format!(
                "updating the job at {provider} failed: fix the cause of the last error, then apply the corrected manifest, or run `punctual drift fix {name}`"
            ),
            (StepStatus::Cancelled, ..) => format!(
                "the job's update was abandoned: check the job at {provider}, then run `punctual drift fix {name}` or prune it"
            ),
            (_, Some(BlockedBy::Connection), _) => {
                format!("provider {provider} cannot be read: check the connection of its worker")
            }
            (_, Some(BlockedBy::Approval), _) => super::repairs::advice(row),
            (_, Some(BlockedBy::PolicyRecheck | BlockedBy::Window), _)
                if !finding.policy.is_empty() =>
            {
                format!(
                    "policy {} blocks the change ({}): wait, or change the manifest or the policy",
                    finding.policy, finding.detail
                )
            }
            (_, Some(BlockedBy::DueTime), _) if run_health::is_soaking(row) => {
                format!(
                    "the move cannot finish until a run of the new job succeeds: check the new job and its worker, or go back to the old job with `punctual resource undo {name}`"
                )
            }
            _ if row.operation.blocked == Some(BlockedBy::Paused) => {
                format!("the resource is paused: run `punctual resource resume {name}`")
            }
            (StepStatus::Succeeded, _, Some((kind, DriftClass::Approval, _))) => match kind {
                DriftKind::Missing => format!(
                    "the job at {provider} is gone: create it again with `punctual drift fix {name}`, or prune it"
                ),
                DriftKind::Duplicate => {
                    format!(
                        "another job at {provider} has the same name: delete the duplicate at the provider"
                    )
                }
                _ => format!(
                    "the job was changed at {provider}: run `punctual drift fix {name}` or `punctual drift accept {name}`"
                ),
            },
            _ if operation.missed > 0 => format!(
                "{} scheduled runs were missed while the job moved between providers: run them manually if you need them",
                operation.missed
            ),
            _ => return None,
        },
    )
}
