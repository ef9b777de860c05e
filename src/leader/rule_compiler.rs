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
use punctual_calendar::{CalendarDays, CompiledRule, ZoneData};
use punctual_model::calendars::{CalendarData, CalendarVersion, ZonesVersion};
use punctual_model::schedule::Schedule;

/// Maximum number of expanded calendars or time zone releases in a cache: enough for two versions of every calendar.
const EXPANDED_MAX: usize = 2 * punctual_base::limits::CALENDARS.longest();

/// Cache keyed by the source's address. The weak pointer prevents that address from being reused.
type ExpansionCache<S, T> = Mutex<BTreeMap<usize, (Weak<S>, T)>>;

#[derive(Debug, Default)]
pub struct RuleCompiler {
    calendars: ExpansionCache<CalendarSpec, Option<Arc<CalendarDays>>>,
    releases: ExpansionCache<ZoneRelease, ZoneData>,
}

impl RuleCompiler {
    /// Returns the time zone data that the cluster currently uses.
    #[must_use]
    pub fn zones(&self, calendar_data: &CalendarData) -> ZoneData {
        self.release(calendar_data.zones.active.as_ref())
    }

    /// Returns the days that a calendar currently excludes, or `None` if the tenant has no calendar with this name.
    #[must_use]
    pub fn calendar(
        &self,
        calendar_data: &CalendarData,
        tenant: TenantNo,
        name: &str,
    ) -> Option<Arc<CalendarDays>> {
        self.days(calendar_data.versions(tenant, name).first()?)
    }

    /// Compiles a schedule's rule with the calendars and time zones of revision `basis`, or with the oldest retained
    /// versions. The calendar data must be read after the schedule, or together with it.
    ///
    /// # Errors
    /// Returns a message if a time zone or calendar is missing.
    pub fn stored(
        &self,
        calendar_data: &CalendarData,
        tenant: &TenantId,
        row: &Schedule,
        basis: Revision,
    ) -> Result<CompiledRule, String> {
        let rule = &row.spec.rule;
        let active = calendar_data
            .zones
            .active
            .as_ref()
            .filter(|v| v.revision <= basis);
        let zones = self.release(
            active
                .or(calendar_data.zones.former.as_ref())
                .filter(|_| rule.may_name_zone()),
        );
        let calendars = |name: &str| {
            let versions = calendar_data.versions(row.tenant, name);
            self.days(
                versions
                    .iter()
                    .find(|v| v.revision <= basis)
                    .or(versions.last())?,
            )
        };
        CompiledRule::stored(rule, &zones, &identity(tenant, &row.id), &calendars).map_err(
            |errors| {
                let all: Vec<String> = errors.iter().map(ToString::to_string).collect();
                all.join("; ")
            },
        )
    }

    fn release(&self, version: Option<&ZonesVersion>) -> ZoneData {
        version.map_or_else(ZoneData::bundled, |v| {
            get_or_expand(&self.releases, &v.release, ZoneData::of)
        })
    }

    fn days(&self, version: &CalendarVersion) -> Option<Arc<CalendarDays>> {
        get_or_expand(&self.calendars, &version.spec, |spec| {
            CalendarDays::new(spec).ok().map(Arc::new)
        })
    }
}

fn get_or_expand<S, T: Clone>(
    kept: &ExpansionCache<S, T>,
    source: &Arc<S>,
    expand: impl FnOnce(&S) -> T,
) -> T {
    let address = Arc::as_ptr(source).addr();
    if let Some((_, found)) = kept.lock().get(&address) {
        return found.clone();
    }
    let made = expand(source);
    let mut kept = kept.lock();
    let has_space = kept.len() < EXPANDED_MAX;
    kept.retain(|_, (source, _)| has_space && source.strong_count() > 0);
    kept.insert(address, (Arc::downgrade(source), made.clone()));
    made
}
