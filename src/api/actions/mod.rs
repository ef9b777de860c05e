//! Actions: what people and programs can make happen.
//!
//! Purpose: validate, read, plan, make one command, carry it into the log, and turn its outcome into an answer. They
//! run on the leader. Callers: handlers (and the console, later). Invariants:
//! 1. A command names what its action read, so that apply can compare and swap; on a miss the action plans again, at
//!    most [`ROUNDS`] times.
//! 2. A dry run is the same write on a copy of the state: [`Api::carry`] knows where a command belongs, actions do not.

pub mod admin;
pub mod batches;
pub mod executions;
pub mod leases;
pub mod operations;
pub mod schedule_batch;
pub mod schedule_control;
pub mod schedule_patch;
pub mod schedules;

use std::sync::Arc;

use crate::Api;
use crate::access::Right;
use crate::call::Call;
use crate::idempotency::Keyed;
use punctual_leader::{Answer, levels};
use punctual_model::command::codec::Frame;
use punctual_model::command::control::{ForceWrite, ObjectWrite};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::command::{Command, Envelope, Idempotency};
use punctual_state::reader::Reader;
use punctual_state::replica::BatchAnswer;
use punctual_validate::problem::{Code, Error};

/// How often an action plans before it gives up.
pub const ROUNDS: usize = 4;

/// Why, and under which key; the same for every command of a request.
#[derive(Clone, Debug)]
pub struct Purpose {
    pub reason: Option<String>,
    /// Makes a repeat answer the first outcome.
    pub key: Option<Idempotency>,
    /// Keeps a repeat away while this request is carried out.
    keyed: Option<Arc<Keyed>>,
}

impl Purpose {
    /// Of a request that may be repeated without a key.
    #[must_use]
    pub const fn unkeyed(reason: Option<String>) -> Self {
        Self {
            reason,
            key: None,
            keyed: None,
        }
    }

    /// For item `index` of a batch.
    #[must_use]
    pub fn item(&self, index: usize) -> Self {
        self.with_key(self.keyed.as_ref().and_then(|keyed| keyed.item(index)))
    }

    /// For an item of a batch that has its own key.
    #[must_use]
    pub fn with_key(&self, key: Option<Idempotency>) -> Self {
        Self {
            key,
            ..self.clone()
        }
    }
}

/// A carried out command.
#[derive(Clone, Debug)]
pub struct Done {
    /// Log index of its entry.
    pub index: u64,
    /// What it did; never a refusal, never a replay.
    pub outcome: Outcome,
    /// It was carried out earlier, under the same idempotency key.
    pub is_replayed: bool,
}

impl Done {
    /// From an answer.
    ///
    /// # Errors
    /// The refusal.
    pub fn of(answer: Answer) -> Result<Self, Refusal> {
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

/// An answer of a kind that the command cannot have.
#[must_use]
pub fn unexpected(outcome: &Outcome) -> Error {
    Error::new(
        Code::Internal,
        format!("the state machine returned an unexpected result for the command: {outcome:?}"),
    )
}

impl Api {
    /// Why a request writes, and under which key. `of_body`: the reason in its body.
    ///
    /// # Errors
    /// As [`Api::keyed`] and [`Call::reason`].
    pub fn purpose(&self, call: &Call, of_body: Option<String>) -> Result<Purpose, Error> {
        let keyed = self.keyed(call)?;
        Ok(Purpose {
            reason: call.reason(of_body)?,
            key: keyed.command(),
            keyed: Some(Arc::new(keyed)),
        })
    }

    /// A command with everything that goes with it.
    #[must_use]
    pub fn envelope(&self, call: &Call, purpose: &Purpose, command: Command) -> Envelope {
        Envelope {
            actor: call.actor.clone(),
            reason: purpose.reason.clone(),
            request_id: Some(call.request.request_id.clone()),
            received_at: None,
            idempotency: purpose.key,
            command,
        }
    }

    /// The state that a call speaks of: that of this node, or the copy of a dry run.
    #[must_use]
    pub fn state<'a>(&'a self, call: &'a Call) -> Reader<'a> {
        match &call.rehearsal {
            Some(copy) => copy.read(),
            None => self.replica.read(),
        }
    }

    /// Carries commands into the log, or applies them to the copy of a dry run. Answers by position.
    ///
    /// # Errors
    /// When there is no answer.
    pub async fn carry_all(
        self: &Arc<Self>,
        call: &Call,
        commands: Vec<Envelope>,
    ) -> Result<Vec<Result<Done, Refusal>>, Error> {
        let answers = match &call.rehearsal {
            None => {
                let _paced = self.shares.writes.pace(call, commands.len()).await?;
                self.leader.submit(commands).await?
            }
            Some(copy) => {
                let needs = commands
                    .iter()
                    .flat_map(Frame::encode)
                    .map(|frame| frame.level());
                levels::check(needs.max().unwrap_or(0), copy.read().cluster.level())?;
                let (copy, now) = (Arc::clone(copy), self.leader.now());
                let applied = self.long_read(move |_| Ok(copy.apply(commands, now)?));
                let BatchAnswer {
                    token, outcomes, ..
                } = applied.await?;
                let answer = |outcome| Answer {
                    index: token,
                    outcome,
                };
                outcomes.into_iter().map(answer).collect()
            }
        };
        Ok(answers.into_iter().map(Done::of).collect())
    }

    /// Carries one command.
    ///
    /// # Errors
    /// `Err(Error)` when there is no answer; `Ok(Err(Refusal))` when apply refused.
    pub async fn carry(
        self: &Arc<Self>,
        call: &Call,
        purpose: &Purpose,
        command: Command,
    ) -> Result<Result<Done, Refusal>, Error> {
        let envelope = self.envelope(call, purpose, forced(call, command)?);
        let answer = self.carry_all(call, vec![envelope]).await?.pop();
        if let Some(Err(Refusal::IdempotencyConflict)) = answer {
            // Apply only says that there is one. What is stored tells more, under the tenant or under none.
            self.recall(purpose.key, call.part("tenant"))?;
            self.recall(purpose.key, "")?;
        }
        answer.ok_or_else(|| {
            Error::new(
                Code::Internal,
                "the state machine returned no result for the command",
            )
        })
    }

    /// Carries one command; a refusal is an error.
    pub async fn carry_or_refuse(
        self: &Arc<Self>,
        call: &Call,
        purpose: &Purpose,
        command: Command,
    ) -> Result<Done, Error> {
        Ok(self.carry(call, purpose, command).await??)
    }
}

/// `command`, past the guard of managed objects if the call says `force`.
pub fn forced(call: &Call, command: Command) -> Result<Command, Error> {
    if !call.flag("force")? {
        return Ok(command);
    }
    match ObjectWrite::of(&command) {
        None => Ok(command),
        Some(write) if call.rights.may(Right::Administer) => Ok(ForceWrite { write }.into()),
        Some(_) => Err(Error::new(
            Code::Forbidden,
            "force bypasses policies and approvals, so it needs a token with the role admin",
        )),
    }
}
