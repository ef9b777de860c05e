//! Applies the commands of one log entry in order, and returns one outcome for each. This module defines the [`Apply`]
//! trait, checks the leader's term, and handles idempotency keys.
//!
//! Invariants:
//! 1. An entry whose term is not the current leader's only advances the replicated clock. Its commands are rejected
//!    with `NotInOffice`.
//! 2. The outcome of a command with an idempotency key is stored in the same entry, unless the command was rejected.

use crate::context::Context;
use crate::control::{apply_unless_managed, edited_by};
use crate::memory::MemoryState;
use crate::prefetch::{self, PrefetchKeys};
use crate::tenant_deletion;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Effect, IdempotencyRecord, Outcome, Refusal};
use punctual_model::command::purge::PurgeRecord;
use punctual_model::command::{Command, CommandBatch, Envelope, Idempotency};
#[allow(
    clippy::wildcard_imports,
    reason = "the table of commands names them all"
)]
use punctual_model::command::{
    admin::*, control::*, executions::*, leases::*, operations::*, provider::*, schedules::*,
};
use punctual_model::log::{DeleteLogs, PutLogLimit};
use punctual_model::problem::{AcknowledgeProblem, ReviewProblems};
use punctual_model::restore::{AcknowledgeRestore, ContinueRestore, StepRestore};
use punctual_store::log::Position;
use punctual_store::txn::Txn;
use punctual_store::{Family, View, WriteBatch, keys};

/// The result of applying one batch of commands.
#[derive(Debug)]
pub struct AppliedBatch {
    /// One outcome for each command, in command order.
    pub outcomes: Vec<Outcome>,
    /// Hints for the leader, such as timers to set.
    pub effects: Vec<Effect>,
    /// The changes that the caller must write to the store.
    pub writes: WriteBatch,
    /// The replicated clock's time after the batch.
    pub now: Timestamp,
}

/// Stands for "no tenant" in the keys of audit and idempotency records. Real tenants are numbered from 1.
pub(super) const NO_TENANT: TenantNo = TenantNo(0);
/// Number of 12-hour buckets searched for an idempotency record: the current bucket and the 24 hours before it.
const IDEMPOTENCY_BUCKETS: u32 = 3;

/// Applies `batch`, the log entry at `position`, and updates `state`. `base` is the store before the entry. The caller
/// must write [`AppliedBatch::writes`], and must stop the node if that fails.
///
/// # Errors
/// A [`Fault`] if an invariant is broken or the store is unreadable. `state` may then be partly updated, so the node
/// must stop.
pub fn apply_batch(
    state: &mut MemoryState,
    base: &dyn View,
    position: Position,
    batch: &CommandBatch,
) -> Result<AppliedBatch, Fault> {
    let mut txn = Txn::new(base);
    prefetch::fetch(state, &mut txn, batch)?;
    apply_prefetched(state, txn, position, batch)
}

/// [`apply_batch`] with a transaction that [`prefetch::fetch`] has prepared.
pub(crate) fn apply_prefetched<'a>(
    state: &'a mut MemoryState,
    txn: Txn<'a>,
    position: Position,
    batch: &CommandBatch,
) -> Result<AppliedBatch, Fault> {
    let mut context = Context::new(state, txn, position, batch);
    let mut outcomes = Vec::with_capacity(batch.commands.len());
    for (place, envelope) in (0..).zip(&batch.commands) {
        context.begin(place, envelope);
        outcomes.push(apply_envelope(&mut context, envelope)?);
    }
    let now = context.now;
    let (writes, effects) = context.finish()?;
    Ok(AppliedBatch {
        outcomes,
        effects,
        writes,
        now,
    })
}

/// The result of applying one command.
pub(crate) type ApplyResult = Result<Outcome, ApplyError>;

/// Why a command has no outcome.
#[derive(Debug)]
pub(crate) enum ApplyError {
    /// The command is rejected. It must not have changed anything.
    Rejected(Refusal),
    /// The store failed or an invariant is broken. The node stops.
    Fault(Fault),
}

impl From<Refusal> for ApplyError {
    fn from(refusal: Refusal) -> Self {
        Self::Rejected(refusal)
    }
}

impl From<ControlRefusal> for ApplyError {
    fn from(refusal: ControlRefusal) -> Self {
        Self::Rejected(refusal.into())
    }
}

impl From<Fault> for ApplyError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// The state machine's interface to a command. Every command type implements it.
pub(super) trait Apply {
    /// Returns the tenant under which the command's idempotency record is stored, if that tenant exists. Returns `None`
    /// for commands without a tenant, and for commands on the tenant itself, which may create it.
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo>;

    /// Lists the rows that the command will read, so that the rows for a whole log entry can be fetched together. This
    /// is only a hint; see [`prefetch`].
    fn reads(&self, rows: &mut PrefetchKeys<'_>);

    /// Applies the command to the state.
    ///
    /// # Errors
    /// A rejection, or a [`Fault`]. After a fault, no part of the entry is written.
    fn apply(&self, context: &mut Context<'_>) -> ApplyResult;

    /// Applies this command as a step of another command. The outer command may already have changed the state, so it
    /// must handle a rejection itself instead of passing it on with `?`.
    fn try_apply(&self, context: &mut Context<'_>) -> Result<Result<Outcome, Refusal>, Fault> {
        split_rejection(self.apply(context))
    }
}

/// Generates [`body`] from the table of commands.
macro_rules! dispatch {
    ($($_kind:literal, $_version:literal: $area:ident($enum:ident::$variant:ident($body:ident));)*) => {
        /// Returns the command's inner struct as an [`Apply`] trait object.
        pub(super) fn body(command: &Command) -> &dyn Apply {
            match command {
                $(Command::$area($enum::$variant(body)) => {
                    let body: &$body = body;
                    body
                })*
            }
        }
    };
}

punctual_model::commands!(dispatch);

/// The tenant that a command names, if it exists.
#[must_use]
pub fn tenant_of(command: &Command, state: &MemoryState) -> Option<TenantNo> {
    body(command).tenant(state)
}

fn apply_envelope(context: &mut Context<'_>, envelope: &Envelope) -> Result<Outcome, Fault> {
    let command = body(&envelope.command);
    if let Command::Admin(AdminCommand::TakeOffice(_)) = envelope.command {
        return into_outcome(command.apply(context));
    }
    if context.state.cluster.office_term != context.term && !planted("deposed_leader_writes") {
        return Ok(Outcome::Refused(Refusal::NotInOffice));
    }
    let execute = |context: &mut Context<'_>| match tenant_deletion::reject_if_deleting(
        context,
        &envelope.command,
        command,
    ) {
        Some(refusal) => Ok(Outcome::Refused(refusal)),
        None => into_outcome(apply_unless_managed(
            context,
            edited_by(&envelope.command),
            command,
        )),
    };
    let Some(key) = envelope.idempotency else {
        return execute(context);
    };
    let tenant = command.tenant(context.state).unwrap_or(NO_TENANT);
    if let Some(answer) = stored_outcome(context, tenant, key)? {
        return Ok(answer);
    }
    let outcome = execute(context)?;
    if !matches!(outcome, Outcome::Refused(_)) && !planted("idempotency_key_forgotten") {
        store_outcome(context, tenant, key, &outcome)?;
    }
    Ok(outcome)
}

/// Separates a rejection, which the caller handles, from a fault, which it passes on.
pub(crate) fn split_rejection(verdict: ApplyResult) -> Result<Result<Outcome, Refusal>, Fault> {
    match verdict {
        Ok(outcome) => Ok(Ok(outcome)),
        Err(ApplyError::Rejected(refusal)) => Ok(Err(refusal)),
        Err(ApplyError::Fault(fault)) => Err(fault),
    }
}

fn into_outcome(verdict: ApplyResult) -> Result<Outcome, Fault> {
    Ok(split_rejection(verdict)?.unwrap_or_else(Outcome::Refused))
}

/// Returns the buckets that may contain an idempotency record, newest first.
pub(super) fn idempotency_buckets(
    state: &MemoryState,
    newest: u32,
) -> impl Iterator<Item = u32> + use<> {
    let oldest = newest.saturating_sub(IDEMPOTENCY_BUCKETS - 1);
    (oldest.max(state.cluster.idempotency_from)..=newest).rev()
}

/// Returns the time at which the idempotency records in `bucket` expire.
pub(super) fn idempotency_expires_at(bucket: u32) -> Timestamp {
    keys::idempotency_bucket_begins(bucket.saturating_add(IDEMPOTENCY_BUCKETS))
}

pub(crate) fn stored_outcome(
    context: &Context<'_>,
    tenant: TenantNo,
    key: Idempotency,
) -> Result<Option<Outcome>, Fault> {
    let newest = keys::idempotency_bucket(context.now);
    for bucket in idempotency_buckets(context.state, newest) {
        let row = keys::idempotency(bucket, tenant, &key.hash);
        if let Some(record) = context.get::<IdempotencyRecord>(Family::Keys, &row)? {
            return Ok(Some(if record.fingerprint == key.fingerprint {
                Outcome::Replayed(Box::new(record.outcome))
            } else {
                Outcome::Refused(Refusal::IdempotencyConflict)
            }));
        }
    }
    Ok(None)
}

pub(crate) fn store_outcome(
    context: &mut Context<'_>,
    tenant: TenantNo,
    key: Idempotency,
    outcome: &Outcome,
) -> Result<(), Fault> {
    let bucket = keys::idempotency_bucket(context.now);
    let record = IdempotencyRecord {
        fingerprint: key.fingerprint,
        outcome: outcome.clone(),
        index: context.log_index,
    };
    context.put(
        Family::Keys,
        keys::idempotency(bucket, tenant, &key.hash),
        &record,
    )
}
