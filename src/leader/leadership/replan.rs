//! Replans schedules after a calendar or the time zone data changed. It works in small steps, at the priority of API
//! requests.
//!
//! Invariant: at most one step is being prepared or in flight.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::inbox::Message;
use crate::leadership::term::{Origin, Term};
use crate::leadership::{BEAT, Ended};
use crate::proposer::{Parcel, Queued};
use crate::replanning::Pass;
use punctual_base::ids::Revision;
use punctual_model::command::Envelope;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{Replan, ReplanSchedules};

/// Minimum interval between the starts of two steps.
const EVERY: Duration = Duration::from_millis(12);

/// The progress of replanning.
#[derive(Debug, Default)]
pub(super) struct Replanning {
    pass: Option<Pass>,
    busy: bool,
    look_at: Option<Instant>,
}

impl Replanning {
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.look_at.filter(|_| !self.busy && self.pass.is_some())
    }

    /// Handles the outcome of a step that covered `items` schedules.
    pub(super) fn answered(&mut self, items: usize, outcome: &Outcome) {
        self.busy = false;
        if let Some(pass) = &mut self.pass {
            pass.is_whole &=
                matches!(outcome, Outcome::Processed { done } if *done as usize == items);
        }
    }

    pub(super) fn step_replanning(&mut self, term: &mut Term) {
        let now = Instant::now();
        if self.busy || self.look_at.is_some_and(|at| now < at) {
            return;
        }
        self.look_at = Some(now + BEAT);
        let pass = self
            .pass
            .take()
            .or_else(|| Pass::begin(&term.shared.replica.resident()));
        let Some(mut pass) = pass else { return };
        if pass.tenants.is_empty() {
            if pass.is_whole {
                self.propose_plans(term, Vec::new(), pass.upto);
            }
            return;
        }
        (self.busy, self.look_at) = (true, Some(now + EVERY));
        let (replica, rules) = (
            Arc::clone(&term.shared.replica),
            Arc::clone(&term.shared.rules),
        );
        let stamp = term.now;
        term.spawn_job(move || {
            let items = pass.step(&replica, &rules.compiler, stamp)?;
            Ok(Message::Replanned(pass, items))
        });
    }

    /// Proposes the plans that a background task has computed.
    pub(super) fn take_plans(&mut self, term: &mut Term, pass: Pass, items: Vec<Replan>) {
        (self.pass, self.busy) = (Some(pass), false);
        if !items.is_empty() {
            self.propose_plans(term, items, Revision::default());
        }
    }

    fn propose_plans(&mut self, term: &mut Term, items: Vec<Replan>, through: Revision) {
        self.busy = true;
        let origin = Origin::Replan(items.len());
        match Parcel::pack(&Envelope::leader(ReplanSchedules { items, through }.into())) {
            Ok(parcel) => term.lanes.push_api(Queued {
                parcel,
                origin,
                glued: false,
            }),
            // Not expected: the limits on items and their steps keep the command below the size limit.
            Err(why) => term.ended = Some(Ended::Unfit(why)),
        }
    }
}

/// Whether all schedules have been replanned since the last calendar or time zone change.
pub(super) fn is_done(term: &Term) -> bool {
    let resident = term.shared.replica.resident();
    resident.cluster.replan_to <= resident.cluster.replanned
}
