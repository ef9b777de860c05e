//! Admits writes to the definitions that every node keeps in memory. It inspects commands, so that endpoints, batches
//! and manifests are treated alike.
//!
//! Invariant: a write that frees memory is always admitted.

use std::collections::BTreeMap;

use bincode::Options;
use serde::Serialize;

use super::{MemoryBudget, Part, exhausted};
use crate::Api;
use crate::request::Call;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::rule::When;
use punctual_base::width;
use punctual_model::channel::Subscriber;
use punctual_model::command::admin::{AdminCommand, PauseScope};
use punctual_model::command::control::ControlCommand;
use punctual_model::command::schedules::{PutCalendar, ScheduleCommand};
use punctual_model::command::{Command, Envelope};
use punctual_state::circuit_breakers;
use punctual_state::memory::MemoryState;
use punctual_validate::problem::Error;

/// How far operators' small definitions may exceed their part, so that tenants cannot block them.
const OPERATOR_RESERVE_PERCENT: usize = 25;
/// The largest addition that may use the operators' reserve.
const SMALL_BYTES: usize = 1_024;
/// An existing definition may always grow to this length, so that a limit or a pause can always be set.
const FREE_BYTES: usize = 256;
/// The length counted for the first follower of a parent schedule, besides their names.
const PARENT_BYTES: usize = 256;

/// Whose definitions grow (`None`: the operators'), and by how many encoded bytes.
type Growth = (Option<TenantNo>, usize);

fn length(value: &impl Serialize) -> usize {
    bincode::options()
        .serialized_size(value)
        .map_or(0, width::to_usize)
}

fn replacing<T: Serialize>(owner: Option<TenantNo>, stored: Option<&T>, new: &T) -> Option<Growth> {
    let (before, after) = (stored.map(length), length(new));
    let grows = before.is_none_or(|before| after > before.max(FREE_BYTES));
    grows.then(|| (owner, after - before.unwrap_or(0)))
}

fn admin_growth(state: &MemoryState, command: &AdminCommand) -> Option<Growth> {
    let number = |name: &TenantId| state.tenant_numbers.get(name).copied();
    let tenant = |name| state.tenants.get(&number(name)?);
    let queue = |name: &str| state.queues.get(state.queue_numbers.get(name)?);
    match command {
        AdminCommand::PutTenant(put) => {
            replacing(None, tenant(&put.tenant).map(|it| &it.spec), &put.spec)
        }
        AdminCommand::PutQueue(put) => {
            let row = queue(put.queue.as_str());
            replacing(
                row.and_then(|it| it.created_by),
                row.map(|it| &it.spec),
                &put.spec,
            )
        }
        AdminCommand::PutSubscription(put) => match &put.subscriber {
            Subscriber::Tenant(name) => replacing(None, Some(&tenant(name)?.notify), &put.notify),
            Subscriber::Queue(name) => {
                let row = queue(name.as_str())?;
                replacing(row.created_by, Some(&row.notify), &put.notify)
            }
        },
        AdminCommand::PutChannel(put) => {
            let owner = number(&put.tenant);
            let row = state.channels.get(&(owner?, put.id.clone()));
            replacing(
                owner,
                row.map(|it| &it.definition),
                put.definition.as_ref()?,
            )
        }
        AdminCommand::PutBrake(put) => {
            let stored = state.breakers.get(&put.scope).map(|it| &it.spec);
            replacing(
                circuit_breakers::owner(state, &put.scope),
                stored,
                put.spec.as_ref()?,
            )
        }
        AdminCommand::PutKey(put) if put.max_leased.is_some() || put.rate.is_some() => {
            let owner = number(&put.tenant);
            let is_new = !state.keys.contains_key(&(owner?, put.key.clone()));
            is_new.then_some((owner, put.key.len()))
        }
        AdminCommand::SetPause(set) => {
            let (PauseScope::Key { tenant, key }, Some(pause)) = (&set.scope, &set.pause) else {
                return None;
            };
            let owner = number(tenant);
            match state.keys.get(&(owner?, key.clone())) {
                Some(row) => replacing(owner, Some(&row.paused.as_deref()), &Some(pause)),
                None => Some((owner, key.len() + length(pause))),
            }
        }
        _ => None,
    }
}

/// A calendar keeps its earlier versions, so every change adds its whole length.
fn calendar_growth(state: &MemoryState, put: &PutCalendar) -> Option<Growth> {
    let (owner, spec) = (*state.tenant_numbers.get(&put.tenant)?, put.spec.as_ref()?);
    let own = state.calendar_data.calendars.get(&owner);
    let latest = own.and_then(|it| it.get(&put.id)?.versions.first());
    let is_free = latest.is_some_and(|it| it.spec == *spec || length(spec) <= FREE_BYTES);
    (!is_free).then(|| (Some(owner), length(spec)))
}

fn reserve_percent(call: &Call, bytes: usize) -> usize {
    match call.rights.share.is_none() && bytes <= SMALL_BYTES {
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
        let Some(budget) = api.leader.budget().filter(|_| !self.0.is_empty()) else {
            return Ok(());
        };
        let state = api.state(call);
        budget
            .state
            .check_definitions(&state, &self.0)
            .map_err(|owner| {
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
                error
            })
    }
}

impl Api {
    /// Rejects all of `commands` unless their definitions fit.
    pub(crate) fn admit_definitions(
        &self,
        call: &Call,
        commands: &[Envelope],
    ) -> Result<(), Error> {
        let Some(budget) = self.leader.budget() else {
            return Ok(());
        };
        self.growth(call, commands)
            .into_iter()
            .try_for_each(|growth| self.admit_growth(budget, call, growth))
    }

    /// Admits a new token. This is checked by endpoint, because signing in and rotating a secret use the same command.
    pub(super) fn admit_token(&self, budget: &MemoryBudget, call: &Call) -> Result<(), Error> {
        let bytes = call.request.body.len();
        let tenant = call
            .rights
            .share
            .as_deref()
            .and_then(|it| it.split(',').next());
        let owner = match tenant {
            None if bytes <= SMALL_BYTES => return Ok(()),
            None => None,
            Some(name) => self.replica.memory().tenant_numbers.get(name).copied(),
        };
        self.admit_growth(budget, call, (owner, bytes))
    }

    fn admit_growth(
        &self,
        budget: &MemoryBudget,
        call: &Call,
        (owner, bytes): Growth,
    ) -> Result<(), Error> {
        let reserve = reserve_percent(call, bytes);
        match budget
            .state
            .admit_definition(&self.replica.memory(), owner, bytes, reserve)
        {
            true => Ok(()),
            false => Err(exhausted(Part::Definitions)),
        }
    }

    fn growth(&self, call: &Call, commands: &[Envelope]) -> Vec<Growth> {
        let mut all = Vec::new();
        for envelope in commands {
            self.add_growth(call, &envelope.command, &mut all);
        }
        all
    }

    /// Ordinary jobs and schedules do not wait for the state's lock here.
    fn add_growth(&self, call: &Call, command: &Command, all: &mut Vec<Growth>) {
        match command {
            Command::Admin(it) => all.extend(admin_growth(&self.state(call), it)),
            Command::Schedule(ScheduleCommand::PutCalendar(it)) => {
                all.extend(calendar_growth(&self.state(call), it))
            }
            Command::Schedule(ScheduleCommand::Put(it)) => {
                all.extend(self.follower_growth(call, &it.tenant, &it.id, &it.spec.rule.when));
            }
            Command::Schedule(ScheduleCommand::Create(it)) => {
                for group in &it.groups {
                    all.extend(group.items.iter().filter_map(|item| {
                        let when = item.when.as_ref().unwrap_or(&group.spec.rule.when);
                        self.follower_growth(call, &it.tenant, &item.id, when)
                    }));
                }
            }
            Command::Control(ControlCommand::Force(it)) => {
                self.add_growth(call, &it.write.command(), all)
            }
            Command::Control(ControlCommand::Step(it)) => {
                for write in it.items.iter().flat_map(|item| &item.writes) {
                    self.add_growth(call, &write.command(), all);
                }
            }
            _ => {}
        }
    }

    fn follower_growth(
        &self,
        call: &Call,
        tenant: &TenantId,
        id: &ScheduleId,
        when: &When,
    ) -> Option<Growth> {
        let When::After {
            schedules: parents, ..
        } = when
        else {
            return None;
        };
        let state = self.state(call);
        let owner = *state.tenant_numbers.get(tenant)?;
        let added = |parent: &ScheduleId| match state.followers.get(&(owner, parent.clone())) {
            Some(row) if row.schedules.contains(id) => 0,
            Some(_) => length(id),
            None => PARENT_BYTES + length(parent) + length(id),
        };
        let bytes = parents.iter().map(added).sum();
        (bytes > 0).then_some((Some(owner), bytes))
    }
}
