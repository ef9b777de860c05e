//! Defines the replicated data that rules depend on: named calendars and time zone data. The state machine stores it
//! and only compares its revisions; the leader and the API compile rules with it.
//!
//! Invariant: a schedule is planned with the versions that were current at its *basis*, a revision stored in its
//! status. Only a command that also carries a new plan changes the basis, so changing this data never invalidates an
//! existing plan.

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
    /// Version number of the definition, starting at 1.
    pub generation: u64,
    pub revision: Revision,
    /// Time of the change, on the cluster's replicated clock. This version applies to later scheduled times.
    pub since: Timestamp,
    pub spec: Arc<CalendarSpec>,
}

/// Counts the schedules' references to a calendar. It is a separate row, so creating a schedule does not rewrite the
/// calendar's dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarUse {
    pub schedules: u64,
}

/// The cluster's active and previous time zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zones {
    /// The active release; `None`: the release built into the binary.
    pub active: Option<ZonesVersion>,
    /// The previous time zone database, for schedules whose next run has not been recomputed with the active one yet.
    pub former: Option<ZonesVersion>,
}

/// A release of the time zone database, and when the cluster began to use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZonesVersion {
    pub revision: Revision,
    /// Time of the change, on the cluster's replicated clock. This version applies to later scheduled times.
    pub since: Timestamp,
    pub release: Arc<ZoneRelease>,
}

/// All calendars and the zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CalendarData {
    /// Calendars by tenant and name. A tenant without calendars has no entry.
    pub calendars: BTreeMap<TenantNo, BTreeMap<CalendarId, Arc<Calendar>>>,
    pub zones: Zones,
}

impl CalendarData {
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

    /// The latest revision of the calendars and time zone data that `rule` uses. A schedule stores it to record which
    /// data its next run was computed from.
    #[must_use]
    pub fn basis(&self, tenant: TenantNo, rule: &RuleSpec) -> Revision {
        self.changes(tenant, rule)
            .map(|(revision, _)| revision)
            .max()
            .unwrap_or_default()
    }

    /// The time of the first change after revision `basis` to the data that `rule` uses; `None` if nothing has changed.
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
