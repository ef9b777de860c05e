//! Keeps the jobs of a sequence (its members) in order within one request. Also checks who may unblock a sequence that
//! is blocked by a dead letter.
//!
//! A request's jobs reach the log in order, but can span several log entries, so a quota can reject one job and accept
//! the next. Retrying the rejected job would then put it behind its successor. To prevent that, each job carries the
//! idempotency key of the previous job in its sequence. The state machine accepts a job only if it has stored an
//! outcome under that key.

use std::collections::BTreeMap;

use crate::Api;
use crate::actions::WriteContext;
use crate::idempotency::first_sixteen;
use crate::reads::tenant_no;
use crate::request::Call;
use punctual_base::ids::{ExecutionId, TenantId};
use punctual_model::command::Idempotency;
use punctual_validate::problem::Error;
use punctual_wire as wire;

/// The idempotency keys that link each job in a request to the previous job of the same sequence. Both maps are keyed
/// by the job's index in the request.
#[derive(Default)]
pub(super) struct MemberLinks {
    /// The idempotency key of each job that is followed by another job of its sequence. A key is generated if the
    /// client sent none.
    pub(super) own: BTreeMap<usize, Idempotency>,
    /// The key of each member's predecessor.
    pub(super) previous: BTreeMap<usize, Idempotency>,
}

impl MemberLinks {
    pub(super) fn of(
        api: &Api,
        items: &[wire::SubmitExecution],
        purposes: &[WriteContext],
    ) -> Self {
        let (mut links, mut latest) = (Self::default(), BTreeMap::new());
        for (at, (item, purpose)) in items.iter().zip(purposes).enumerate() {
            if let Some(sequence) = item.sequence_key()
                && let Some((before, key)) = latest.insert(sequence, (at, purpose.key))
            {
                let key = key.unwrap_or_else(|| generated_key(api));
                links.own.insert(before, key);
                links.previous.insert(at, key);
            }
        }
        links
    }
}

fn generated_key(api: &Api) -> Idempotency {
    let random = || api.runtime.random_u64().to_be_bytes();
    Idempotency {
        hash: first_sixteen(&[b"punctual sequence link 1\n", &random(), &random()]),
        fingerprint: 0,
    }
}

/// If the dead letter `id` blocks a sequence, returns whether the caller can access the dead letter's queue. Otherwise
/// returns `None`. The queue is read from the sequence's record, because a sequence can stay blocked after the dead
/// letter's own record has been removed.
pub(super) fn allows_hold(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ExecutionId,
) -> Result<Option<bool>, Error> {
    let reader = api.state(call);
    let held = reader.sequence_held_by(tenant_no(&reader, tenant)?, id)?;
    let hold = held.and_then(|it| it.hold);
    Ok(hold.map(|it| call.rights.allows_work_in(&reader, it.queue)))
}

/// Whether the dead letter `id` blocks a sequence and is in a queue that the caller cannot access. Discarding the dead
/// letter would unblock that sequence.
pub(super) fn holds_out_of_reach(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ExecutionId,
) -> Result<bool, Error> {
    Ok(!call.rights.allows_all_queues() && allows_hold(api, call, tenant, id)? == Some(false))
}
