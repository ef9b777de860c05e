//! When a host has missed its job.
//!
//! A host has `timeouts.start` to claim its job, but only while Punctual would grant it. Pauses and limits change without
//! touching the job's row, so the job's timer looks at them several times, and the timeout starts again after each hold.

use crate::context::Context;
use crate::gates::{self, Gate, Hold, Subject};
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::Execution;
use punctual_model::host::Host;
use punctual_store::{Family, keys};

/// Looks at the pauses and limits within one `timeouts.start`.
const LOOKS: u64 = 5;
const LOOK_MIN: Millis = Millis::secs(1);
/// While a job is held, the time between looks grows up to this.
const LOOK_MAX: Millis = Millis::hours(1);
/// A busy queue is at its limit all the time, so limits stop excusing a host that has been silent for this long.
const SILENCE_MAX: Millis = Millis::days(1);

/// When the timer of a ready execution must fire next. A time that is not in the future means that it has missed its deadline.
///
/// # Errors
/// A [`Fault`] of the store.
pub(crate) fn next_look(
    context: &Context<'_>,
    job: &mut Execution,
) -> Result<Option<Timestamp>, Fault> {
    let is_host = job.host().is_some() && context.has(feature::HOST_RUN_GUARANTEES);
    let Some(start) = job.template.timeouts.start.filter(|_| is_host) else {
        return Ok(job.ready_deadline());
    };
    let (now, mut pause) = (context.now, Millis(start.0 / LOOKS).max(LOOK_MIN));
    let hold = hold_on(context, job)?;
    if hold.is_some() {
        pause = pause.max(Millis(now.since(job.state_since).0 / LOOKS).min(LOOK_MAX));
    }
    let look_at = now.plus(pause);
    if let Some(links) = &mut job.links {
        links.held_until = match hold {
            Some(hold) => hold.until().max(Some(look_at)),
            None => links.held_until.map(|until| until.min(now)),
        };
    }
    Ok(job.ready_deadline().map(|deadline| deadline.min(look_at)))
}

fn hold_on<'a>(context: &'a Context<'_>, job: &Execution) -> Result<Option<Hold<'a>>, Fault> {
    let found = gates::first(Gate::ALL, context.state, context.now, Subject::of(job), 0);
    let hold = found.map(|(_, hold)| hold);
    if !matches!(hold, Some(Hold::Full { .. } | Hold::Until(_))) {
        return Ok(hold);
    }
    for scope in [Some(job.tenant), None] {
        let key = keys::host(scope, job.host().unwrap_or_default());
        let host: Option<Host> = context.get(Family::Live, &key)?;
        if host.is_some_and(|host| context.now.since(host.last_seen_at()) < SILENCE_MAX) {
            return Ok(hold);
        }
    }
    Ok(None)
}
