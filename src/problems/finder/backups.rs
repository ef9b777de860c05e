//! Finds scheduled backups that failed or are missing.

use super::{Finder, LASTING, NO_TENANT};
use crate::facts::{ClusterFacts, MissingBackup};
use crate::symptom::SystemSymptom;
use crate::{FoundProblem, NextStep, Subject};
use punctual_model::problem::ProblemCause;

impl Finder<'_> {
    pub(super) fn backups(&mut self, facts: &ClusterFacts) {
        let (symptom, next_step) = match (&facts.missing_backup, &facts.backup_error) {
            (Some(missing), _) => (
                SystemSymptom::BackupMissing(missing.clone()),
                NextStep::ResumeBackups(missing.clone()),
            ),
            (None, Some(error)) => (
                SystemSymptom::BackupFailed(error.clone()),
                NextStep::FixBackup,
            ),
            (None, None) => return,
        };
        let cause = ProblemCause::Backup;
        let mut problem =
            FoundProblem::of_system(NO_TENANT, Subject::Node(None, cause), cause, symptom);
        problem.next_step = next_step;
        // An acknowledgement ends when `incident` changes. Use a different value for each reason why a backup is
        // missing, so that acknowledging one reason does not hide another.
        problem.incident = match &facts.missing_backup {
            None => problem.shown.count.to_string(),
            Some(MissingBackup::NoSchedule(_)) => "unscheduled".to_owned(),
            Some(MissingBackup::NoUpload(_)) => "not-uploaded".to_owned(),
            Some(MissingBackup::Overdue(_)) => "overdue".to_owned(),
            Some(MissingBackup::OnRemovedNode { node, .. }) => format!("removed-{node}"),
        };
        if facts.missing_backup.is_some() {
            // Report a missing backup only if it lasts. It can be missing briefly during a rolling
            // restart, or at the first start after a restore.
            self.must_last(&mut problem, LASTING);
        }
        self.add(problem);
    }
}
