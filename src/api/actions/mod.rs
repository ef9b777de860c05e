//! Implements the API's writes, called actions. An action runs on the leader: it validates a request, reads the state,
//! builds a command, submits it to the log and returns the outcome.
//!
//! Invariants:
//! 1. A command names the state that its action read, so that the state machine can compare and swap. On a mismatch the
//!    action plans again, at most [`ROUNDS`] times.
//! 2. A dry run is the same write on a copy of the state. [`Api::submit`] chooses between the log and the copy, so
//!    actions do not have to.

pub mod admin;
pub mod batches;
mod command_edits;
pub mod executions;
pub mod leases;
pub mod operations;
pub mod schedule_batch;
pub mod schedule_control;
pub mod schedule_patch;
pub mod schedules;
mod sequences;

use std::sync::Arc;

use futures::FutureExt as _;

use crate::Api;
use crate::access::Permission;
use crate::access::invited_hosts::HostGuard;
use crate::idempotency::IdempotencyGuard;
use crate::memory::briefly;
use crate::request::Call;
use punctual_budget::{Part, Permit};
use punctual_leader::{CommittedOutcome, feature_level};
use punctual_model::command::codec::Frame;
use punctual_model::command::control::{ForceWrite, ObjectWrite};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::command::{Command, Envelope, Idempotency};
use punctual_state::cost::rows::UNIT_BYTES;
use punctual_state::dry_run::DryRunState;
use punctual_state::reader::StateReader;
use punctual_state::replica::CommandBatchResult;
use punctual_validate::problem::{Code, Error};

/// Maximum number of times that a request rereads the state and builds its command, when concurrent writes keep
/// changing that state.
pub const ROUNDS: usize = 4;

/// The audit reason and idempotency key that a request's commands carry.
#[derive(Clone, Debug)]
pub struct WriteContext {
    pub reason: Option<String>,
    /// The idempotency key, which makes a retry return the first outcome.
    pub key: Option<Idempotency>,
    /// Rejects retries with the same key while this request is in progress.
    key_guard: Option<Arc<IdempotencyGuard>>,
}

impl WriteContext {
    /// A context without an idempotency key, for a request that is safe to repeat.
    #[must_use]
    pub const fn unkeyed(reason: Option<String>) -> Self {
        Self {
            reason,
            key: None,
            key_guard: None,
        }
    }

    /// The context for item `index` of a batch request, with a key derived from the request's key.
    #[must_use]
    pub fn item(&self, index: usize) -> Self {
        self.with_key(self.key_guard.as_ref().and_then(|keyed| keyed.item(index)))
    }

    /// The context for a batch item that has its own idempotency key.
    #[must_use]
    pub fn with_key(&self, key: Option<Idempotency>) -> Self {
        Self {
            key,
            ..self.clone()
        }
    }
}

/// The result of a command that the state machine accepted.
#[derive(Clone, Debug)]
pub struct WriteResult {
    /// Log index of the command's entry.
    pub index: u64,
    /// The command's outcome. Never `Refused` or `Replayed`.
    pub outcome: Outcome,
    /// Whether this is the stored outcome of an earlier request with the same idempotency key.
    pub is_replayed: bool,
}

impl WriteResult {
    /// Converts the state machine's response. For a retried request, extracts the stored outcome of the first request.
    ///
    /// # Errors
    /// The reason why the command was rejected.
    pub fn of(answer: CommittedOutcome) -> Result<Self, Refusal> {
        let (outcome, is_replayed) = match answer.outcome {
            Outcome::Replayed(inner) => (*inner, true),
            fresh => (fresh, false),
        };
        match outcome {
            Outcome::Refused(refusal) => Err(refusal),
            outcome => Ok(Self {
                index: answer.index,
                outcome,
                is_replayed,
            }),
        }
    }
}

/// An internal error for an outcome that the command should never produce.
#[must_use]
pub fn unexpected(outcome: &Outcome) -> Error {
    Error::new(
        Code::Internal,
        format!("the state machine returned an unexpected result for the command: {outcome:?}"),
    )
}

impl Api {
    /// Reads a request's audit reason and idempotency key. `of_body` is the reason given in the body, if any.
    ///
    /// # Errors
    /// The errors of [`Api::reserve_key`] and [`Call::reason`].
    pub fn write_context(
        &self,
        call: &Call,
        of_body: Option<String>,
    ) -> Result<WriteContext, Error> {
        let keyed = self.reserve_key(call)?;
        Ok(WriteContext {
            reason: call.reason(of_body)?,
            key: keyed.command(),
            key_guard: keyed.command().map(|_| Arc::new(keyed)),
        })
    }

    /// Wraps a command with its caller, audit reason, request id and idempotency key.
    #[must_use]
    pub fn envelope(&self, call: &Call, purpose: &WriteContext, command: Command) -> Envelope {
        Envelope {
            actor: call.actor.clone(),
            reason: purpose.reason.clone(),
            request_id: Some(call.request.request_id.clone()),
            received_at: None,
            idempotency: purpose.key,
            command,
        }
    }

    /// The state that a request reads: this node's state, or the temporary copy in a dry run.
    #[must_use]
    pub fn state<'a>(&'a self, call: &'a Call) -> StateReader<'a> {
        match &call.dry_run {
            Some(copy) => copy.read(),
            None => self.replica.read(),
        }
    }

    /// Submits commands to the log, or applies them to the dry run's copy of the state. Returns one result per command,
    /// in order.
    ///
    /// # Errors
    /// If the commands could not be submitted, or their outcome is unknown.
    pub async fn submit_all(
        self: &Arc<Self>,
        call: &Call,
        commands: Vec<Envelope>,
    ) -> Result<Vec<Result<WriteResult, Refusal>>, Error> {
        let (_paced, _before_invitations);
        if call.dry_run.is_none() {
            let items = commands.iter().map(|envelope| match &envelope.command {
                Command::Schedule(ScheduleCommand::Create(many)) => many.items().count(),
                _ => 1,
            });
            let items = items.sum();
            self.admit_copy(call, &commands).await?;
            _paced = self.shares.writes.pace(call, items).await?;
            if HostGuard::applies_to(&call.rights) {
                _before_invitations = self.guarded_writes.read().await;
            }
            self.admit_definitions(call, &commands)?;
        }
        match HostGuard::of(self, &call.rights) {
            None => self.submit_allowed(call, commands).await,
            Some(guard) => Box::pin(self.submit_guarded(call, guard, commands)).await,
        }
    }

    pub(crate) async fn submit_allowed(
        self: &Arc<Self>,
        call: &Call,
        commands: Vec<Envelope>,
    ) -> Result<Vec<Result<WriteResult, Refusal>>, Error> {
        let answers = match &call.dry_run {
            None => self.submit_in_epoch(call, commands).await?,
            Some(copy) => Box::pin(self.apply_to_copy(call, copy, commands)).await?,
        };
        Ok(answers.into_iter().map(WriteResult::of).collect())
    }

    async fn apply_to_copy(
        self: &Arc<Self>,
        call: &Call,
        copy: &Arc<DryRunState>,
        commands: Vec<Envelope>,
    ) -> Result<Vec<CommittedOutcome>, Error> {
        let needs = commands
            .iter()
            .flat_map(Frame::encode)
            .map(|frame| frame.level());
        feature_level::check(needs.max().unwrap_or(0), copy.read().cluster.level())?;
        let mut weight = 0;
        for envelope in &commands {
            weight += self.leader.row_weight(&envelope.command).await;
        }
        let _rows = self.memory_for_dry_run(call, weight * UNIT_BYTES).await?;
        let (copy, now) = (Arc::clone(copy), self.leader.now());
        let applied = self.long_read(move |_| Ok(copy.apply(commands, now)?));
        let CommandBatchResult {
            log_index: token,
            outcomes,
            ..
        } = applied.await?;
        let answer = |outcome| CommittedOutcome {
            index: token,
            outcome,
        };
        Ok(outcomes.into_iter().map(answer).collect())
    }

    /// Takes memory for the `bytes` of stored rows that a dry run changes, because it keeps all of them until it ends.
    async fn memory_for_dry_run(&self, call: &Call, bytes: usize) -> Result<Option<Permit>, Error> {
        if bytes == 0 || call.dry_run.is_none() {
            return Ok(None);
        }
        let pool = self.budget().pool(Part::Requests);
        if bytes > pool.size() / 2 {
            let detail = "the stored jobs or schedules that this dry run changes are too large for this node's memory; \
                          send the request without dry_run, change fewer jobs at a time, or raise memory_limit";
            return Err(Error::parameter("query:dry_run", detail.to_owned()));
        }
        let taking = briefly(Part::Requests, pool.take(&call.rights.share, bytes));
        Box::pin(taking).await.map(Some)
    }

    /// Submits one command. Returns `Ok(Err(_))` if the state machine rejected it.
    ///
    /// # Errors
    /// If the command could not be submitted, or its outcome is unknown.
    pub fn submit(
        self: &Arc<Self>,
        call: &Call,
        purpose: &WriteContext,
        command: Command,
    ) -> impl Future<Output = Result<Result<WriteResult, Refusal>, Error>> {
        // Move the command to the heap before creating the future. A command is large, and every async caller would
        // copy it again if the future held it inline.
        let commands = forced(call, command).map(|it| vec![self.envelope(call, purpose, it)]);
        async move {
            let commands = commands?;
            let answer = self.submit_all(call, commands).await?.pop();
            if let Some(Err(Refusal::IdempotencyConflict)) = answer {
                // Look up the earlier request that used this idempotency key, to give a more detailed conflict error.
                // Its outcome is stored either under this request's tenant or under no tenant, so try both.
                self.stored_outcome(purpose.key, call.part("tenant"))?;
                self.stored_outcome(purpose.key, "")?;
            }
            answer.ok_or_else(|| {
                Error::new(
                    Code::Internal,
                    "the state machine returned no result for the command",
                )
            })
        }
    }

    /// Submits one command, and returns a rejection as an error.
    pub fn submit_or_fail(
        self: &Arc<Self>,
        call: &Call,
        purpose: &WriteContext,
        command: Command,
    ) -> impl Future<Output = Result<WriteResult, Error>> {
        self.submit(call, purpose, command)
            .map(|answer| answer?.map_err(Error::from))
    }
}

/// If the request has the parameter `force`, wraps `command` so that it may change an object that a manifest manages.
pub fn forced(call: &Call, command: Command) -> Result<Command, Error> {
    if !call.flag("force")? {
        return Ok(command);
    }
    match ObjectWrite::of(&command) {
        None => Ok(command),
        Some(write) if call.rights.may(Permission::Administer) => Ok(ForceWrite { write }.into()),
        Some(_) => Err(Error::new(
            Code::Forbidden,
            "force bypasses policies and approvals, so it needs a token with the role admin",
        )),
    }
}
