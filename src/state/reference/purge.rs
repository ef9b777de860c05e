//! Models the purge of plans and deleted resources.

use super::Model;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::purge::PurgeTarget;

impl Model {
    pub(super) fn purge_record(&mut self, target: &PurgeTarget) -> Outcome {
        match target {
            PurgeTarget::Plan { hash, revision } => {
                let plans = &mut self.control.plans;
                plans.retain(|own, (plan, _)| own != hash || plan.revision != *revision);
            }
            PurgeTarget::DeletedResource { number } => {
                let place = usize::try_from(*number).expect("fits");
                if let Some(versions) = self.control.deleted.get_mut(place) {
                    versions.clear();
                }
            }
            // The model keeps no evidence of problems.
            PurgeTarget::ScheduleError { .. } | PurgeTarget::JobsError { .. } => {}
        }
        Outcome::Done
    }
}
