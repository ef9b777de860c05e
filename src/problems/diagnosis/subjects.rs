//! Decides under which problem a schedule's fault (a `Finding`) is reported. The list of problems, reruns and the
//! removal of completed schedules all use this module.

use super::{Diagnosis, Finding, SharedCause};
use crate::symptom::Title;
use crate::text::{self, AdviceTenant};
use crate::{Subject, Symptom, stored_error};
use punctual_base::fault::Fault;
use punctual_base::ids::ScheduleId;
use punctual_model::problem::{GroupProblems, ProblemCause};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::http_target::http_target;
use punctual_state::problems::ProblemRow;
use punctual_state::problems::groups::merged_error;

/// The upstream schedule whose problem keeps a chained schedule (one that runs after other schedules) from running.
pub(crate) struct ChainRoot {
    pub(crate) id: ScheduleId,
    pub(crate) finding: Option<Finding>,
    pub(crate) subject: Subject,
}

impl Diagnosis<'_> {
    /// Decides under which problem the fault `found` of the schedule `row` is reported. That can be the schedule's own
    /// problem, or one that it shares with its group, a parent or other schedules. The result determines the problem's
    /// id.
    pub fn subject_of(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        found: &Finding,
    ) -> Result<Subject, Fault> {
        if let Some(SharedCause::Parent(parent)) = &found.shared {
            return Ok(self.chain_root(row, parent)?.subject);
        }
        let in_group = self.group_subject(row, status, found)?;
        Ok(in_group.unwrap_or_else(|| found.subject(row.tenant, &row.id)))
    }

    /// Returns the text that tells the user what to do about the fault `found` of the schedule `row`.
    pub fn advice(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        found: &Finding,
    ) -> Result<String, Fault> {
        let problem = self.subject_of(row, status, found)?.id();
        let name = self
            .reader
            .tenants
            .get(&row.tenant)
            .map_or("", |it| it.id.as_str());
        let tenant = AdviceTenant::of(self.reader, name);
        Ok(text::next_step(
            &found.next_step,
            &found.description.symptom,
            tenant,
            &problem,
        ))
    }

    pub(crate) fn chain_root(
        &self,
        child: &Schedule,
        parent: &ScheduleId,
    ) -> Result<ChainRoot, Fault> {
        let tenant = child.tenant;
        let (id, finding) = self.root_cause(tenant, parent)?;
        let subject = match (&finding, self.reader.schedule(tenant, &id)?) {
            (Some(found), Some((row, status))) => self.subject_of(&row, &status, found)?,
            _ => Subject::Schedule(tenant, id.clone()),
        };
        Ok(ChainRoot {
            id,
            finding,
            subject,
        })
    }

    /// Identifies the schedule group's problem under which the fault `found` is reported. Returns `None` if the
    /// schedule is in no group, or if the fault already belongs to a shared problem, such as a queue without workers.
    pub(crate) fn group_subject(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        found: &Finding,
    ) -> Result<Option<Subject>, Fault> {
        let Some(group) = row.spec.group.clone().filter(|_| found.shared.is_none()) else {
            return Ok(None);
        };
        let stored: Option<GroupProblems> =
            self.reader
                .problem_row(row.tenant, ProblemRow::Group, group.as_str())?;
        let errors = stored.unwrap_or_default().errors;
        let member = status.evidence.as_ref().and_then(|it| it.member.as_ref());
        Ok(Some(Subject::Group {
            tenant: row.tenant,
            group,
            error: member.and_then(|it| Some(merged_error(&errors, it.error?))),
            cause: found.cause,
        }))
    }

    /// If `found` is the failure of an HTTP job, records in it which server the job calls. If that server accepts no
    /// connections, all schedules that call it are reported as one problem, except for schedules in a schedule group.
    /// Those stay in their group's problem, because each may call a different server.
    pub(crate) fn with_target(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        mut found: Finding,
    ) -> Result<Finding, Fault> {
        let is_failure = matches!(found.cause, ProblemCause::Failed | ProblemCause::Retrying);
        if !is_failure || found.description.error.is_empty() || !row.spec.template.is_http_job() {
            return Ok(found);
        }
        let job = &row.spec.template;
        let called = self.called_target(row, status, &found)?;
        let Some(target) = called.or_else(|| http_target(job, &job.payload)) else {
            return Ok(found);
        };
        if stored_error::is_connection_failure(&found.description.error) && row.spec.group.is_none()
        {
            found.description.symptom = Symptom::Unreachable;
            found.description.host = None;
            found.shared = Some(SharedCause::Schedules(Subject::Target(
                row.tenant,
                target.clone(),
            )));
            found.title = Some(Title::Name(target.clone()));
        }
        found.description.target = Some(target);
        Ok(found)
    }

    /// For an edited schedule, returns the HTTP host that its failed run called, which may differ from the host in the
    /// current URL. The problem's id is derived from the host. Using the old host keeps that id, and the suggested
    /// commands that contain it, valid after a user corrects the URL.
    fn called_target(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        found: &Finding,
    ) -> Result<Option<String>, Fault> {
        let Some(id) = found.execution.as_ref().filter(|_| row.generation > 1) else {
            return Ok(None);
        };
        if let Some(run) = self.reader.open_execution(row.tenant, id)? {
            return Ok(http_target(&run.template, &self.reader.payload(&run)?));
        }
        let job = self
            .missed_run(row, status, Some(id))?
            .map(|it| it.execution.template);
        Ok(job.and_then(|it| http_target(&it, &it.payload)))
    }
}
