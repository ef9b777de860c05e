//! Caches compiled schedule rules, so that a rule is not compiled each time it fires.
//!
//! Invariants:
//! 1. A cached rule is valid for one schedule definition (incarnation and generation) and one revision of the calendar
//!    data.
//! 2. The cache holds at most [`CACHE_MAX`] rules, and keeps the recently used ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::compiler::Compiler;
use punctual_base::ids::{Revision, ScheduleId, TenantId, TenantNo};
use punctual_calendar::Compiled;
use punctual_model::almanac::Almanac;
use punctual_model::schedule::Schedule;

/// Maximum number of cached rules.
pub const CACHE_MAX: usize = 20_000;

type Name = (TenantNo, ScheduleId);
/// A schedule's incarnation and generation, and the revision of the calendar data.
type Version = (u64, u64, Revision);
type Cached = (Version, Arc<Compiled>);

/// An approximate LRU cache. Used entries move to `young`. When `young` is full, it replaces `old`.
#[derive(Debug, Default)]
struct Cache {
    young: BTreeMap<Name, Cached>,
    old: BTreeMap<Name, Cached>,
}

#[derive(Debug, Default)]
pub struct Rules {
    pub(crate) compiler: Compiler,
    cache: Mutex<Cache>,
}

impl Rules {
    /// Returns a schedule's rule, compiled with the calendar data of revision `basis`.
    ///
    /// # Errors
    /// See [`RuleCompiler::stored`].
    pub fn compiled(
        &self,
        almanac: &Almanac,
        tenant: &TenantId,
        schedule: &Schedule,
        basis: Revision,
    ) -> Result<Arc<Compiled>, String> {
        let name = (schedule.tenant, schedule.id.clone());
        let of = (schedule.incarnation, schedule.generation, basis);
        if let Some(rule) = self.cache.lock().get(&name, of) {
            return Ok(rule);
        }
        let rule = Arc::new(self.compiler.stored(almanac, tenant, schedule, basis)?);
        self.cache.lock().insert(name, (of, Arc::clone(&rule)));
        Ok(rule)
    }
}

impl Cache {
    fn get(&mut self, name: &Name, wanted: Version) -> Option<Arc<Compiled>> {
        if let Some(found) = self.old.remove(name) {
            self.insert(name.clone(), found);
        }
        let (of, rule) = self.young.get(name)?;
        (*of == wanted).then(|| Arc::clone(rule))
    }

    fn insert(&mut self, name: Name, cached: Cached) {
        if self.young.len() >= CACHE_MAX / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(name, cached);
    }
}
