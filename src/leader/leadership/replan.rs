//! Recomputes schedules' next occurrences after a calendar or the time zone data changed. It works in small steps, at
//! the priority of API requests.
//!
//! Invariant: at most one step is being prepared or in flight.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::command_queues::{EncodedCommand, QueuedCommand};
use crate::inbox::Message;
use crate::leadership::term::{CommandOrigin, TermContext};
use crate::leadership::{CHECK_INTERVAL, StepDownReason};
use crate::replanning::ReplanPass;
use punctual_base::ids::Revision;
use punctual_model::command::Envelope;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{Replan, ReplanSchedules};

/// Minimum interval between the starts of two steps.
const EVERY: Duration = Duration::from_millis(12);

/// The progress of replanning.
#[derive(Debug, Default)]
pub(super) struct Replanner {
    pass: Option<ReplanPass>,
    busy: bool,
    check_at: Option<Instant>,
}

impl Replanner {
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.check_at.filter(|_| !self.busy && self.pass.is_some())
    }

    /// Handles the outcome of a step that covered `items` schedules.
    pub(super) fn on_outcome(&mut self, items: usize, outcome: &Outcome) {
        self.busy = false;
        if let Some(pass) = &mut self.pass {
            pass.is_whole &=
                matches!(outcome, Outcome::Processed { done } if *done as usize == items);
        }
    }

    pub(super) fn step_replanning(&mut self, term: &mut TermContext) {
        let now = Instant::now();
        if self.busy || self.check_at.is_some_and(|at| now < at) {
            return;
        }
        self.check_at = Some(now + CHECK_INTERVAL);
        let pass = self
            .pass
            .take()
            .or_else(|| ReplanPass::begin(&term.shared.replica.memory()));
        let Some(mut pass) = pass else { return };
        if pass.tenants.is_empty() {
            if pass.is_whole {
                self.propose_plans(term, Vec::new(), pass.upto);
            }
            return;
        }
        (self.busy, self.check_at) = (true, Some(now + EVERY));
        let (replica, rules) = (
            Arc::clone(&term.shared.replica),
            Arc::clone(&term.shared.rules),
        );
        let timestamp = term.now;
        term.spawn_job(move || {
            let items = pass.step(&replica, &rules.compiler, timestamp)?;
            Ok(Message::Replanned(pass, items))
        });
    }

    /// Proposes the next occurrences that a background task has recomputed.
    pub(super) fn take_plans(
        &mut self,
        term: &mut TermContext,
        pass: ReplanPass,
        items: Vec<Replan>,
    ) {
        (self.pass, self.busy) = (Some(pass), false);
        if !items.is_empty() {
            self.propose_plans(term, items, Revision::default());
        }
    }

    fn propose_plans(&mut self, term: &mut TermContext, items: Vec<Replan>, through: Revision) {
        self.busy = true;
        let origin = CommandOrigin::Replan(items.len());
        match EncodedCommand::encode(&Envelope::leader(ReplanSchedules { items, through }.into())) {
            Ok(encoded) => term.commands.push_api(QueuedCommand {
                command: encoded,
                origin,
                glued: false,
            }),
            // Not expected: the limits on items and their steps keep the command below the size limit.
            Err(why) => term.ended = Some(StepDownReason::Unfit(why)),
        }
    }
}

/// Whether all schedules have been replanned since the last calendar or time zone change.
pub(super) fn is_done(term: &TermContext) -> bool {
    let memory = term.shared.replica.memory();
    memory.cluster.replan_to <= memory.cluster.replanned
}
