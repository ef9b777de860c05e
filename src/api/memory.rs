//! Estimates the memory that a request needs, and takes it from the node's budget before the handler runs.
//!
//! Invariant: a request is rejected for lack of memory only before it has changed anything.

mod definitions;

pub use definitions::PlannedDefinitions;

use std::sync::Arc;

use crate::Api;
use crate::access::Permission;
use crate::request::Call;
use crate::routes::{Cost, Route};
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_budget::thresholds::{SMALL_BODY, SMALL_REQUEST};
use punctual_budget::{MemoryBudget, Part, Permit};
use punctual_model::command::Envelope;
use punctual_problems::text::{LEASE_SHORTAGE, remedy};
use punctual_state::cost::{copies_job, rows::UNIT_BYTES};
use punctual_validate::problem::{Code, Error};
use punctual_wire::limits;

/// Memory for building a page, which is held as rows, as API objects and as JSON.
pub const PAGE_MEMORY: usize = 3 * limits::PAGE_BYTES.longest();
/// Marks a claim for which a node has no memory to wait. It is sent as a preference, so that it reaches the leader.
pub const NO_WAIT: &str = "no-memory-to-wait";
/// Memory of any request in progress.
const REQUEST_BYTES: usize = 12 * 1024;
/// The largest estimate for a body. The number of items is limited, so further values are payloads, which stay text.
const PARSED_BYTES_MAX: usize = 80 << 20;
/// Memory of one decoded part of a stored plan.
const PLAN_PART_BYTES: usize = 192 * 1024;

/// What a request holds of its part, and what it borrows from the store's cache if it is larger than that part.
type RequestMemory = [Option<Permit>; 2];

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
    if bytes <= SMALL_BODY {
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
    let mut bytes = REQUEST_BYTES + 4 * body.len();
    for chunk in body.chunks(64 * 1024) {
        let count = |byte| memchr::memchr_iter(byte, chunk).count();
        bytes += 128 * (count(b',') + 12 * count(b'{'));
        if bytes > PARSED_BYTES_MAX {
            return PARSED_BYTES_MAX;
        }
    }
    bytes
}

impl Api {
    #[must_use]
    pub fn budget(&self) -> &MemoryBudget {
        self.leader.budget()
    }

    /// Says so if the leader has lately withheld leases of `tenant`, or dropped progress, for lack of memory.
    #[must_use]
    pub fn lease_shortage(&self, tenant: TenantNo) -> Option<&'static str> {
        let usage = &self.budget().state;
        usage
            .is_short(Part::Leases, Some(tenant))
            .then_some(LEASE_SHORTAGE)
    }

    /// Takes the memory for a request.
    pub(crate) async fn take_memory(
        &self,
        route: &Route,
        call: &mut Call,
        waits: bool,
    ) -> Result<RequestMemory, Error> {
        let budget = self.budget();
        if route.handler.cost == Cost::Repair {
            return Ok([None, None]);
        }
        if waits && !call.is_dry_run()? {
            let (length, is_claim) = (call.request.body.len(), route.handler.cost == Cost::Claim);
            let (pool, bytes) = (budget.pool(Part::Waiting), REQUEST_BYTES + 6 * length);
            // Idle workers must leave room for clients that wait for a result.
            let permit = match is_claim {
                true => pool.try_take_large(&call.rights.share, bytes),
                false => pool.try_take(&call.rights.share, bytes),
            };
            match permit.filter(|_| !is_claim || length <= budget.threshold(SMALL_BODY)) {
                None if is_claim => call.request.headers.push(("prefer".into(), NO_WAIT.into())),
                None => return Err(exhausted(Part::Waiting)),
                permit => return Ok([permit, None]),
            }
        }
        if route.handler.cost.adds_work() {
            admit_write(budget, call, call.request.body.len()).await?;
        }
        self.memory_to_handle(route, call).await
    }

    /// A trigger or replay has a small body but copies a stored job, so a large one waits for compaction too.
    pub(crate) async fn admit_copy(&self, call: &Call, commands: &[Envelope]) -> Result<(), Error> {
        if let [Envelope { command, .. }] = commands
            && copies_job(command)
        {
            // The weight counts each row twice: as read and as written.
            let weight = self.leader.row_weight(command).await / 2;
            admit_write(self.budget(), call, weight * UNIT_BYTES).await?;
        }
        Ok(())
    }

    /// Takes the memory for handling a request that does not wait.
    async fn memory_to_handle(&self, route: &Route, call: &Call) -> Result<RequestMemory, Error> {
        let budget = self.budget();
        let share = &call.rights.share;
        let bytes = self.request_bytes(route, call)?;
        if route.handler.cost == Cost::Token && !call.is_dry_run()? {
            self.admit_token(call)?;
        }
        let is_vital = route.handler.cost == Cost::Vital || route.right() == Permission::Work;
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
        let needs_room = !is_vital && bytes > SMALL_REQUEST;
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
            let excess = store.charge(share, bytes - permit.amount());
            if needs_room {
                budget.room_for(bytes + unmeasured, bytes).await;
            }
            [Some(permit), Some(excess)]
        };
        let taken = Box::pin(briefly(part, taking)).await;
        taken.map_err(|error| match has_permit {
            true => near_limit(budget),
            false => error,
        })
    }

    /// Memory for the body of a request, and for the stored data that it loads.
    fn request_bytes(&self, route: &Route, call: &Call) -> Result<usize, Error> {
        let (stored, copies_state) = match route.handler.cost {
            Cost::Small | Cost::Cpu | Cost::NewWork | Cost::NewWorkWithCpu => (0, false),
            Cost::Token | Cost::Vital | Cost::Claim | Cost::Repair => (0, false),
            Cost::List | Cost::LargeRead => (PAGE_MEMORY, false),
            Cost::SmallPlan => (0, true),
            Cost::NewPlan => (PAGE_MEMORY, true),
            Cost::PlanCheck | Cost::PlanApply => (self.plan_bytes(call)?, true),
            Cost::PlanScan => (PAGE_MEMORY + self.plan_bytes(call)?, false),
        };
        let copy = (call.is_dry_run()? || copies_state).then(|| self.budget().state_bytes());
        Ok(parsed_bytes(&call.request.body) + stored + copy.unwrap_or(0))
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
pub fn holding(body: bytes::Bytes, permit: Arc<Permit>) -> bytes::Bytes {
    struct Owner {
        body: bytes::Bytes,
        _permit: Arc<Permit>,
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
