//! Notices and alarms. What a notice says is made by the same code: here is when there is one.

use std::collections::BTreeMap;

use super::executions::New;
use super::{Model, Planned, timer};
use crate::notices::{News, Subject, payload, template};
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::due::DueEntry;
use punctual_model::execution::{Cause, ExecutionState, FinalExecution};
use punctual_model::notice::{Alarm, NoticeEvent, Notify, Told};
use punctual_model::schedule::{ScheduleState, SkipReason, SkipRecord};

type Memory = BTreeMap<NoticeEvent, Told>;

impl Model {
    pub(super) fn tell_of_end(&mut self, done: &FinalExecution, memory: Option<&mut Memory>) {
        let row = &done.execution;
        let Some(notify) = row.template.notify.clone() else {
            return;
        };
        let wants = |event: &NoticeEvent| notify.on.contains(event);
        let event = match row.state {
            ExecutionState::Succeeded => Some(NoticeEvent::Succeeded).filter(wants),
            ExecutionState::Expired => Some(NoticeEvent::Failed).filter(wants),
            ExecutionState::DeadLettered if wants(&NoticeEvent::DeadLettered) => {
                Some(NoticeEvent::DeadLettered)
            }
            ExecutionState::DeadLettered => Some(NoticeEvent::Failed).filter(wants),
            _ => None,
        };
        if let Some(event) = event {
            let subject = Subject::Execution(row);
            self.give_notice(&notify, (event, subject, &News::Ended(done)), memory);
        }
    }

    pub(super) fn tell_of_skip(&mut self, planned: &mut Planned, record: &SkipRecord) {
        if matches!(
            record.reason,
            SkipReason::Misfire | SkipReason::Overlap | SkipReason::Quota
        ) {
            self.tell_of_schedule(planned, NoticeEvent::Skipped, &News::Skipped(record));
        }
    }

    pub(super) fn tell_of_schedule(
        &mut self,
        planned: &mut Planned,
        event: NoticeEvent,
        news: &News<'_>,
    ) {
        let row = planned.row.clone();
        if let Some(notify) = &row.spec.template.notify
            && notify.on.contains(&event)
        {
            let memory = Some(&mut planned.status.told);
            self.give_notice(notify, (event, Subject::Schedule(&row), news), memory);
        }
    }

    pub(super) fn give_notice(
        &mut self,
        notify: &Notify,
        (event, subject, news): (NoticeEvent, Subject<'_>, &News<'_>),
        memory: Option<&mut Memory>,
    ) {
        let tenant = subject.tenant().0;
        let name = self.tenants[&tenant].id.clone();
        let fits = self.may_put_into(&name, &notify.queue).is_ok()
            && self.room(tenant, self.queue(&notify.queue), None).is_ok();
        let mut nobody = Memory::new();
        let told = memory.unwrap_or(&mut nobody).entry(event).or_default();
        let is_due = told
            .at
            .is_none_or(|at| at.plus(notify.at_most_every) <= self.now);
        if !fits || !is_due {
            told.left_out += 1;
            return;
        }
        let left_out = std::mem::take(&mut told.left_out);
        told.at = Some(self.now);
        let payload = payload(
            notify,
            (event, name.as_str(), subject),
            (news, left_out),
            (
                self.cluster.corrections.shown(self.now),
                self.cluster.level(),
            ),
        );
        let queue = self.queue_for(&notify.queue, Some(tenant));
        let new = New {
            tenant,
            queue,
            cause: Cause::Notification,
            template: template(notify, payload),
            due_at: self.now,
            ..New::default()
        };
        self.create(new).expect("there is room");
    }

    // ---- alarms -----------------------------------------------------------------------------------------------

    pub(super) fn set_alarm(&self, planned: &mut Planned) {
        let notify = planned.row.spec.template.notify.as_ref();
        let within = notify.and_then(|notify| notify.not_succeeded_within);
        let former = planned.status.alarm;
        if former.map(|alarm| alarm.within) == within {
            return;
        }
        planned.status.alarm = within.map(|within| {
            let since = former.map_or(self.now, |alarm| alarm.since);
            let at = since.plus(within);
            let is_over = former.is_some_and(|alarm| alarm.due_key.is_none()) && at <= self.now;
            Alarm {
                within,
                since,
                due_key: (!is_over).then(|| timer(self.now, at)),
            }
        });
    }

    pub(super) fn quieten(&self, planned: &mut Planned) {
        if let Some(alarm) = &mut planned.status.alarm {
            alarm.since = self.now;
            let fresh = timer(self.now, self.now.plus(alarm.within));
            alarm.due_key.get_or_insert(fresh);
        }
    }

    /// An alarm's time has come. Answers whether there was one.
    pub(super) fn look_at_alarm(&mut self, entry: &DueEntry) -> bool {
        let name = (entry.tenant.0, entry.id.clone());
        let Some(mut planned) = self.schedules.get(&name).cloned() else {
            return false;
        };
        let Some(mut alarm) = planned.status.alarm else {
            return false;
        };
        if entry.key.at > self.now || alarm.due_key != Some(entry.key) {
            return false;
        }
        let over: Timestamp = alarm.since.plus(alarm.within);
        alarm.due_key = (over > self.now).then(|| timer(self.now, over));
        let state = planned.status.state.clone();
        let is_completed = matches!(state, ScheduleState::Completed { .. });
        planned.status.alarm = (!is_completed).then_some(alarm);
        if alarm.due_key.is_none() && !is_completed {
            let news = News::NotSucceeded {
                within: alarm.within,
                since: self.cluster.corrections.shown(alarm.since),
                is_paused: state != ScheduleState::Active,
            };
            self.cluster
                .note_trouble(planned.row.tenant, &planned.row.id);
            self.tell_of_schedule(&mut planned, NoticeEvent::NotSucceeded, &news);
        }
        self.schedules.insert(name, planned);
        true
    }
}

/// The entry of a schedule's alarm.
pub(super) fn alarm_entry(name: &(u32, String), planned: &Planned) -> Option<DueEntry> {
    let key = planned.status.alarm?.due_key?;
    Some(DueEntry {
        key,
        tenant: TenantNo(name.0),
        kind: punctual_model::due::DueKind::Alarm,
        id: name.1.clone(),
    })
}
