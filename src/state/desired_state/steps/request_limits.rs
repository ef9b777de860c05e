//! Limits the number of concurrent requests to providers, for each provider and across all of them.
//!
//! Invariant: a request counts until it gets a response, its effect is observed, or its deadline passes, even if its
//! lease is lost. Queue limits count leases, so they cannot guarantee this.

use crate::desired_state::plan_hash::hash;
use crate::desired_state::policy_scope::selects;
use crate::desired_state::rules::in_effect;
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::{ControlState, PolicyStatus};
use punctual_model::provider::{CallsInFlight, ProviderInstance, Reconciliation};

/// The dimensions by which a policy can limit concurrent requests.
pub const DIMENSIONS: [&str; 5] = ["tenant", "region", "cluster", "class", "total"];
/// Steps that wait for the same concurrency limit retry one at a time, this far apart.
const SPACING: Millis = Millis(50);

fn key(words: [&str; 3]) -> u64 {
    hash(words)
        .get(..16)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .unwrap_or_default()
}

/// Returns the key and maximum of each concurrency limit that applies to the current step.
pub(super) fn applicable(
    row: &Reconciliation,
    provider: &ProviderInstance,
    state: &ControlState,
    now: Timestamp,
) -> Vec<(u64, usize)> {
    let (mut desired, settings) = (row.subject().desired.clone(), &provider.settings);
    desired.region = desired.region.or_else(|| settings.region.clone());
    let values = [
        row.name.tenant(),
        desired.region.as_deref(),
        settings.cluster.as_deref(),
        desired.class.as_deref(),
        Some(""),
    ];
    let mut caps = vec![
        (
            key(["", "provider", &provider.name]),
            settings.max_in_flight as usize,
        ),
        (0, limits::CALLS_IN_FLIGHT.longest()),
    ];
    for policy in state
        .policies
        .values()
        .filter_map(|versions| in_effect(versions, now))
    {
        if policy.status == PolicyStatus::Active
            && selects(&policy.scope, &row.collection, &row.name, &desired)
        {
            caps.extend(
                DIMENSIONS
                    .into_iter()
                    .zip(values)
                    .filter_map(|(dimension, value)| {
                        let max = *policy.rules.max_in_flight.get(dimension)?;
                        Some((key([&policy.policy_id, dimension, value?]), max as usize))
                    }),
            );
        }
    }
    caps
}

/// Reserves a slot for a request until `until`, or returns how long to wait if a limit is reached.
pub(super) fn take(
    flights: &mut CallsInFlight,
    caps: &[(u64, usize)],
    owner: &str,
    now: Timestamp,
    until: Timestamp,
) -> Result<(), Millis> {
    flights.calls.retain(|_, (until, _)| *until > now);
    flights.turns.retain(|_, at| *at > now);
    for (cap, max) in caps {
        if flights
            .calls
            .values()
            .filter(|(_, under)| under.contains(cap))
            .count()
            >= *max
        {
            let turn = flights.turns.entry(*cap).or_insert(now);
            *turn = turn.plus(SPACING);
            return Err(turn.since(now));
        }
    }
    flights.calls.insert(
        owner.to_owned(),
        (until, caps.iter().map(|(cap, _)| *cap).collect()),
    );
    Ok(())
}
