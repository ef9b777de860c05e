//! Verifies the label index: every entry has an execution, and no execution is missing from a fully built index.

use super::{StateVerifier, row_name};
use crate::history::HistoryBucket;
use crate::label_index::{entries, family};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::execution::{Execution, FinalExecution};
use punctual_model::label_index::LabelState;
use punctual_model::retention::RetentionClass;
use punctual_store::Family;
use punctual_store::keys::{self, HistoryKey};

impl StateVerifier<'_> {
    /// Checks that an execution has its label index entries. `key` is the execution's key in `family`.
    pub(super) fn is_indexed(
        &mut self,
        family: Family,
        key: &[u8],
        execution: &Execution,
    ) -> Result<(), Fault> {
        let place = parts(family, key).and_then(|(place, ..)| place);
        for entry in entries(self.memory, execution, place, |state| {
            state == LabelState::Ready
        }) {
            if self.view.get(family, &entry)?.is_none() {
                self.problem(
                    || row_name(family, key),
                    "the execution is missing from the index of one of its labels",
                );
            }
        }
        Ok(())
    }

    /// Checks that a label index entry belongs to an execution.
    pub(super) fn label_entry(&mut self, in_family: Family, key: &[u8]) -> Result<(), Fault> {
        self.count("label index entries");
        let mut belongs = false;
        if let Some((place, tenant, rest)) = parts(in_family, key)
            && let Some(Ok(id)) = keys::read_label_entry(rest).map(ExecutionId::new)
        {
            let execution: Option<Execution> = match place {
                None => self.read(family(place), &keys::execution(tenant, &id))?,
                Some((class, bucket)) => {
                    let row = keys::final_execution(class, bucket, tenant, &id);
                    let done: Option<FinalExecution> = self.read(family(place), &row)?;
                    done.map(|done| done.execution)
                }
            };
            let own = execution.map(|found| entries(self.memory, &found, place, |_| true));
            belongs = own.is_some_and(|own| own.iter().any(|entry| entry == key));
        }
        if !belongs {
            let what = "the label index entry points to no execution with that label";
            self.problem(|| row_name(in_family, key), what);
        }
        Ok(())
    }
}

/// Splits a `live` or `history` key into its history bucket (if any), tenant and remainder.
fn parts(family: Family, key: &[u8]) -> Option<(Option<HistoryBucket>, TenantNo, &[u8])> {
    if family == Family::History {
        let found = HistoryKey::read(key)?;
        let place = (RetentionClass(*key.first()?), found.bucket);
        return Some((Some(place), found.tenant, found.rest));
    }
    let (tenant, rest) = key.get(1..)?.split_first_chunk()?;
    Some((None, TenantNo(u32::from_be_bytes(*tenant)), rest))
}
