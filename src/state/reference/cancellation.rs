//! Models cancelling and deleting executions.

use super::executions::TenantAndId;
use super::leases::LeaseEnd;
use super::{CommandResult, Model};
use punctual_model::command::executions::{CancelExecution, CancelMode, DeleteExecution};
use punctual_model::command::outcome::{CancelDid, Outcome, Refusal, Written};
use punctual_model::execution::{
    AttemptOutcome, CancelRequest, Execution, ExecutionState, FinalReason,
};

impl Model {
    pub(super) fn cancel(&mut self, command: &CancelExecution) -> CommandResult {
        let tenant = self.tenant(&command.tenant)?;
        let name = (tenant, command.id.to_string());
        let Some(open) = self.open.get(&name).cloned() else {
            let (_, done) = self.find_final(&name).ok_or(Refusal::ExecutionNotFound)?;
            let state = done.execution.state;
            return Ok(Outcome::Cancelled(CancelDid::AlreadyFinal(state)));
        };
        super::check_revision(command.expect, Some(open.row.revision))?;
        let is_requested = open.lease.is_some() && command.mode == CancelMode::Request;
        if is_requested && open.row.cancel.is_some() {
            return Ok(Outcome::Cancelled(CancelDid::Requested));
        }
        let did = self.cancel_open(&name, command.mode);
        self.audit(
            tenant,
            "execution.cancel",
            self.execution_name(tenant, &command.id),
        );
        Ok(Outcome::Cancelled(did))
    }

    pub(super) fn cancel_open(&mut self, name: &TenantAndId, mode: CancelMode) -> CancelDid {
        if self.open[name].lease.is_none() {
            self.request_cancel(name);
            if self.cancel_hosts(name, mode) {
                return CancelDid::Requested;
            }
            self.cancel_waiting(name);
            return CancelDid::Cancelled;
        }
        self.request_cancel(name);
        if mode == CancelMode::Now {
            self.end_lease(name, LeaseEnd::plain(AttemptOutcome::Cancelled, 0));
            return CancelDid::Cancelled;
        }
        let open = self.open.get_mut(name).expect("there");
        open.lease.as_mut().expect("leased").cancel_requested = true;
        CancelDid::Requested
    }

    fn request_cancel(&mut self, name: &TenantAndId) {
        let request = CancelRequest {
            at: self.now,
            by: self.caller.actor.as_str().to_owned(),
            reason: self.caller.reason.clone(),
        };
        let revision = self.revision();
        let row = &mut self.open.get_mut(name).expect("open").row;
        row.revision = revision;
        if row.cancel.is_none() {
            row.cancel = Some(request);
        }
    }

    pub(super) fn cancel_waiting(&mut self, name: &TenantAndId) {
        self.request_cancel(name);
        self.finish(
            name,
            ExecutionState::Cancelled,
            FinalReason::CancelRequested,
        );
    }

    /// Removes a finished execution from the history, and returns it.
    fn erase_final(&mut self, name: &TenantAndId, dead_only: bool) -> Result<Execution, Refusal> {
        if self.open.contains_key(name) {
            return Err(Refusal::NotFinal);
        }
        let (key, done) = self.find_final(name).ok_or(Refusal::ExecutionNotFound)?;
        let state = done.execution.state;
        if dead_only && state != ExecutionState::DeadLettered {
            return Err(Refusal::NotDeadLettered { state });
        }
        self.erase(&key);
        if done.execution.chosen_id {
            self.chosen.remove(name);
        }
        Ok(done.execution)
    }

    pub(super) fn delete_execution(&mut self, command: &DeleteExecution) -> CommandResult {
        let tenant = self.tenant(&command.tenant)?;
        let name = (tenant, command.id.to_string());
        let (verb, held) = match self.erase_final(&name, command.dead_only) {
            Ok(ended) if command.dead_only => ("discard", self.sequence_held_by(&ended)),
            Ok(ended) => ("delete", self.sequence_held_by(&ended)),
            Err(why) => ("discard", Some(self.sequence_held_by_id(&name).ok_or(why)?)),
        };
        if let Some(sequence) = held {
            self.continue_sequence(&sequence);
        }
        self.audit(
            tenant,
            &format!("execution.{verb}"),
            self.execution_name(tenant, &command.id),
        );
        Ok(Outcome::Written {
            written: Written::Deleted,
            revision: self.revision(),
        })
    }
}
