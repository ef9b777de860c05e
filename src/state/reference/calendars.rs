//! Models calendars, time zone data, and replanning schedules after either changes.

use super::{CommandResult, Model, check_revision};
use punctual_base::ids::{Revision, TenantNo};
use punctual_base::rule::RuleSpec;
use punctual_model::calendars::{Calendar, CalendarVersion, ZonesVersion};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::command::schedules::{PutCalendar, PutZones, ReplanSchedules, Step};
use punctual_model::schedule::ScheduleState;

fn wrote(written: Written, revision: Revision) -> CommandResult {
    Ok(Outcome::Written { written, revision })
}

impl Model {
    /// Returns the latest revision of the calendars and time zone data that a rule uses, or `None` if a calendar is
    /// missing.
    pub(super) fn basis(&self, tenant: u32, rule: &RuleSpec) -> Option<Revision> {
        let zones = rule.time_zone.as_ref().and(self.zones.active.as_ref());
        let mut latest = zones.map(|v| v.revision).unwrap_or_default();
        for name in &rule.calendars {
            latest = latest.max(self.calendars.get(&(tenant, name.clone()))?.versions[0].revision);
        }
        Some(latest)
    }

    pub(super) fn put_calendar(&mut self, command: &PutCalendar) -> CommandResult {
        let tenant = self.tenant(&command.tenant)?;
        let (name, revision) = ((tenant, command.id.to_string()), self.revision());
        let earlier = self
            .calendars
            .get(&name)
            .map_or(Vec::new(), |row| row.versions.clone());
        check_revision(command.expect, earlier.first().map(|v| v.revision))?;
        let rows = self.schedules.values().map(|planned| &planned.row);
        let schedules = rows
            .filter(|row| row.tenant.0 == tenant && row.spec.rule.calendars.contains(&name.1))
            .count() as u64;
        let target = format!("{}/{}", command.tenant, command.id);
        let Some(spec) = command.spec.clone() else {
            if schedules > 0 {
                return Err(Refusal::CalendarInUse { schedules });
            }
            self.calendars
                .remove(&name)
                .ok_or(Refusal::CalendarNotFound)?;
            self.audit(tenant, "calendar.delete", target);
            return wrote(Written::Deleted, revision);
        };
        let (generation, written) = match earlier.first() {
            Some(same) if same.spec == spec => return wrote(Written::Unchanged, same.revision),
            Some(other) => (other.generation + 1, Written::Updated),
            None => (1, Written::Created),
        };
        let mut versions = vec![CalendarVersion {
            generation,
            revision,
            since: self.now,
            spec,
        }];
        versions.extend(earlier.into_iter().take(9));
        let row = Calendar {
            tenant: TenantNo(tenant),
            id: command.id.clone(),
            versions,
        };
        self.calendars.insert(name, row);
        if schedules > 0 {
            self.cluster.replan_to = revision;
        }
        self.audit(tenant, "calendar.put", target);
        wrote(written, revision)
    }

    pub(super) fn put_zones(&mut self, command: &PutZones) -> CommandResult {
        match &self.zones.active {
            None if !command.seen.is_none() => return Err(Refusal::Superseded),
            Some(v) if v.revision != command.seen => return Err(Refusal::Superseded),
            Some(v) if v.release == command.release => {
                return wrote(Written::Unchanged, v.revision);
            }
            _ => {}
        }
        let revision = self.revision();
        self.zones.former = self.zones.active.replace(ZonesVersion {
            revision,
            since: self.now,
            release: command.release.clone(),
        });
        self.cluster.zone_release = command.release.name.clone();
        self.cluster.replan_to = revision;
        self.audit(0, "tzdata.put", command.release.name.clone());
        wrote(Written::Updated, revision)
    }

    pub(super) fn replan(&mut self, command: &ReplanSchedules) -> Outcome {
        let mut done = 0;
        for item in &command.items {
            let name = (item.tenant.0, item.id.to_string());
            let found = self.schedules.get(&name).cloned();
            let Some(mut planned) =
                found.filter(|p| (p.seen(), p.row.revision) == (item.seen, item.revision))
            else {
                continue;
            };
            if let Some(plan) = &item.plan {
                let creates = item
                    .steps
                    .iter()
                    .any(|step| matches!(step, Step::Create { .. }));
                if (creates && planned.status.state != ScheduleState::Active)
                    || !self.may_decide(&planned, item.seen, &item.steps, plan)
                {
                    continue;
                }
                self.decide(&mut planned, &item.steps);
                planned.status.cursor = plan.cursor;
                if let (ScheduleState::Completed { .. }, Some(_)) =
                    (&planned.status.state, self.next_occurrence(&planned, plan))
                {
                    planned.status.state = ScheduleState::Active;
                }
                self.apply_plan(&mut planned, plan);
            }
            self.set_timer(&mut planned);
            planned.status.basis = item.basis;
            self.schedules.insert(name, planned);
            done += 1;
        }
        self.cluster.replanned = self.cluster.replanned.max(command.through);
        Outcome::Processed { done }
    }
}
