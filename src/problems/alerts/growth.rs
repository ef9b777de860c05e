//! Detects a surge: a several-fold rise in the number of jobs or schedules that a known problem affects. A surge
//! suggests a new outage. Surges in schedule groups are detected by the same rule, but from counts in the stored state.

use std::collections::BTreeMap;

use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_state::problems::groups::is_surge;

/// Tracks the number of affected jobs or schedules of each problem, to detect sudden growth. The key is a channel's
/// tenant and the problem's id. Only tenants that use the recommended alert rules have entries.
pub type Growths = BTreeMap<(TenantNo, String), Growth>;

#[derive(Clone, Copy, Debug)]
pub struct Growth {
    /// The lowest number of affected jobs or schedules since `surged_at`, or since tracking began.
    low_count: u64,
    pub(super) first_seen: Timestamp,
    pub(super) surged_at: Option<Timestamp>,
}

impl Growth {
    pub(super) const fn new(count: u64, now: Timestamp) -> Self {
        Self {
            low_count: count,
            first_seen: now,
            surged_at: None,
        }
    }

    pub(super) fn sample(&mut self, count: u64, now: Timestamp) {
        self.low_count = self.low_count.min(count);
        if is_surge(self.low_count, count) {
            (self.low_count, self.surged_at) = (count, Some(now));
        }
    }
}
