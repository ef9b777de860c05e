//! Estimates the memory of the replicated state that every node keeps in memory: leases, definitions and counters.
//!
//! Measuring visits every row. So additions are counted as they are admitted, and the state is measured again only
//! when the count says that a part is full, or for metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::pool::share_of;
use super::{MemoryLimit, Part};
use crate::thresholds::GUARANTEED_BYTES;
use punctual_base::ids::TenantNo;
use punctual_base::width;
use punctual_model::cluster::StateLimits;
use punctual_model::lease::Lease;
use punctual_model::queue::QueueSpec;
use punctual_state::circuit_breakers;
use punctual_state::memory::{LeaseKey, MemoryState};
use punctual_store::value::{self, StoredRow};

/// Memory of a lease with its indexes and timer, besides its progress.
const LEASE_BYTES: usize = 1_024;
/// Memory of a definition, besides its text.
const ROW_BYTES: usize = 256;
/// A shortage is reported for this long after something did not fit.
const SHORT_FOR: Duration = Duration::from_secs(60);
/// The pause between two measurements is this many times their duration.
const PAUSE_FACTOR: u32 = 50;

/// The bytes of each tenant. `None` stands for the cluster's operators.
type Sizes = BTreeMap<Option<TenantNo>, usize>;

#[derive(Debug, Default)]
struct Estimate {
    total: usize,
    by_tenant: Sizes,
    valid_until: Option<Instant>,
    /// When something of each tenant last did not fit.
    short_at: BTreeMap<Option<TenantNo>, Instant>,
}

impl Estimate {
    fn refresh(&mut self, measure: impl FnOnce() -> Sizes) -> usize {
        let began = Instant::now();
        if self.valid_until.is_none_or(|until| until <= began) {
            self.by_tenant = measure();
            self.total = self.by_tenant.values().sum();
            // The minimum lets admitted writes reach the state before they are forgotten here.
            let pause = (began.elapsed() * PAUSE_FACTOR).max(Duration::from_millis(100));
            self.valid_until = Some(began + pause.min(Duration::from_secs(2)));
        }
        self.total
    }

    fn fits(&self, size: usize, tenant: Option<TenantNo>, bytes: usize) -> bool {
        let own = self.by_tenant.get(&tenant).copied().unwrap_or(0);
        own < GUARANTEED_BYTES || own + bytes <= share_of(size, self.total - own)
    }

    fn admit(
        &mut self,
        size: usize,
        tenant: Option<TenantNo>,
        bytes: usize,
        measure: impl FnOnce() -> Sizes,
    ) -> bool {
        if !self.fits(size, tenant, bytes) {
            self.refresh(measure);
            if !self.fits(size, tenant, bytes) {
                self.short_at.insert(tenant, Instant::now());
                return false;
            }
        }
        self.total += bytes;
        *self.by_tenant.entry(tenant).or_default() += bytes;
        true
    }
}

#[derive(Debug, Default)]
pub struct StateUsage {
    leases_max: usize,
    definitions_max: usize,
    leases: Mutex<Estimate>,
    definitions: Mutex<Estimate>,
    /// Only records shortages. The state machine limits the queues that a tenant uses.
    queues: Mutex<Estimate>,
    /// The size of each leased job with a large row. It counts, because one log entry may read all of these rows.
    large_rows: Mutex<BTreeMap<LeaseKey, usize>>,
}

impl StateUsage {
    pub(super) fn new(limit: &MemoryLimit) -> Self {
        Self {
            leases_max: limit.size(Part::Leases),
            definitions_max: limit.size(Part::Definitions),
            ..Self::default()
        }
    }

    /// Counts a new lease, if it fits.
    pub fn admit_lease(&self, state: &MemoryState, tenant: TenantNo, large_row: usize) -> bool {
        let measure = || self.lease_sizes(state);
        self.leases.lock().admit(
            self.leases_max,
            Some(tenant),
            LEASE_BYTES + large_row,
            measure,
        )
    }

    const fn estimate(&self, part: Part) -> Option<&Mutex<Estimate>> {
        match part {
            Part::Leases => Some(&self.leases),
            Part::Definitions => Some(&self.definitions),
            Part::Queues => Some(&self.queues),
            _ => None,
        }
    }

    /// Whether something of `tenant` did not fit into `part` in the last minute. Definitions are saved rarely, so they
    /// also count as short while a small one would not fit.
    pub fn is_short(&self, part: Part, tenant: Option<TenantNo>) -> bool {
        self.estimate(part).is_some_and(|estimate| {
            let mut estimate = estimate.lock();
            if estimate
                .short_at
                .get(&tenant)
                .is_some_and(|at| at.elapsed() < SHORT_FOR)
            {
                return true;
            }
            estimate.short_at.remove(&tenant);
            matches!(part, Part::Definitions)
                && !estimate.fits(self.definitions_max, tenant, 4 * ROW_BYTES)
        })
    }

    pub fn note_shortage(&self, part: Part, tenant: TenantNo) {
        if let Some(estimate) = self.estimate(part) {
            estimate
                .lock()
                .short_at
                .insert(Some(tenant), Instant::now());
        }
    }

    pub fn note_large_row(&self, lease: &Lease, bytes: usize) {
        self.large_rows
            .lock()
            .insert((lease.execution.clone(), lease.tenant), bytes);
    }

    /// Counts `bytes` more of progress, if they fit. Progress leaves a quarter of the part for new leases. `pending` is
    /// the progress of other requests that is not applied yet, which a measurement would miss.
    pub fn admit_progress(
        &self,
        state: &MemoryState,
        tenant: TenantNo,
        bytes: usize,
        pending: usize,
    ) -> bool {
        let measure = || self.lease_sizes(state);
        self.leases.lock().admit(
            (self.leases_max / 4 * 3).saturating_sub(pending),
            Some(tenant),
            bytes,
            measure,
        )
    }

    /// Counts a definition whose text has `length` bytes, if it fits into the part plus `reserve_percent` of it.
    pub fn admit_definition(
        &self,
        state: &MemoryState,
        tenant: Option<TenantNo>,
        length: usize,
        reserve_percent: usize,
    ) -> bool {
        let measure = || definition_sizes(state);
        let mut estimate = self.definitions.lock();
        if !estimate.fits(self.definitions_max, tenant, ROW_BYTES + 2 * length) {
            estimate.refresh(measure);
        }
        let size = self.definitions_size(&estimate, tenant, reserve_percent);
        estimate.admit(size, tenant, ROW_BYTES + 2 * length, measure)
    }

    /// Checks the definitions of `owners` in `state`, which is the result of a dry run. Each owner has a reserve in
    /// percent.
    ///
    /// # Errors
    /// The first owner whose definitions do not fit.
    pub fn check_definitions(
        &self,
        state: &MemoryState,
        owners: &BTreeMap<Option<TenantNo>, usize>,
    ) -> Result<(), Option<TenantNo>> {
        let mut estimate = Estimate::default();
        estimate.refresh(|| definition_sizes(state));
        for (&owner, &reserve) in owners {
            if !estimate.fits(self.definitions_size(&estimate, owner, reserve), owner, 0) {
                self.definitions
                    .lock()
                    .short_at
                    .insert(owner, Instant::now());
                return Err(owner);
            }
        }
        Ok(())
    }

    /// The size of the part for `tenant`. Pauses and channels can take another tenant beyond its share without asking,
    /// and that excess must not use up the rest.
    fn definitions_size(
        &self,
        estimate: &Estimate,
        tenant: Option<TenantNo>,
        reserve_percent: usize,
    ) -> usize {
        let share = share_of(self.definitions_max, 0);
        let others = estimate
            .by_tenant
            .iter()
            .filter(|(other, _)| **other != tenant);
        let excess = match estimate.total > share {
            true => others.map(|(_, used)| used.saturating_sub(share)).sum(),
            false => 0,
        };
        self.definitions_max + self.definitions_max / 100 * reserve_percent + excess
    }

    /// The limits that the state machine enforces.
    pub fn limits(limit: &MemoryLimit) -> Option<StateLimits> {
        Some(StateLimits {
            queues_in_use: width::to_u64(limit.bound(Part::Queues)? / 3 / ROW_BYTES),
            channel_bytes: width::to_u64(limit.bound(Part::Definitions)? / 2),
        })
    }

    pub fn counter_bytes(state: &MemoryState) -> usize {
        (state.counts.len() + state.queues.len()) * ROW_BYTES + state.key_rates.bytes()
    }

    /// Measures the leases.
    pub fn lease_bytes(&self, state: &MemoryState) -> usize {
        self.leases.lock().refresh(|| self.lease_sizes(state))
    }

    /// Measures the definitions.
    pub fn definition_bytes(&self, state: &MemoryState) -> usize {
        self.definitions.lock().refresh(|| definition_sizes(state))
    }

    fn lease_sizes(&self, state: &MemoryState) -> Sizes {
        let mut large = self.large_rows.lock();
        large.retain(|key, _| state.leases.get(key).is_some());
        let rows = large
            .iter()
            .map(|((_, tenant), bytes)| (Some(*tenant), *bytes));
        let leases = state.leases.unordered();
        sum(rows
            .chain(leases.map(|lease| (Some(lease.tenant), LEASE_BYTES + lease.progress.len()))))
    }
}

fn sum(rows: impl Iterator<Item = (Option<TenantNo>, usize)>) -> Sizes {
    let mut sizes = Sizes::new();
    for (tenant, bytes) in rows {
        *sizes.entry(tenant).or_default() += bytes;
    }
    sizes
}

fn definition_sizes(state: &MemoryState) -> Sizes {
    fn size(row: &impl StoredRow) -> usize {
        ROW_BYTES + 2 * value::encode(row).map_or(0, |bytes| bytes.len())
    }
    let tokens = state.tokens.values().map(|row| {
        let name = row.spec.tenants.iter().flatten().next();
        (
            name.and_then(|name| state.tenant_numbers.get(name.as_str()).copied()),
            size(&**row),
        )
    });
    let calendars = state
        .calendar_data
        .calendars
        .values()
        .flat_map(BTreeMap::values);
    // A set of followers allocates about as much again as its row.
    let followers = state
        .followers
        .values()
        .map(|row| (Some(row.tenant), ROW_BYTES + size(row)));
    let keys = state.keys.iter().map(|((tenant, name), row)| {
        let reason = row.paused.as_ref().and_then(|it| it.reason.as_ref());
        (
            Some(*tenant),
            ROW_BYTES + name.len() + 2 * reason.map_or(0, String::len),
        )
    });
    let breakers = state
        .breakers
        .values()
        .map(|row| (circuit_breakers::owner(state, &row.scope), size(row)));
    // Any job can create a queue without settings. Those have their own limit and shares, and count as `Part::Queues`.
    let queues = state.queues.values().filter(|row| {
        row.spec != QueueSpec::default() || row.notify.is_some() || row.paused.is_some()
    });
    sum(tokens
        .chain(calendars.map(|row| (Some(row.tenant), size(&**row))))
        .chain(state.tenants.values().map(|row| (None, size(row))))
        .chain(queues.map(|row| (row.created_by, size(row))))
        .chain(
            state
                .channels
                .values()
                .map(|row| (Some(row.tenant), size(row))),
        )
        .chain(followers)
        .chain(keys)
        .chain(breakers))
}
