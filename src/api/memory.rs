//! Estimates the memory that a request needs, and takes it from the node's budget before the handler runs. Without a
//! memory limit, nothing here has any effect.
//!
//! Invariant: a request is rejected for lack of memory only before it has changed anything.

mod definitions;

pub use definitions::PlannedDefinitions;

use std::sync::Arc;

use crate::Api;
use crate::access::Permission;
use crate::request::Call;
use crate::routes::Route;
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
pub use punctual_leader::budget::{MemoryBudget, MemoryPermit, MemoryPool, Part};
use punctual_leader::row_weight;
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::command::{Command, Envelope};
use punctual_validate::problem::{Code, Error};
use punctual_wire::limits;

/// Memory for building a page, which is held as rows, as API objects and as JSON.
pub const PAGE_MEMORY: usize = 3 * limits::PAGE_BYTES.longest();
/// Marks a claim for which a node has no memory to wait. It is sent as a preference, so that it reaches the leader.
pub const NO_WAIT: &str = "no-memory-to-wait";
/// Memory of any request in progress.
const REQUEST_BYTES: usize = 12 * 1024;
/// A larger request also waits until the process really has room for it.
const LARGE_REQUEST_BYTES: usize = 1 << 20;
/// New work with a longer body waits while the store is behind with compaction.
const LARGE_WRITE_BYTES: usize = 64 * 1024;
/// The largest estimate for a body. The number of items is limited, so further values are payloads, which stay text.
const PARSED_BYTES_MAX: usize = 80 << 20;
/// A claim with a longer body does not wait for jobs, because it would keep that body in memory.
const WAITING_BODY_MAX: usize = 64 * 1024;
/// Memory of one decoded part of a stored plan.
const PLAN_PART_BYTES: usize = 192 * 1024;
/// Endpoints besides lists whose memory depends on stored data.
const LARGE_READS: [&str; 6] = [
    "createPlan",
    "fixDrift",
    "createRollback",
    "getPlan",
    "testPolicy",
    "getChain",
];

/// What a request holds of its part, and what it borrows from the store's cache if it is larger than that part.
type RequestMemory = [Option<MemoryPermit>; 2];

/// What a tenant can do when its share of `part` is used up.
#[must_use]
pub const fn remedy(part: Part) -> &'static str {
    match part {
        Part::Definitions => {
            "delete unused queues, calendars, channels, circuit breakers, chained schedules or tokens, remove the limits and pauses of keys"
        }
        Part::Queues => "keep open jobs and schedules in fewer queues",
        Part::Leases => "run fewer jobs at once, send less progress",
        _ => "send fewer or smaller requests at a time",
    }
}

/// The error for a part of the budget that is used up.
#[must_use]
pub fn exhausted(part: Part) -> Error {
    let fix = remedy(part);
    let detail = format!(
        "the part {:?} of this node's memory, or this tenant's share of it, is used up; {fix}, or raise memory_limit",
        part.name()
    );
    Error::new(Code::TooManyRequests, detail)
}

async fn admit_write(budget: &MemoryBudget, call: &Call, bytes: usize) -> Result<(), Error> {
    if bytes <= LARGE_WRITE_BYTES {
        return Ok(());
    }
    let detail =
        "this node's disk is behind with compaction; slow down large writes until it has caught up";
    let turn = budget.admit_large_write(&call.rights.share, bytes);
    let admitted = Box::pin(briefly(Part::Store, turn)).await;
    admitted.map_err(|_| Error::new(Code::TooManyRequests, detail))
}

fn near_limit(budget: &MemoryBudget) -> Error {
    let detail = format!(
        "this node uses {} of memory, which leaves too little for a request of this size; retry later, or raise memory_limit",
        budget.describe_use()
    );
    tracing::warn!("{detail}");
    Error::new(Code::TooManyRequests, detail)
}

/// Runs `taking`, which waits for memory of `part`, for at most [`limits::TENANT_WAIT_MS`].
///
/// # Errors
/// `too_many_requests`.
pub async fn briefly<T>(part: Part, taking: impl Future<Output = T>) -> Result<T, Error> {
    let patience = Millis(limits::TENANT_WAIT_MS.max).to_duration();
    tokio::time::timeout(patience, taking)
        .await
        .map_err(|_| exhausted(part))
}

/// Memory for a request with this body: its parsed form, its commands and their results. Each JSON value and object
/// costs far more than its text.
fn parsed_bytes(body: &[u8]) -> usize {
    let weight = |byte: &u8| usize::from(*byte == b',') + 12 * usize::from(*byte == b'{');
    let mut bytes = REQUEST_BYTES + 4 * body.len();
    for chunk in body.chunks(64 * 1024) {
        bytes += 128 * chunk.iter().map(weight).sum::<usize>();
        if bytes > PARSED_BYTES_MAX {
            return PARSED_BYTES_MAX;
        }
    }
    bytes
}

impl Api {
    /// Says so if the leader has lately withheld leases of `tenant`, or dropped progress, for lack of memory.
    #[must_use]
    pub fn lease_shortage(&self, tenant: TenantNo) -> Option<&'static str> {
        let text = "the tenant's share of the memory for running jobs is used up, so ready jobs can wait and progress can be lost";
        self.leader
            .budget()?
            .state
            .is_short(Part::Leases, Some(tenant))
            .then_some(text)
    }

    /// Takes the memory for a request. A claim that has none to wait is served at once, so that work always drains.
    pub(crate) async fn take_memory(
        &self,
        budget: &MemoryBudget,
        route: &Route,
        call: &mut Call,
        waits: bool,
    ) -> Result<RequestMemory, Error> {
        if route.tag == "cluster" && waits {
            // An operator can always repair the cluster.
            return Ok([None, None]);
        }
        if waits && !call.is_dry_run()? {
            let (length, is_claim) = (call.request.body.len(), route.tag == "leases");
            let (pool, bytes) = (budget.pool(Part::Waiting), REQUEST_BYTES + 6 * length);
            // Idle workers must leave room for clients that wait for a result.
            let permit = match is_claim {
                true => pool.try_take_large(&call.rights.share, bytes),
                false => pool.try_take(&call.rights.share, bytes),
            };
            match permit.filter(|_| !is_claim || length <= WAITING_BODY_MAX) {
                None if is_claim => call.request.headers.push(("prefer".into(), NO_WAIT.into())),
                None => return Err(exhausted(Part::Waiting)),
                permit => return Ok([permit, None]),
            }
        }
        if route.adds_work {
            admit_write(budget, call, call.request.body.len()).await?;
        }
        self.memory_to_handle(budget, route, call).await
    }

    /// A trigger or replay has a small body but copies a stored job, so a large one waits for compaction too.
    pub(crate) async fn admit_copy(&self, call: &Call, commands: &[Envelope]) -> Result<(), Error> {
        let (Some(budget), [Envelope { command, .. }]) = (self.leader.budget(), commands) else {
            return Ok(());
        };
        let is_copy = matches!(
            command,
            Command::Schedule(ScheduleCommand::Trigger(_))
                | Command::Execution(ExecutionCommand::Replay(_))
        );
        if is_copy {
            // The weight counts each row twice: as read and as written.
            let weight = row_weight::of_request(&self.replica, command).await / 2;
            admit_write(budget, call, weight * row_weight::UNIT_BYTES).await?;
        }
        Ok(())
    }

    /// Takes the memory for handling a request that does not wait.
    async fn memory_to_handle(
        &self,
        budget: &MemoryBudget,
        route: &Route,
        call: &Call,
    ) -> Result<RequestMemory, Error> {
        let share = &call.rights.share;
        let bytes = self.request_bytes(budget, route, call)?;
        if matches!(route.id, "createToken" | "mintToken") && !call.is_dry_run()? {
            self.admit_token(budget, call)?;
        }
        let is_vital = route.is_vital || route.right() == Permission::Work;
        let part = match is_vital && bytes <= budget.pool(Part::Reports).size() {
            true => Part::Reports,
            false => Part::Requests,
        };
        // A tenant that leaves responses unread gets no new ones.
        let (pool, bodies) = (budget.pool(part), budget.pool(Part::Bodies));
        // Another tenant's list or batch must fit beside the largest request, which borrows the rest.
        let taken = match part {
            Part::Requests => bytes.min(pool.largest_leaving(PAGE_MEMORY + (1 << 20))),
            _ => bytes,
        };
        let may_respond = || is_vital || !bodies.is_overdrawn_by(share);
        let needs_room = !is_vital && bytes > LARGE_REQUEST_BYTES;
        if taken == bytes
            && (!needs_room || budget.has_room(bytes, 0))
            && let Some(permit) = pool.try_take(share, bytes).filter(|_| may_respond())
        {
            return Ok([Some(permit), None]);
        }
        let mut has_permit = false;
        let taking = async {
            let mut permit = pool.take(share, taken).await;
            while !may_respond() {
                drop(permit);
                bodies.repaid_by(share).await;
                permit = pool.take(share, taken).await;
            }
            has_permit = true;
            let store = budget.pool(Part::Store);
            // A backup borrows for another process, whose memory is not measured.
            let unmeasured = if taken < bytes { store.lent() } else { 0 };
            let excess = store.charge(share, bytes - permit.bytes());
            if needs_room {
                budget.room_for(bytes + unmeasured, bytes).await;
            }
            [Some(permit), Some(excess)]
        };
        let taken = Box::pin(briefly(part, taking)).await;
        taken.map_err(|error| {
            if has_permit {
                near_limit(budget)
            } else {
                error
            }
        })
    }

    /// Memory for the body of a request, and for the stored data that it loads.
    fn request_bytes(
        &self,
        budget: &MemoryBudget,
        route: &Route,
        call: &Call,
    ) -> Result<usize, Error> {
        let mut bytes = parsed_bytes(&call.request.body);
        if route.lists || LARGE_READS.contains(&route.id) {
            bytes += PAGE_MEMORY;
        }
        let checks_plan = matches!(route.id, "approvePlan" | "applyPlan");
        if checks_plan || route.id == "testPolicy" {
            bytes += self.plan_bytes(call)?;
        }
        // These work on a copy of the in-memory state.
        if call.is_dry_run()?
            || checks_plan
            || matches!(
                route.id,
                "createPlan" | "createRollback" | "fixDrift" | "acceptDrift"
            )
        {
            bytes += budget.state_bytes();
        }
        Ok(bytes)
    }

    /// Memory for all changes of the stored plan that the request names, or else of the largest one.
    fn plan_bytes(&self, call: &Call) -> Result<usize, Error> {
        let reader = self.replica.read();
        let plans = match call.part("plan") {
            "" => reader.registry().plans()?,
            id => Vec::from_iter(reader.registry().plan(id)?),
        };
        let parts = plans.iter().map(|plan| plan.frozen.parts.len()).max();
        Ok((parts.unwrap_or(0) * PLAN_PART_BYTES).min(limits::PLAN_BYTES.longest()))
    }
}

/// Keeps `permit` until the last copy of `body` is dropped.
#[must_use]
pub fn holding(body: bytes::Bytes, permit: Arc<MemoryPermit>) -> bytes::Bytes {
    struct Owner {
        body: bytes::Bytes,
        _permit: Arc<MemoryPermit>,
    }
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.body
        }
    }
    bytes::Bytes::from_owner(Owner {
        body,
        _permit: permit,
    })
}
