//! Compiled rules, kept.
//!
//! Purpose: plan without compiling a rule at each firing. Callers: the office's plan jobs. Invariants: a compiled rule
//! belongs to one definition (incarnation, generation) and one basis; the cache is bounded ([`CACHE_MAX`]), what was used
//! lately stays.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::compiler::Compiler;
use punctual_base::ids::{Revision, ScheduleId, TenantId, TenantNo};
use punctual_calendar::Compiled;
use punctual_model::almanac::Almanac;
use punctual_model::schedule::Schedule;

/// Compiled rules kept.
pub const CACHE_MAX: usize = 20_000;

type Name = (TenantNo, ScheduleId);
/// Incarnation, generation and basis.
type Version = (u64, u64, Revision);
type Cached = (Version, Arc<Compiled>);

/// Two generations: what is used moves to the young one; when that is full, the old one goes.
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
    /// The compiled rule of a schedule at `basis`.
    ///
    /// # Errors
    /// As [`Compiler::stored`].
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
