//! What rules are read by beside their own text: named calendars and zone data.
//!
//! Callers: `state` keeps it, and only compares its revisions; `leader` and `api` compile rules with it.
//! Invariant: a schedule is planned with the versions that held at its *basis*, a revision in its status. Only a command
//! that brings a new plan moves the basis, so a change here takes nothing away from under a plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use punctual_base::ids::{CalendarId, Revision, TenantNo};
use punctual_base::rule::{CalendarSpec, RuleSpec, ZoneRelease};
use punctual_base::time::Timestamp;

/// A named calendar of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    pub tenant: TenantNo,
    pub id: CalendarId,
    /// The latest definitions, newest first; at least one.
    pub versions: Vec<CalendarVersion>,
}

/// One definition of a calendar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarVersion {
    /// From 1.
    pub generation: u64,
    pub revision: Revision,
    /// Log time of the change: it holds for later nominal times.
    pub since: Timestamp,
    pub spec: Arc<CalendarSpec>,
}

/// How often schedules name a calendar. A row of its own, so that a new schedule does not rewrite the dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarUse {
    pub schedules: u64,
}

/// Zone data that was activated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zones {
    /// `None`: the release in the binary.
    pub active: Option<ZonesVersion>,
    /// The one before it, for schedules that are not replanned yet.
    pub former: Option<ZonesVersion>,
}

/// One activation of zone data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZonesVersion {
    pub revision: Revision,
    /// Log time of the change: it holds for later nominal times.
    pub since: Timestamp,
    pub release: Arc<ZoneRelease>,
}

/// All calendars and the zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Almanac {
    /// No tenant has an empty map.
    pub calendars: BTreeMap<TenantNo, BTreeMap<CalendarId, Arc<Calendar>>>,
    pub zones: Zones,
}

impl Almanac {
    /// Adds or replaces a calendar.
    pub fn insert(&mut self, row: Calendar) {
        self.calendars
            .entry(row.tenant)
            .or_default()
            .insert(row.id.clone(), Arc::new(row));
    }

    /// The calendars of a tenant, by name.
    pub fn of_tenant(&self, tenant: TenantNo) -> impl Iterator<Item = &Arc<Calendar>> {
        self.calendars
            .get(&tenant)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The definitions of a calendar, newest first; none if there is no such calendar.
    #[must_use]
    pub fn versions(&self, tenant: TenantNo, name: &str) -> &[CalendarVersion] {
        let row = self.calendars.get(&tenant).and_then(|own| own.get(name));
        row.map_or(&[], |row| &row.versions)
    }

    /// The basis of a plan for `rule` that is made now.
    #[must_use]
    pub fn basis(&self, tenant: TenantNo, rule: &RuleSpec) -> Revision {
        self.changes(tenant, rule)
            .map(|(revision, _)| revision)
            .max()
            .unwrap_or_default()
    }

    /// When a plan with `basis` became out of date; `None`: it has not.
    #[must_use]
    pub fn outdated_at(
        &self,
        tenant: TenantNo,
        rule: &RuleSpec,
        basis: Revision,
    ) -> Option<Timestamp> {
        self.changes(tenant, rule)
            .filter(|(revision, _)| *revision > basis)
            .map(|(_, at)| at)
            .min()
    }

    fn changes(
        &self,
        tenant: TenantNo,
        rule: &RuleSpec,
    ) -> impl Iterator<Item = (Revision, Timestamp)> {
        let calendars = rule
            .calendars
            .iter()
            .flat_map(move |name| self.versions(tenant, name));
        let zones = self
            .zones
            .active
            .iter()
            .chain(&self.zones.former)
            .filter(|_| rule.may_name_zone());
        calendars
            .map(|v| (v.revision, v.since))
            .chain(zones.map(|v| (v.revision, v.since)))
    }
}
