//! Caps on concurrent calls, over all providers.
//!
//! Invariant: a call counts until it is answered, observed or past its deadline, also if its lease is lost. A queue's limits
//! count leases, and so cannot promise that.

use crate::desired::freeze::hash;
use crate::desired::rules::in_effect;
use crate::desired::scope::selects;
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::{ControlState, PolicyStatus};
use punctual_model::provider::{CallsInFlight, ProviderInstance, Reconciliation};

/// What a policy may count by.
pub const DIMENSIONS: [&str; 5] = ["tenant", "region", "cluster", "class", "total"];
/// Steps that one cap turns away come back this far apart, however many they are.
const SPACING: Millis = Millis(50);

fn key(words: [&str; 3]) -> u64 {
    hash(words)
        .get(..16)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .unwrap_or_default()
}

/// Each cap over the present step, with its size.
pub(super) fn over(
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

/// Counts a call until `until`, or says how long to wait.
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
