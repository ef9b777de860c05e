//! Models clock corrections and how schedules adjust to them.

use super::schedules::goes_forward;
use super::{CommandResult, Model};
use punctual_base::rule::When;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::command::schedules::RetimeSchedule;
use punctual_model::schedule::ScheduleState;

impl Model {
    pub(super) fn correct(&mut self, offset: i64) -> Outcome {
        self.cluster.retiming = false;
        if offset != self.cluster.corrections.offset() {
            self.cluster.corrections.push(self.now, offset);
            self.cluster.retiming = true;
        }
        Outcome::Done
    }

    pub(super) fn retime(&mut self, command: &RetimeSchedule) -> CommandResult {
        let name = (command.tenant.0, command.id.to_string());
        let offset = self.cluster.corrections.offset();
        let found = self.schedules.get(&name).filter(|planned| {
            planned.status.offset != offset
                && planned.seen() == command.seen
                && planned.status.next == command.seen_next
                && goes_forward(&command.plan, None)
        });
        let mut planned = found.cloned().ok_or(Refusal::Superseded)?;
        let status = &mut planned.status;
        (status.offset, status.catching_up) = (offset, None);
        if status.ran.is_empty() && status.created_count > 0 {
            status.ran = vec![(Timestamp::MIN, status.cursor)];
        }
        if let Some(shift) = command.shift {
            status.ran.clear();
            let former = planned.row.clone();
            if let When::Every { anchor, every } = &mut planned.row.spec.rule.when {
                *anchor = anchor.shifted(shift);
                while *anchor < Timestamp::EPOCH {
                    *anchor = anchor.plus(*every);
                }
                planned.former.insert(former.generation, former);
                planned.row.generation += 1;
                (planned.row.revision, planned.row.updated_at) = (self.revision(), self.now);
            }
        }
        let is_completed = matches!(planned.status.state, ScheduleState::Completed { .. });
        if is_completed && command.plan.next.is_some() && !planned.is_used_up() {
            planned.status.state = ScheduleState::Active;
        }
        self.apply_plan(&mut planned, &command.plan);
        self.schedules.insert(name, planned);
        Ok(Outcome::Done)
    }
}
