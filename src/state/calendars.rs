//! Stores named calendars and time zone data. The state machine never interprets their contents.
//!
//! Invariants:
//! 1. Every calendar that a schedule refers to exists.
//! 2. A new rule is accepted only if it was planned with the latest calendars and time zone data, so the leader's
//!    replanning misses no schedule.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::{Context, adjust_count};
use crate::memory::{MemoryState, each, read};
use crate::preconditions;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::{Revision, TenantNo};
use punctual_base::rule::RuleSpec;
use punctual_base::{limits, width};
use punctual_model::calendars::{
    Calendar, CalendarData, CalendarUse, CalendarVersion, Zones, ZonesVersion,
};
use punctual_model::command::outcome::{Outcome, Quota, Refusal, Written};
use punctual_model::command::schedules::{PutCalendar, PutSchedule, PutZones};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_store::{Family, View, keys};

pub(super) fn load(view: &dyn View) -> Result<CalendarData, Fault> {
    let mut calendars = CalendarData {
        zones: read(view, Family::Meta, keys::ZONES)?.unwrap_or_default(),
        calendars: BTreeMap::new(),
    };
    each(view, Family::Meta, keys::CALENDAR, |_, row| {
        calendars.insert(row);
        Ok(())
    })?;
    Ok(calendars)
}

/// Whether `put` was planned with the latest calendars and time zone data, or keeps the schedule's rule and data
/// versions unchanged.
pub(super) fn is_valid_basis(
    calendars: &CalendarData,
    tenant: TenantNo,
    put: &PutSchedule,
    present: Option<&(Schedule, ScheduleStatus)>,
) -> bool {
    let rule = &put.spec.rule;
    let stays =
        present.is_some_and(|(row, status)| status.basis == put.basis && row.spec.rule == *rule);
    let exist = rule
        .calendars
        .iter()
        .all(|name| !calendars.versions(tenant, name).is_empty());
    stays || (exist && put.basis == calendars.basis(tenant, rule))
}

/// Adds `by` (1 or −1) to the reference count of each calendar that `rule` uses.
pub(super) fn adjust_use_counts(
    context: &mut Context<'_>,
    tenant: TenantNo,
    rule: &RuleSpec,
    by: i64,
) -> Result<(), Fault> {
    for name in &rule.calendars {
        let key = keys::calendar_use(tenant, name);
        let mut row: CalendarUse = context.get(Family::Meta, &key)?.unwrap_or_default();
        adjust_count(&mut row.schedules, by)?;
        match row.schedules {
            0 => context.delete(Family::Meta, key),
            _ => context.put(Family::Meta, key, &row)?,
        }
    }
    Ok(())
}

impl Apply for PutCalendar {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let (name, revision) = (self.id.as_str(), context.revision());
        let mut versions = context.state.calendar_data.versions(tenant, name).to_vec();
        preconditions::expect(self.expect, versions.first().map(|v| v.revision))?;
        let used: Option<CalendarUse> =
            context.get(Family::Meta, &keys::calendar_use(tenant, name))?;
        let target = format!("{}/{name}", self.tenant);
        let (spec, generation, written) = match (&self.spec, versions.first(), used) {
            (None, None, _) => return Err(Refusal::CalendarNotFound.into()),
            (None, _, Some(CalendarUse { schedules })) => {
                return Err(Refusal::CalendarInUse { schedules }.into());
            }
            (None, ..) => {
                remove(context, tenant, name);
                context.audit(tenant, "calendar.delete", target)?;
                return wrote(Written::Deleted, revision);
            }
            (Some(spec), Some(latest), _) if latest.spec == *spec => {
                return wrote(Written::Unchanged, latest.revision);
            }
            (Some(spec), Some(latest), _) => (spec, latest.generation + 1, Written::Updated),
            (Some(spec), None, _) => {
                match check_calendar_quota(&context.state.calendar_data, tenant) {
                    Ok(()) => (spec, 1, Written::Created),
                    Err(refusal) => return Err(refusal.into()),
                }
            }
        };
        let version = CalendarVersion {
            generation,
            revision,
            since: context.now,
            spec: Arc::clone(spec),
        };
        versions.insert(0, version);
        versions.truncate(limits::CALENDAR_GENERATIONS.longest());
        let row = Calendar {
            tenant,
            id: self.id.clone(),
            versions,
        };
        context.put(Family::Meta, keys::calendar(tenant, name), &row)?;
        Arc::make_mut(&mut context.state.calendar_data).insert(row);
        if used.is_some() {
            context.cluster_mut().replan_to = revision;
        }
        context.audit(tenant, "calendar.put", target)?;
        wrote(written, revision)
    }
}

/// Removes the calendars of a tenant that has no schedules any more.
pub(super) fn remove_all(context: &mut Context<'_>, tenant: TenantNo) {
    let before = Arc::clone(&context.state.calendar_data);
    for row in before.of_tenant(tenant) {
        remove(context, tenant, row.id.as_str());
    }
}

fn remove(context: &mut Context<'_>, tenant: TenantNo, name: &str) {
    context.delete(Family::Meta, keys::calendar(tenant, name));
    let all = &mut Arc::make_mut(&mut context.state.calendar_data).calendars;
    all.entry(tenant).or_default().remove(name);
    all.retain(|_, own| !own.is_empty());
}

fn check_calendar_quota(calendars: &CalendarData, tenant: TenantNo) -> Result<(), Refusal> {
    let own = calendars.of_tenant(tenant).count();
    let all = calendars.calendars.values().map(BTreeMap::len).sum();
    for (quota, limit, current) in [
        (Quota::TenantCalendars, limits::TENANT_CALENDARS.max, own),
        (Quota::Calendars, limits::CALENDARS.max, all),
    ] {
        let current = width::to_u64(current);
        if current >= limit {
            return Err(Refusal::QuotaExceeded {
                quota,
                limit,
                current,
            });
        }
    }
    Ok(())
}

impl Apply for PutZones {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let former = context.state.calendar_data.zones.active.clone();
        if self.seen != former.as_ref().map(|v| v.revision).unwrap_or_default() {
            return Err(Refusal::Superseded.into());
        }
        if former.as_ref().is_some_and(|v| v.release == self.release) {
            return wrote(Written::Unchanged, self.seen);
        }
        let revision = context.revision();
        let active = Some(ZonesVersion {
            revision,
            since: context.now,
            release: Arc::clone(&self.release),
        });
        let row = Zones { active, former };
        context.put(Family::Meta, keys::ZONES.to_vec(), &row)?;
        Arc::make_mut(&mut context.state.calendar_data).zones = row;
        let cluster = context.cluster_mut();
        cluster.zone_release.clone_from(&self.release.name);
        cluster.replan_to = revision;
        context.audit(NO_TENANT, "tzdata.put", self.release.name.clone())?;
        wrote(Written::Updated, revision)
    }
}

const fn wrote(written: Written, revision: Revision) -> ApplyResult {
    Ok(Outcome::Written { written, revision })
}
