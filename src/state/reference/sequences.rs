//! Models sequences as plain lists. Also models `max_wait`, the limit on how long debouncing can postpone a job.

use super::executions::TenantAndId;
use super::{ByTenantAndName, Model};
use punctual_base::ids::ExecutionId;
use punctual_base::time::Timestamp;
use punctual_model::command::executions::SubmitExecution;
use punctual_model::execution::{Execution, ExecutionState, FinalExecution};
use punctual_model::sequence::{Hold, OnFailure, SequencePlace};

/// A sequence that has an unfinished job, or that a dead letter blocks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ModelSequence {
    /// The position and id of each job, in order. The first job is either free to run, or a dead letter that blocks the
    /// sequence.
    pub(super) members: Vec<(u64, ExecutionId)>,
    pub(super) hold: Option<Hold>,
    /// Number of positions given out.
    pub(super) end: u64,
}

pub(super) type Sequences = ByTenantAndName<ModelSequence>;

/// The sequence that a new execution joins.
pub(super) struct NewMember {
    pub(super) key: String,
    pub(super) on_failure: OnFailure,
    /// Whether the new execution replaces the dead letter that blocks the sequence.
    pub(super) takes_front: bool,
}

impl Model {
    pub(super) fn join_sequence(
        &mut self,
        tenant: u32,
        id: &ExecutionId,
        new: NewMember,
    ) -> Box<SequencePlace> {
        let sequence = self.sequences.entry((tenant, new.key.clone())).or_default();
        let at = if new.takes_front {
            (sequence.hold, sequence.members[0].1) = (None, id.clone());
            0
        } else {
            sequence.members.push((sequence.end, id.clone()));
            sequence.end += 1;
            sequence.members.len() - 1
        };
        Box::new(SequencePlace {
            key: new.key,
            on_failure: new.on_failure,
            position: sequence.members[at].0,
            is_waiting: at > 0,
        })
    }

    pub(super) fn leave_sequence(&mut self, done: &FinalExecution) {
        let row = &done.execution;
        let Some(place) = &row.sequence else {
            return;
        };
        let name = (row.tenant.0, place.key.clone());
        let sequence = self.sequences.get_mut(&name).expect("it was a member");
        if sequence.members[0].0 != place.position {
            sequence.members.retain(|it| it.0 != place.position);
        } else if row.state == ExecutionState::DeadLettered && place.on_failure == OnFailure::Hold {
            sequence.hold = Some(Hold {
                since: self.now,
                queue: row.queue,
                kind: row.template.kind.clone(),
                error_group: done.error_group,
            });
        } else {
            self.continue_sequence(&name);
        }
    }

    /// Removes the sequence's first job, and lets the next job run. If the first job was a dead letter, this unblocks
    /// the sequence.
    pub(super) fn continue_sequence(&mut self, name: &(u32, String)) {
        let mut sequence = self.sequences.remove(name).expect("there");
        let (_, first) = sequence.members.remove(0);
        if sequence.hold.take().is_some() {
            self.forget_expired_id(&(name.0, first.to_string()));
        }
        let Some((_, id)) = sequence.members.first() else {
            return;
        };
        let next = (name.0, id.to_string());
        self.sequences.insert(name.clone(), sequence);
        let mut row = self.open[&next].row.clone();
        row.sequence.as_mut().expect("a member").is_waiting = false;
        row.retime(&self.cluster.corrections);
        row.due_at = row.due_at.max(self.now);
        self.put_in_place(&mut row);
        self.open.get_mut(&next).expect("open").row = row;
    }

    /// Returns the sequence that `ended` blocks as a dead letter, if any.
    pub(super) fn sequence_held_by(&self, ended: &Execution) -> Option<(u32, String)> {
        let place = ended.sequence.as_ref()?;
        let name = (ended.tenant.0, place.key.clone());
        let sequence = self.sequences.get(&name)?;
        let is_first = sequence.members[0] == (place.position, ended.id.clone());
        (is_first && sequence.hold.is_some()).then_some(name)
    }

    /// Returns the first sequence that is blocked by a dead letter with this id, even one that retention has removed.
    pub(super) fn sequence_held_by_id(&self, id: &TenantAndId) -> Option<(u32, String)> {
        let found = self.sequences.iter().find(|(name, sequence)| {
            name.0 == id.0 && sequence.hold.is_some() && sequence.members[0].1.as_str() == id.1
        });
        found.map(|(name, _)| name.clone())
    }

    /// If `row` waits in a sequence, returns the job at the front of that sequence.
    pub(super) fn blocker_in_sequence(&self, row: &Execution) -> Option<ExecutionId> {
        let place = row.sequence.as_ref()?;
        let (position, id) = &self.sequences[&(row.tenant.0, place.key.clone())].members[0];
        (*position != place.position).then(|| id.clone())
    }

    /// Whether `command` must be rejected because its request had an earlier job for the same sequence, and that job
    /// was rejected.
    pub(super) fn follows_gap(&self, tenant: u32, command: &SubmitExecution) -> bool {
        let previous = command.sequence.as_ref().and_then(|it| it.previous);
        previous.is_some_and(|key| {
            let stored = self.stored_outcome(tenant, key.hash);
            stored.is_none_or(|record| record.fingerprint != key.fingerprint)
        })
    }

    /// Returns the time from which `max_wait` counts, if `command` sets `max_wait` and replaces the execution
    /// `leaving`. Each debounced submission replaces the previous one, and this is the time of the first.
    pub(super) fn series_began(
        &self,
        command: &SubmitExecution,
        leaving: Option<&TenantAndId>,
    ) -> Option<Timestamp> {
        let has_limit = command.unique.as_ref()?.max_wait.is_some();
        let replaced = &self.open[leaving.filter(|_| has_limit)?];
        Some(replaced.series_began.unwrap_or(replaced.row.created_at))
    }
}
