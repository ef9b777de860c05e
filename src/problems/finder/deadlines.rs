//! Decides which deadlines a caller may see, and which of them are problems.

use super::{Finder, NO_TENANT, concern};
use crate::deadlines::{Deadline, Expiring, stored_deadlines};
use crate::facts::{Access, ClusterFacts};
use crate::symptom::{SystemSymptom, Title};
use crate::{FoundProblem, NextStep, Subject, Symptom};
use punctual_base::fault::Fault;
use punctual_model::notification::NoticeEvent;
use punctual_model::problem::ProblemCause;
use punctual_state::problems::has_recommended_rules;
use punctual_wire::ConcernObject as About;

impl Finder<'_> {
    /// Finds the expiries of tokens, calendars and time zone data. Each becomes a problem if the recommended alert
    /// rules apply to it, and otherwise goes into `self.deadlines`. Certificates are left out, because each node
    /// reports its own as a problem.
    pub(super) fn stored_deadlines(&mut self, cluster: Option<&ClusterFacts>) -> Result<(), Fault> {
        let is_cluster_followed = cluster.is_some() && {
            let state = self.replica.memory();
            let mut settings = state.tenants.values().filter_map(|it| it.notify.as_ref());
            settings.any(|it| {
                it.wants(NoticeEvent::Recommended) && it.wants(NoticeEvent::ClusterProblems)
            })
        };
        // If the active time zone data is older than the data in this binary, that is already reported as a problem. Do
        // not report its expiry as well.
        let is_outdated = self
            .found
            .contains_key(&(NO_TENANT, Subject::ZoneData.id()));
        let release = cluster.filter(|_| !is_outdated);
        let release = release.map(|it| it.active_zone_data.as_str());
        for deadline in stored_deadlines(self.replica, release, self.now)? {
            let (is_visible, is_problem) = match (&deadline.tenant, &deadline.of) {
                (Some((no, name)), _) => (
                    self.tenants.contains_key(no)
                        && self.viewer.may(Access::WholeTenant(name.as_str())),
                    has_recommended_rules(&self.replica.memory(), *no),
                ),
                (None, Expiring::Token(id)) if cluster.is_none() => {
                    (self.viewer.may(Access::OwnToken(id)), false)
                }
                (None, _) => (cluster.is_some(), is_cluster_followed),
            };
            match (is_visible, is_problem) {
                (true, true) => self.add(problem_of(deadline)),
                (true, false) => self.deadlines.push(deadline),
                (false, _) => {}
            }
        }
        Ok(())
    }
}

fn problem_of(deadline: Deadline) -> FoundProblem {
    let cause = match deadline.of {
        Expiring::Certificate(_) => ProblemCause::Certificate,
        Expiring::Token(_) => ProblemCause::Token,
        Expiring::Calendar(..) => ProblemCause::Holidays,
        Expiring::ZoneData(_) => ProblemCause::Tzdata,
    };
    let tenant = deadline.tenant.as_ref().map_or(NO_TENANT, |it| it.0);
    let (kind, name) = deadline.labels();
    let mut problem = FoundProblem::new(
        tenant,
        Subject::Deadline(tenant, cause, name.clone()),
        concern(About::Cluster, &name, cause),
        Symptom::System(SystemSymptom::Deadline(deadline.clone())).into(),
    );
    // An acknowledgement lasts until the date changes.
    problem.incident = deadline.at.millis().to_string();
    problem.title = Some(Title::Name(format!("{kind} {name}")));
    problem.next_step = NextStep::Renew(deadline.of);
    problem
}
