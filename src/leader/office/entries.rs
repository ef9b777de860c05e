//! Entries on their way into the log, and their answers in log order.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use crate::Unavailable;
use crate::office::{Ended, Flight, Office, Origin, STALL, elapsed_since};
use crate::proposer::{Parcel, Queued};
use punctual_base::time::Timestamp;
use punctual_model::command::codec::{self, Frame};
use punctual_model::command::{Command, Envelope};
use punctual_raft::{Committed, ProposeError};

/// Items up to which a call costs less than an entry does.
const SMALL_CALL: usize = 8;

impl Office {
    /// Resolves when the first entry under way has an answer. The answer stays with the entry.
    pub(super) async fn first_answer(&mut self) {
        let Some(flight) = self.flights.front_mut() else {
            return std::future::pending().await;
        };
        let result = (&mut flight.future).await;
        flight.future = Box::pin(std::future::ready(result));
    }

    /// Handles every answer that is there, in log order, each after the effects of its entry.
    pub(super) fn take_answers(&mut self) {
        while let Some(result) = self.poll_first() {
            let Some(flight) = self.flights.pop_front() else {
                return;
            };
            // The effects of this entry are in the inbox by now.
            self.take_mail();
            // Commits that each take long but follow each other closely are no stall.
            if elapsed_since(flight.since.max(self.last_commit)) > STALL {
                self.renew_wanted = true;
            }
            self.last_commit = Instant::now();
            match result {
                Ok(committed) => {
                    self.expect_callers(&flight.entry);
                    self.committed(committed, flight.entry);
                }
                Err(ProposeError::Overloaded) => {
                    self.lanes.put_back(flight.entry);
                    self.hold_until = Some(Instant::now() + Duration::from_millis(5));
                }
                Err(ProposeError::NotLeader { .. }) => {
                    // It is in no log: whoever asked may safely ask again.
                    let why = self.shared.not_leader();
                    self.fail_entry(flight.entry, &why);
                    self.ended = Some(Ended::Deposed);
                }
                Err(ProposeError::Unknown) => {
                    self.fail_entry(flight.entry, &Unavailable::Unknown);
                    self.ended = Some(Ended::Deposed);
                }
                Err(ProposeError::Stopped) => {
                    self.fail_entry(flight.entry, &Unavailable::Unknown);
                    self.ended = Some(Ended::Stopping);
                }
            }
        }
    }

    /// Those who make small calls may be back in a moment.
    fn expect_callers(&mut self, entry: &[Queued<Origin>]) {
        let callers = entry.iter().filter(|it| {
            let is_call = matches!(
                it.origin,
                Origin::Part { position: 0, .. } | Origin::Grant { .. }
            );
            is_call && !it.glued && it.parcel.weight <= SMALL_CALL
        });
        let commands = entry.len() + self.lanes.len();
        self.lanes.gathering.answered(callers.count(), commands);
    }

    fn poll_first(&mut self) -> Option<Result<Committed, ProposeError>> {
        let flight = self.flights.front_mut()?;
        let waker = futures::task::noop_waker_ref();
        let mut context = std::task::Context::from_waker(waker);
        match Pin::new(&mut flight.future).poll(&mut context) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Proposes entries while some are ripe.
    pub(super) fn propose(&mut self) {
        let waiting = self.lanes.len();
        if self.lanes.gathering.holds(waiting)
            || self.hold_until.is_some_and(|until| Instant::now() < until)
        {
            return;
        }
        self.hold_until = None;
        let max = self.shared.settings.in_flight_max.max(1);
        while self.ended.is_none() && self.lanes.is_ripe(self.flights.len(), max) {
            let entry = self.lanes.compose();
            let frames: Vec<&Frame> = entry.iter().map(|q| &q.parcel.frame).collect();
            let batch = codec::join(self.stamp_of(&entry), self.term, &frames);
            let future = self.shared.consensus.propose(self.term, batch);
            self.flights.push_back(Flight {
                future,
                entry,
                since: Instant::now(),
            });
        }
    }

    /// The stamp of an entry. What the office does for itself does not begin the time of a cluster that nobody has used.
    fn stamp_of(&mut self, entry: &[Queued<Origin>]) -> Timestamp {
        let is_own = |queued: &Queued<Origin>| {
            matches!(
                queued.origin,
                Origin::Nobody | Origin::Renewal | Origin::Removal(_)
            )
        };
        if !self.time_has_begun {
            if entry.iter().all(is_own) {
                return Timestamp::EPOCH;
            }
            self.time_has_begun = true;
        }
        self.shared.clock.lock().stamp()
    }

    pub(super) fn push_urgent(&mut self, command: Command, origin: Origin) {
        self.push_envelope(&Envelope::leader(command), origin, false);
    }

    pub(super) fn push_envelope(&mut self, envelope: &Envelope, origin: Origin, glued: bool) {
        match Parcel::pack(envelope) {
            Ok(parcel) => self.lanes.push_urgent(Queued {
                parcel,
                origin,
                glued,
            }),
            Err(why) => {
                // The bounds on items keep our own commands far below the limit.
                tracing::error!("the leader cannot encode a command for the Raft log: {why}");
                self.fail(origin, &Unavailable::TooLarge(why));
            }
        }
    }
}
