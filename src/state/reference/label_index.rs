//! Models which labels a tenant indexes. Index entries are not modelled, because `verify` checks them against the
//! executions.

use super::admin::wrote;
use super::{CommandResult, Model};
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::label_index::{AdvanceLabelIndex, LabelState, PutIndexedLabels};

impl Model {
    pub(super) fn put_indexed_labels(&mut self, command: &PutIndexedLabels) -> CommandResult {
        let no = self.tenant(&command.tenant)?;
        let row = self.tenants.get_mut(&no).expect("there");
        let mut index = row.label_index.clone().unwrap_or_default();
        let labels = &mut index.labels;
        let before = labels.clone();
        for name in before.keys().chain(&command.labels) {
            let state = match (command.labels.contains(name), before.get(name)) {
                (false, _) => LabelState::Dropping,
                (true, Some(LabelState::Ready)) => LabelState::Ready,
                (true, _) => LabelState::Building,
            };
            labels.insert(name.clone(), state);
        }
        if *labels == before {
            return wrote(Written::Unchanged, self.revision());
        }
        row.label_index = Some(index);
        self.audit(no, "tenant.index_labels", command.tenant.to_string());
        wrote(Written::Updated, self.revision())
    }

    /// Completes the indexing at once. The generator only sends this command when a single step is enough.
    pub(super) fn advance_label_index(&mut self, command: &AdvanceLabelIndex) -> Outcome {
        let row = self.tenants.get_mut(&command.tenant.0);
        if let Some(index) = row.and_then(|row| row.label_index.as_mut()) {
            let labels = &mut index.labels;
            labels.retain(|_, state| *state != LabelState::Dropping);
            labels
                .values_mut()
                .for_each(|state| *state = LabelState::Ready);
        }
        Outcome::Done
    }
}
