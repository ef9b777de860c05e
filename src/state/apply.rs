//! Applies one entry: commands in order, outcomes by position.
//!
//! Purpose: what every command has to say of itself ([`Apply`]), the check of office, and idempotency around every
//! command that carries a key. Callers: [`crate::replica`], the reference tests. Invariants:
//! 1. A batch whose term is not in office changes nothing but time (its commands answer `NotInOffice`).
//! 2. An outcome under an idempotency key is stored in the entry that produced it, unless it is a refusal.

use crate::context::Context;
use crate::control::{edited_by, guarded};
use crate::prefetch::{self, Rows};
use crate::resident::Resident;
use crate::tenant_deletion;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Effect, IdempotencyRecord, Outcome, Refusal};
use punctual_model::command::{Batch, Command, Envelope, Idempotency};
#[allow(
    clippy::wildcard_imports,
    reason = "the table of commands names them all"
)]
use punctual_model::command::{
    admin::*, control::*, executions::*, leases::*, operations::*, provider::*, schedules::*,
};
use punctual_model::log::{DeleteLogs, PutLogLimit};
use punctual_store::log::Position;
use punctual_store::txn::Txn;
use punctual_store::{Family, View, WriteBatch, keys};

/// What applying one batch gave.
#[derive(Debug)]
pub struct AppliedBatch {
    /// By position of the command.
    pub outcomes: Vec<Outcome>,
    /// For the leader.
    pub effects: Vec<Effect>,
    /// For the store.
    pub writes: WriteBatch,
    /// Replicated time after it.
    pub now: Timestamp,
}

/// Stands for "no tenant" in keys of audit records and idempotency answers: tenants are numbered from 1.
pub(super) const NO_TENANT: TenantNo = TenantNo(0);
/// Idempotency answers are found in this many buckets of twelve hours back: 24 h and what is left of the present one.
const IDEMPOTENCY_BUCKETS: u32 = 3;

/// Applies `batch`, the entry at `position`. `base` is the store without it. Afterwards `state` holds it, and the caller
/// writes [`AppliedBatch::writes`]; if that fails the node must stop.
///
/// # Errors
/// A [`Fault`]: a broken invariant or an unreadable store. `state` may then be half changed: the node must stop.
pub fn apply_batch(
    state: &mut Resident,
    base: &dyn View,
    position: Position,
    batch: &Batch,
) -> Result<AppliedBatch, Fault> {
    let mut txn = Txn::new(base);
    txn.prefetch(prefetch::keys_of(state, batch))?;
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
pub(crate) type Verdict = Result<Outcome, ApplyError>;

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

/// What the state machine knows of a command. The compiler asks for each, but for the weight.
pub(super) trait Apply {
    /// How much there is to do for it, in items of some rows each.
    fn weight(&self) -> usize {
        1
    }

    /// The tenant under which its idempotency answer is kept, if there is one of that name. `None` for a command about no
    /// tenant, or about the tenant itself: it may come into being by this very command.
    fn tenant(&self, state: &Resident) -> Option<TenantNo>;

    /// Names the rows that it reads, so that those of an entry are fetched together. A hint, see [`prefetch`].
    fn reads(&self, rows: &mut Rows<'_>);

    /// Carries it out.
    ///
    /// # Errors
    /// A rejection, or a [`Fault`], after which nothing of the entry is written.
    fn apply(&self, context: &mut Context<'_>) -> Verdict;

    /// Applies it as a step of another command. That command may already have changed the state, so it must handle a
    /// rejection itself instead of passing it on with `?`.
    fn try_apply(&self, context: &mut Context<'_>) -> Result<Result<Outcome, Refusal>, Fault> {
        separate(self.apply(context))
    }
}

/// Makes [`body`] of the table of commands.
macro_rules! dispatch {
    ($($_kind:literal, $_version:literal: $area:ident($enum:ident::$variant:ident($body:ident));)*) => {
        /// The command itself, whatever it is.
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

/// How much there is to do for a command, in items of some rows each. The leader closes its entries by it.
#[must_use]
pub fn weight(command: &Command) -> usize {
    body(command).weight()
}

fn apply_envelope(context: &mut Context<'_>, envelope: &Envelope) -> Result<Outcome, Fault> {
    let command = body(&envelope.command);
    if let Command::Admin(AdminCommand::TakeOffice(_)) = envelope.command {
        return settle(command.apply(context));
    }
    if context.state.cluster.office_term != context.term && !planted("deposed_leader_writes") {
        return Ok(Outcome::Refused(Refusal::NotInOffice));
    }
    let carry_out = |context: &mut Context<'_>| match tenant_deletion::refusal(
        context,
        &envelope.command,
        command,
    ) {
        Some(refusal) => Ok(Outcome::Refused(refusal)),
        None => settle(guarded(context, edited_by(&envelope.command), command)),
    };
    let Some(key) = envelope.idempotency else {
        return carry_out(context);
    };
    let tenant = command.tenant(context.state).unwrap_or(NO_TENANT);
    if let Some(answer) = recall(context, tenant, key)? {
        return Ok(answer);
    }
    let outcome = carry_out(context)?;
    if !matches!(outcome, Outcome::Refused(_)) && !planted("idempotency_key_forgotten") {
        remember(context, tenant, key, &outcome)?;
    }
    Ok(outcome)
}

/// Separates a rejection, which the caller handles, from a fault, which it passes on.
pub(crate) fn separate(verdict: Verdict) -> Result<Result<Outcome, Refusal>, Fault> {
    match verdict {
        Ok(outcome) => Ok(Ok(outcome)),
        Err(ApplyError::Rejected(refusal)) => Ok(Err(refusal)),
        Err(ApplyError::Fault(fault)) => Err(fault),
    }
}

fn settle(verdict: Verdict) -> Result<Outcome, Fault> {
    Ok(separate(verdict)?.unwrap_or_else(Outcome::Refused))
}

/// The buckets in which an answer may be, newest first.
pub(super) fn idempotency_buckets(
    state: &Resident,
    newest: u32,
) -> impl Iterator<Item = u32> + use<> {
    let oldest = newest.saturating_sub(IDEMPOTENCY_BUCKETS - 1);
    (oldest.max(state.cluster.idempotency_from)..=newest).rev()
}

/// When an answer in `bucket` is found no more.
pub(super) fn forgotten_at(bucket: u32) -> Timestamp {
    keys::idempotency_bucket_begins(bucket.saturating_add(IDEMPOTENCY_BUCKETS))
}

fn recall(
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

fn remember(
    context: &mut Context<'_>,
    tenant: TenantNo,
    key: Idempotency,
    outcome: &Outcome,
) -> Result<(), Fault> {
    let bucket = keys::idempotency_bucket(context.now);
    let record = IdempotencyRecord {
        fingerprint: key.fingerprint,
        outcome: outcome.clone(),
        index: context.token,
    };
    context.put(
        Family::Keys,
        keys::idempotency(bucket, tenant, &key.hash),
        &record,
    )
}
