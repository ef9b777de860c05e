//! Replanning after a calendar or the zone data changed: one small step after the other, in the lane of API calls.
//!
//! Invariant: at most one step is being read or under way.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::inbox::Message;
use crate::office::{BEAT, Ended, Office, Origin};
use crate::proposer::{Parcel, Queued};
use crate::replanning::Pass;
use punctual_base::ids::Revision;
use punctual_model::command::Envelope;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{Replan, ReplanSchedules};

/// From the beginning of one step to that of the next, at least.
const EVERY: Duration = Duration::from_millis(12);

/// Where replanning stands.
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

    /// A step of so many items was applied.
    pub(super) fn answered(&mut self, items: usize, outcome: &Outcome) {
        self.busy = false;
        if let Some(pass) = &mut self.pass {
            pass.is_whole &=
                matches!(outcome, Outcome::Processed { done } if *done as usize == items);
        }
    }
}

impl Office {
    pub(super) fn step_replanning(&mut self) {
        let (now, state) = (Instant::now(), &mut self.replanning);
        if state.busy || state.look_at.is_some_and(|at| now < at) {
            return;
        }
        state.look_at = Some(now + BEAT);
        let pass = state
            .pass
            .take()
            .or_else(|| Pass::begin(&self.shared.replica.resident()));
        let Some(mut pass) = pass else { return };
        if pass.tenants.is_empty() {
            if pass.is_whole {
                self.propose_plans(Vec::new(), pass.upto);
            }
            return;
        }
        (state.busy, state.look_at) = (true, Some(now + EVERY));
        let (replica, rules) = (
            Arc::clone(&self.shared.replica),
            Arc::clone(&self.shared.rules),
        );
        let stamp = self.now;
        self.job(move || {
            let items = pass.step(&replica, &rules.compiler, stamp)?;
            Ok(Message::Replanned(pass, items))
        });
    }

    /// A step was read.
    pub(super) fn take_plans(&mut self, pass: Pass, items: Vec<Replan>) {
        (self.replanning.pass, self.replanning.busy) = (Some(pass), false);
        if !items.is_empty() {
            self.propose_plans(items, Revision::default());
        }
    }

    fn propose_plans(&mut self, items: Vec<Replan>, through: Revision) {
        self.replanning.busy = true;
        let origin = Origin::Replan(items.len());
        match Parcel::pack(&Envelope::leader(ReplanSchedules { items, through }.into())) {
            Ok(parcel) => self.lanes.push_api(Queued {
                parcel,
                origin,
                glued: false,
            }),
            // The bounds on items and their steps keep it below the limit.
            Err(why) => self.ended = Some(Ended::Unfit(why)),
        }
    }

    /// Whether every schedule follows every change.
    pub(super) fn is_replanned(&self) -> bool {
        let resident = self.shared.replica.resident();
        resident.cluster.replan_to <= resident.cluster.replanned
    }
}
