//! Compiles schedule rules with the replicated calendars and time zone data. Each version of a calendar or time zone
//! release is expanded once and shared by all rules.
//!
//! Invariant: the cache is keyed by the source's memory address. A revision would be ambiguous, because a dry run uses
//! the same revisions as later real writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use punctual_base::ids::{Revision, TenantId, TenantNo};
use punctual_base::rule::{CalendarSpec, ZoneRelease};
use punctual_calendar::planner::identity;
use punctual_calendar::{CalendarDays, Compiled, ZoneData};
use punctual_model::almanac::{Almanac, CalendarVersion, ZonesVersion};
use punctual_model::schedule::Schedule;

/// Maximum number of cached expansions: enough for two versions of every calendar.
const EXPANDED_MAX: usize = 2 * punctual_base::limits::CALENDARS.longest();

/// Cache keyed by the source's address. The weak pointer prevents that address from being reused.
type Expanded<S, T> = Mutex<BTreeMap<usize, (Weak<S>, T)>>;

#[derive(Debug, Default)]
pub struct Compiler {
    calendars: Expanded<CalendarSpec, Option<Arc<CalendarDays>>>,
    releases: Expanded<ZoneRelease, ZoneData>,
}

impl Compiler {
    /// The active zone data.
    #[must_use]
    pub fn zones(&self, almanac: &Almanac) -> ZoneData {
        self.release(almanac.zones.active.as_ref())
    }

    /// The days that a calendar excludes now; `None`: the tenant has none of this name.
    #[must_use]
    pub fn calendar(
        &self,
        almanac: &Almanac,
        tenant: TenantNo,
        name: &str,
    ) -> Option<Arc<CalendarDays>> {
        self.days(almanac.versions(tenant, name).first()?)
    }

    /// Compiles a schedule's rule with the calendars and time zones of revision `basis`, or with the oldest retained
    /// versions. The calendar data must be read after the schedule, or together with it.
    ///
    /// # Errors
    /// Returns a message if a time zone or calendar is missing.
    pub fn stored(
        &self,
        almanac: &Almanac,
        tenant: &TenantId,
        row: &Schedule,
        basis: Revision,
    ) -> Result<Compiled, String> {
        let rule = &row.spec.rule;
        let active = almanac
            .zones
            .active
            .as_ref()
            .filter(|v| v.revision <= basis);
        let zones = self.release(
            active
                .or(almanac.zones.former.as_ref())
                .filter(|_| rule.may_name_zone()),
        );
        let calendars = |name: &str| {
            let versions = almanac.versions(row.tenant, name);
            self.days(
                versions
                    .iter()
                    .find(|v| v.revision <= basis)
                    .or(versions.last())?,
            )
        };
        Compiled::stored(rule, &zones, &identity(tenant, &row.id), &calendars).map_err(|errors| {
            let all: Vec<String> = errors.iter().map(ToString::to_string).collect();
            all.join("; ")
        })
    }

    fn release(&self, version: Option<&ZonesVersion>) -> ZoneData {
        version.map_or_else(ZoneData::bundled, |v| {
            once(&self.releases, &v.release, ZoneData::of)
        })
    }

    fn days(&self, version: &CalendarVersion) -> Option<Arc<CalendarDays>> {
        once(&self.calendars, &version.spec, |spec| {
            CalendarDays::new(spec).ok().map(Arc::new)
        })
    }
}

fn once<S, T: Clone>(kept: &Expanded<S, T>, source: &Arc<S>, expand: impl FnOnce(&S) -> T) -> T {
    let address = Arc::as_ptr(source).addr();
    if let Some((_, found)) = kept.lock().get(&address) {
        return found.clone();
    }
    let made = expand(source);
    let mut kept = kept.lock();
    let has_room = kept.len() < EXPANDED_MAX;
    kept.retain(|_, (source, _)| has_room && source.strong_count() > 0);
    kept.insert(address, (Arc::downgrade(source), made.clone()));
    made
}
