//! Starts a term of leadership: checks the clock, and proposes the term's first command.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::{Standing, has_begun};
use crate::figures::LeaderMetric;
use crate::handle::Shared;
use crate::hour::Hour;
use crate::leadership::{Ended, QUORUM_LOST, elapsed_since, outcomes_of};
use crate::proposer::Parcel;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::time::Timestamp;
use punctual_model::command::admin::{AdminCommand, CorrectClock, TakeOffice};
use punctual_model::command::codec;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::{Command, Envelope};
use punctual_raft::ProposeError;
use punctual_state::resident::Resident;

/// The reason logged when a node hands leadership over because of its clock.
const CLOCK_DOUBTED: &str =
    "the other nodes' clocks do not confirm this node's clock; check its time synchronisation";
/// Polling interval while a new leader waits for the other nodes' clocks or for its log to be applied.
const EVIDENCE: Duration = Duration::from_millis(50);
/// Retry delay for a new leader's first proposal. Raft rejects proposals until a majority has acknowledged the first
/// heartbeat, which takes about one round trip.
const CONFIRMING: Duration = Duration::from_millis(2);

/// Proposes the term's first command, `TakeOffice`, until it is applied or the term ends.
pub(super) async fn take_office(shared: &Arc<Shared>, term: u64) -> Result<(), Ended> {
    apply_log(shared, term).await?;
    let correction = judge_clock(shared, term).await?;
    let mut frames = vec![
        office_command(shared.settings.node)
            .map_err(Ended::Unfit)?
            .frame,
    ];
    // Raise the feature level in the same entry, so that a fully upgraded cluster never rejects a feature that it
    // supports.
    frames.extend(shared.raise_level().map(|parcel| parcel.frame));
    if let Some(offset) = correction {
        let parcel = Parcel::pack(&Envelope::leader(CorrectClock { offset }.into()));
        frames.push(parcel.map_err(Ended::Unfit)?.frame);
    }
    let begun = Instant::now();
    shared.board.ends.lock().begin(term);
    *shared.board.hour.lock() = Hour::since(shared.runtime.clock().wall());
    loop {
        still_leads(shared, term)?;
        let stamp = match has_begun(shared.replica.resident().applied.now) {
            true => shared.clock.lock().stamp(),
            false => Timestamp::EPOCH,
        };
        let batch = codec::join(stamp, term, &frames);
        let proposed = shared.consensus.propose(term, batch);
        match proposed.await {
            Ok(committed) => {
                let outcomes = outcomes_of(committed).map_err(unfit)?.1;
                return match outcomes.first() {
                    Some(Outcome::Refused(_)) | None => Err(Ended::Deposed),
                    Some(_) => {
                        let replicated = shared.replicated_time();
                        shared.clock.lock().raise(replicated);
                        Ok(())
                    }
                };
            }
            Err(ProposeError::Stopped) => return Err(Ended::Stopping),
            // A majority has not acknowledged the new leader yet. `still_leads` ends the loop if leadership is really
            // lost.
            Err(ProposeError::NotLeader { .. }) if elapsed_since(begun) < QUORUM_LOST => {
                tokio::time::sleep(CONFIRMING).await;
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Unknown) => {
                return Err(Ended::Deposed);
            }
            Err(ProposeError::Overloaded) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

fn still_leads(shared: &Shared, term: u64) -> Result<(), Ended> {
    let status = shared.consensus.status();
    match status.running {
        false => Err(Ended::Stopping),
        true if !status.is_leader() || status.term != term => Err(Ended::Deposed),
        true => Ok(()),
    }
}

/// Waits until the whole log is applied. After a crash, the state may lag behind, with an outdated time and clock
/// offset.
async fn apply_log(shared: &Shared, term: u64) -> Result<(), Ended> {
    let Some(last) = shared.consensus.status().last_log else {
        return Ok(());
    };
    let begun = Instant::now();
    while elapsed_since(begun) < QUORUM_LOST {
        still_leads(shared, term)?;
        if let Ok(applied) = tokio::time::timeout(EVIDENCE, shared.consensus.applied(last)).await {
            return applied.map(drop).map_err(|_| Ended::Stopping);
        }
    }
    Err(Ended::Deposed)
}

/// Decides which clock this leader follows, or that another node should lead. Returns the new calendar time offset, if
/// any.
async fn judge_clock(shared: &Shared, term: u64) -> Result<Option<i64>, Ended> {
    loop {
        still_leads(shared, term)?;
        let replicated = shared.replicated_time();
        let is_read = feature::CLOCK_CORRECTIONS.is_in(shared.level());
        let (standing, correction, leap, state) = {
            let mut clock = shared.clock.lock();
            let standing = clock.take_office(replicated);
            let correction = clock.correct(replicated, is_read);
            (standing, correction, clock.take_leap(), clock.state())
        };
        match standing {
            Standing::Waits => tokio::time::sleep(EVIDENCE).await,
            Standing::GivesWay => return Err(Ended::Unfit(CLOCK_DOUBTED.to_owned())),
            Standing::Leads => {
                if let Some(by) = leap {
                    tracing::warn!(
                        by_ms = by,
                        "clock_jump: the wall clock jumped, and the cluster now follows it"
                    );
                    shared.board.add(LeaderMetric::ClockJumps, 1);
                }
                if !state.accepted {
                    tracing::error!(
                        ahead_ms = state.ahead_ms,
                        "no other node confirms this node's wall clock, so cluster time advances without it. If the clock is \
                         right, run `punctual cluster accept-clock`"
                    );
                }
                return Ok(correction);
            }
        }
    }
}

/// Fails if this node lacks the cluster's time zone data, because it could not plan schedules correctly.
pub(super) fn check_zones(shared: &Shared, resident: &Resident) -> Result<(), Fault> {
    let release = &resident.cluster.zone_release;
    if release.is_empty() || shared.rules.compiler.zones(&resident.almanac).release() == release {
        return Ok(());
    }
    Err(Fault::invariant(format!(
        "zone data {release} is in use, and this node does not have it"
    )))
}

/// Builds the command that starts or renews the leadership of `node`.
pub(super) fn office_command(node: u64) -> Result<Parcel, String> {
    let command = AdminCommand::TakeOffice(TakeOffice { node });
    Parcel::pack(&Envelope::leader(Command::Admin(command)))
}

#[allow(clippy::needless_pass_by_value, reason = "used to map an error")]
fn unfit(fault: Fault) -> Ended {
    Ended::Unfit(fault.to_string())
}
