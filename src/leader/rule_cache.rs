//! Caches compiled schedule rules, so that a rule is not compiled each time it fires.
//!
//! Invariants:
//! 1. A cached rule is valid for one tenant and one revision of the calendar data. Schedules with the same rule share
//!    it, unless its scheduled times depend on the schedule's name. With jitter, each gets a copy with its own seed.
//! 2. The cache holds at most [`CACHE_MAX`] rules, and keeps the recently used ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::rule_compiler::RuleCompiler;
use punctual_base::ids::{Revision, ScheduleId, TenantId, TenantNo};
use punctual_base::record;
use punctual_base::time::Millis;
use punctual_calendar::CompiledRule;
use punctual_calendar::planner::identity;
use punctual_model::calendars::CalendarData;
use punctual_model::schedule::Schedule;

/// Maximum number of cached rules.
pub const CACHE_MAX: usize = 20_000;
/// Memory allowed for each cached rule.
const RULE_BYTES: usize = 2_048;
/// The longest encoded rule that fits in [`RULE_BYTES`]. Under a memory limit, a longer one is not cached.
const ENCODED_BYTES: usize = 512;

/// Everything from which a rule is compiled.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RuleKey {
    tenant: TenantNo,
    basis: Revision,
    schedule: Option<ScheduleId>,
    encoded_rule: Vec<u8>,
}

/// An approximate LRU cache. Used entries move to `young`. When `young` is full, it replaces `old`.
#[derive(Debug, Default)]
struct TwoGenerationCache {
    young: BTreeMap<RuleKey, Arc<CompiledRule>>,
    old: BTreeMap<RuleKey, Arc<CompiledRule>>,
    /// How many rules fit in the memory budget.
    affordable: Option<usize>,
}

#[derive(Debug, Default)]
pub struct RuleCache {
    pub(crate) compiler: RuleCompiler,
    cache: Mutex<TwoGenerationCache>,
}

impl RuleCache {
    /// Creates a cache that uses at most about `bytes`.
    pub(crate) fn within(bytes: Option<usize>) -> Self {
        let rules = Self::default();
        rules.cache.lock().affordable = bytes.map(|bytes| bytes / RULE_BYTES);
        rules
    }

    /// Returns a schedule's rule, compiled with the calendar data of revision `basis`.
    ///
    /// # Errors
    /// See [`RuleCompiler::stored`].
    pub fn compiled(
        &self,
        calendars: &CalendarData,
        tenant: &TenantId,
        schedule: &Schedule,
        basis: Revision,
    ) -> Result<Arc<CompiledRule>, String> {
        let spec = &schedule.spec.rule;
        let mut name = RuleKey {
            tenant: schedule.tenant,
            basis,
            schedule: CompiledRule::may_use_identity(spec).then(|| schedule.id.clone()),
            encoded_rule: Vec::with_capacity(64),
        };
        record::encode_without_level(spec, &mut name.encoded_rule).map_err(|e| e.to_string())?;
        let cached = self.cache.lock().get(&name);
        if let Some(rule) = cached {
            return Ok(if spec.jitter == Millis::ZERO {
                rule
            } else {
                Arc::new(rule.jittered_for(&identity(tenant, &schedule.id)))
            });
        }
        let rule = Arc::new(self.compiler.stored(calendars, tenant, schedule, basis)?);
        let mut cache = self.cache.lock();
        if cache.affordable.is_none() || name.encoded_rule.len() <= ENCODED_BYTES {
            cache.insert(name, Arc::clone(&rule));
        }
        Ok(rule)
    }
}

impl TwoGenerationCache {
    fn get(&mut self, name: &RuleKey) -> Option<Arc<CompiledRule>> {
        if let Some(found) = self.old.remove(name) {
            self.insert(name.clone(), found);
        }
        self.young.get(name).cloned()
    }

    fn insert(&mut self, name: RuleKey, cached: Arc<CompiledRule>) {
        if self.young.len() >= self.affordable.unwrap_or(CACHE_MAX).min(CACHE_MAX) / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(name, cached);
    }
}
