//! Caches compiled schedule rules, so that a rule is not compiled each time it fires.
//!
//! Invariants:
//! 1. A cached rule is valid for one version of one schedule's definition and one revision of the calendar data.
//! 2. The cache holds at most [`CACHE_MAX`] rules, and keeps the recently used ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::rule_compiler::RuleCompiler;
use punctual_base::ids::{Revision, ScheduleId, TenantId, TenantNo};
use punctual_calendar::CompiledRule;
use punctual_model::calendars::CalendarData;
use punctual_model::schedule::Schedule;

/// Maximum number of cached rules.
pub const CACHE_MAX: usize = 20_000;
/// Memory allowed for each cached rule.
const RULE_BYTES: usize = 2_048;
/// The excluded dates that fit in [`RULE_BYTES`]. Under a memory limit, a rule with more is not cached.
const RULE_DATES: usize = 128;

type RuleKey = (TenantNo, ScheduleId);
/// Identifies a compiled rule's inputs: the log index that created the schedule, the version of its definition, and the
/// revision of the calendar data.
type RuleVersion = (u64, u64, Revision);
type CachedRule = (RuleVersion, Arc<CompiledRule>);

/// An approximate LRU cache. Used entries move to `young`. When `young` is full, it replaces `old`.
#[derive(Debug, Default)]
struct TwoGenerationCache {
    young: BTreeMap<RuleKey, CachedRule>,
    old: BTreeMap<RuleKey, CachedRule>,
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
        let name = (schedule.tenant, schedule.id.clone());
        let of = (schedule.incarnation, schedule.generation, basis);
        if let Some(rule) = self.cache.lock().get(&name, of) {
            return Ok(rule);
        }
        let rule = Arc::new(self.compiler.stored(calendars, tenant, schedule, basis)?);
        let mut cache = self.cache.lock();
        if cache.affordable.is_none() || schedule.spec.rule.exclude_dates.len() <= RULE_DATES {
            cache.insert(name, (of, Arc::clone(&rule)));
        }
        Ok(rule)
    }
}

impl TwoGenerationCache {
    fn get(&mut self, name: &RuleKey, wanted: RuleVersion) -> Option<Arc<CompiledRule>> {
        if let Some(found) = self.old.remove(name) {
            self.insert(name.clone(), found);
        }
        let (of, rule) = self.young.get(name)?;
        (*of == wanted).then(|| Arc::clone(rule))
    }

    fn insert(&mut self, name: RuleKey, cached: CachedRule) {
        if self.young.len() >= self.affordable.unwrap_or(CACHE_MAX).min(CACHE_MAX) / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(name, cached);
    }
}
