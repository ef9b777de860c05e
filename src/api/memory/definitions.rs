//! Admits writes to the definitions that every node keeps in memory. It inspects commands, so that endpoints, batches
//! and manifests are treated alike.
//!
//! Invariant: a write that frees memory is always admitted.

use std::collections::BTreeMap;

use super::{Part, exhausted};
use crate::Api;
use crate::request::Call;
use punctual_base::ids::TenantNo;
use punctual_budget::thresholds::SMALL_DEFINITION;
use punctual_model::command::Envelope;
use punctual_state::cost::{self, Growth};
use punctual_validate::problem::Error;

/// How far operators' small definitions may exceed their part, so that tenants cannot block them.
const OPERATOR_RESERVE_PERCENT: usize = 25;

fn reserve_percent(call: &Call, bytes: usize) -> usize {
    match call.rights.share.is_none() && bytes <= SMALL_DEFINITION {
        true => OPERATOR_RESERVE_PERCENT,
        false => 0,
    }
}

/// The owners whose definitions a plan increases, each with the reserve that all of these changes may use.
#[derive(Debug, Default)]
pub struct PlannedDefinitions(BTreeMap<Option<TenantNo>, usize>);

impl PlannedDefinitions {
    /// Call this before the dry run applies `commands`.
    pub fn add(&mut self, api: &Api, call: &Call, commands: &[Envelope]) {
        for (owner, bytes) in api.growth(call, commands) {
            let reserve = self.0.entry(owner).or_insert(OPERATOR_RESERVE_PERCENT);
            *reserve = reserve_percent(call, bytes).min(*reserve);
        }
    }

    /// Checks the state after the dry run.
    ///
    /// # Errors
    /// 429 if the definitions do not fit.
    pub fn check(&self, api: &Api, call: &Call) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let state = api.state(call);
        let Err(owner) = api.budget().state.check_definitions(&state, &self.0) else {
            return Ok(());
        };
        let what = match owner.and_then(|no| state.tenants.get(&no)) {
            Some(row) if call.rights.allows_tenant(row.id.as_str()) => {
                format!("definitions of tenant {}", row.id)
            }
            _ => "queues and tenants".to_owned(),
        };
        let mut error = exhausted(Part::Definitions);
        error.detail = format!(
            "the plan's {what} do not fit, and held deletions free no memory: {}",
            error.detail
        );
        Err(error)
    }
}

impl Api {
    /// Rejects all of `commands` unless their definitions fit.
    pub(crate) fn admit_definitions(
        &self,
        call: &Call,
        commands: &[Envelope],
    ) -> Result<(), Error> {
        self.growth(call, commands)
            .into_iter()
            .try_for_each(|growth| self.admit_growth(call, growth))
    }

    /// Admits a new token. This is checked by endpoint, because signing in and rotating a secret use the same command.
    pub(super) fn admit_token(&self, call: &Call) -> Result<(), Error> {
        let bytes = call.request.body.len();
        let tenant = call
            .rights
            .share
            .as_deref()
            .and_then(|it| it.split(',').next());
        let owner = match tenant {
            None if bytes <= SMALL_DEFINITION => return Ok(()),
            None => None,
            Some(name) => self.replica.memory().tenant_numbers.get(name).copied(),
        };
        self.admit_growth(call, (owner, bytes))
    }

    fn admit_growth(&self, call: &Call, (owner, bytes): Growth) -> Result<(), Error> {
        let reserve = reserve_percent(call, bytes);
        let usage = &self.budget().state;
        match usage.admit_definition(&self.replica.memory(), owner, bytes, reserve) {
            true => Ok(()),
            false => Err(exhausted(Part::Definitions)),
        }
    }

    fn growth(&self, call: &Call, commands: &[Envelope]) -> Vec<Growth> {
        let of = |it: &Envelope| cost::growth(&|| self.state(call), &it.command);
        commands.iter().flat_map(of).collect()
    }
}
