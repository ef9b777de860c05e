//! Models deleting a tenant, one object at a time.

use super::admin::wrote;
use super::{
    ByTenantAndName, CommandResult, DAYS_90, HistoryRow, KeyLimits, Model, check_revision,
    class_bucket, history_key,
};
use punctual_base::ids::OperationId;
use punctual_model::circuit_breaker::BrakeScope;
use punctual_model::command::admin::{
    AdminCommand, DeleteTenant, PauseScope, PutTenant, PutThrottle, SetPause,
};
use punctual_model::command::control::{ControlCommand, ControlRefusal};
use punctual_model::command::executions::{CancelExecution, CancelMode};
use punctual_model::command::operations::OperationCommand;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::command::schedules::DeleteSchedule;
use punctual_model::command::{Actor, Command, Expect};
use punctual_model::operation::{OperationState, TenantDeletion};
use punctual_model::policy::PauseInfo;

/// Returns the tenant's first object at or after the key `cursor`, wrapping around if needed, and sets `cursor` to its
/// key.
fn next<'a, T>(
    all: &'a ByTenantAndName<T>,
    tag: u8,
    no: u32,
    cursor: &mut Vec<u8>,
) -> Option<&'a T> {
    let own = all.iter().filter(|(name, _)| name.0 == no);
    let keyed = own.map(|(name, thing)| {
        (
            [&[tag], &no.to_be_bytes()[..], name.1.as_bytes()].concat(),
            thing,
        )
    });
    let (key, thing) = keyed.min_by_key(|(key, _)| *key < *cursor)?;
    *cursor = key;
    Some(thing)
}

impl Model {
    pub(super) fn is_open_to(&self, command: &Command) -> Result<(), Refusal> {
        let no = match command {
            _ if self.caller.actor == Actor::Leader => 0,
            Command::Operation(OperationCommand::Steer(_)) => 0,
            Command::Control(ControlCommand::Force(c)) => {
                return self.is_open_to(&c.write.command());
            }
            Command::Admin(
                AdminCommand::PutTenant(PutTenant { tenant, .. })
                | AdminCommand::SetPause(SetPause {
                    scope: PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. },
                    ..
                })
                | AdminCommand::PutThrottle(PutThrottle {
                    scope: PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. },
                    ..
                }),
            ) => self.tenant(tenant).unwrap_or(0),
            _ => self.scope(command),
        };
        match self.tenants.get(&no).and_then(|row| row.deletion) {
            Some(operation) => Err(Refusal::TenantDeleting { operation }),
            None => Ok(()),
        }
    }

    pub(super) fn delete_tenant(&mut self, command: &DeleteTenant) -> CommandResult {
        let no = self.tenant(&command.tenant)?;
        match self.tenants[&no].deletion {
            _ if no == 1 => return Err(Refusal::Protected),
            Some(id) => return wrote(Written::Existing, id.0),
            None => check_revision(command.expect, Some(self.tenants[&no].revision))?,
        }
        if let Some(name) = self
            .control
            .resources
            .keys()
            .find(|name| name.tenant() == Some(command.tenant.as_str()))
        {
            return Err(ControlRefusal::TenantManaged(name.clone()).into());
        }
        let all = self.schedules.keys().chain(self.open.keys());
        let matched = all.filter(|name| name.0 == no).count() as u64;
        self.begin_operation(&crate::tenant_deletion::operation(command, matched))?;
        let id = OperationId(self.revision());
        let row = self.tenants.get_mut(&no).expect("there");
        (row.deletion, row.revision) = (Some(id), id.0);
        let paused = row.paused.replace(PauseInfo {
            by: self.caller.actor.as_str().to_owned(),
            reason: Some(format!("operation {id} deletes the tenant")),
            since: self.now,
            until: None,
        });
        self.operations.get_mut(&id).expect("there").deletion = Some(TenantDeletion {
            tenant: command.tenant.clone(),
            hold_until: self.now.plus(command.hold),
            paused,
        });
        self.audit(0, "tenant.delete", command.tenant.to_string());
        wrote(Written::Created, id.0)
    }

    /// Restores a tenant after its deletion was aborted.
    pub(super) fn keep_tenant(&mut self, id: OperationId) {
        let (operation, revision) = (self.operations[&id].clone(), self.revision());
        if let Some(deletion) = operation.deletion {
            let row = self.tenants.get_mut(&operation.tenant.0).expect("there");
            (row.deletion, row.paused, row.revision) = (None, deletion.paused, revision);
        }
    }

    pub(super) fn step_deletion(&mut self, id: OperationId) -> CommandResult {
        let mut row = self.operations[&id].clone();
        let (no, deletion) = (row.tenant.0, row.deletion.clone().expect("a deletion"));
        if self.now < deletion.hold_until {
            return Err(Refusal::Superseded);
        }
        self.operations.retain(|_, other| other.tenant.0 != no);
        let most = row.spec.rate / 10;
        let done = (0..most)
            .take_while(|_| self.remove_one(no, &mut row.cursor))
            .count() as u32;
        if done < most {
            let name = deletion.tenant;
            self.tenants.remove(&no);
            self.calendars.retain(|name, _| name.0 != no);
            self.channels.retain(|name, _| name.0.0 != no);
            self.cluster.troubled.retain(|(tenant, _)| tenant.0 != no);
            self.breakers.retain(
                |scope, _| !matches!(scope, BrakeScope::Key { tenant, .. } if *tenant == name),
            );
            self.throttles.retain(|scope, _| !matches!(scope, PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. } if *tenant == name));
            self.audit(0, "tenant.removed", name.to_string());
            let mut key = history_key(DAYS_90, class_bucket(DAYS_90, self.now), 0, b'T');
            key.extend(no.to_be_bytes());
            self.history.insert(key, HistoryRow::DeletedTenant(name));
            row.state = OperationState::Done { at: self.now };
        }
        row.steps += 1;
        row.done += u64::from(done);
        self.operations.insert(id, row);
        Ok(Outcome::Processed { done })
    }

    fn remove_one(&mut self, no: u32, cursor: &mut Vec<u8>) -> bool {
        let (tenant, expect) = (self.tenants[&no].id.clone(), Expect::Any);
        let is_history = |key: &&Vec<u8>| {
            let bucket = u32::from_be_bytes(key[1..5].try_into().expect("a bucket"));
            key[5..9] == no.to_be_bytes()
                && key[9] != b'A'
                && self.is_kept(key[0], bucket)
                && (cursor.first() > Some(&9) || **key >= *cursor)
        };
        let history = self.history.keys().find(is_history).cloned();
        if let Some(planned) = next(&self.schedules, b'S', no, cursor) {
            let id = planned.row.id.clone();
            let _or_later = self.delete_schedule(&DeleteSchedule::new(tenant, id, expect));
        } else if let Some(open) = next(&self.open, b'E', no, cursor) {
            let (id, mode) = (open.row.id.clone(), CancelMode::Now);
            self.cancel(&CancelExecution {
                tenant,
                id,
                mode,
                expect,
            })
            .expect("it is open");
        } else if let Some(key) = self.limits.iter().find_map(|(key, row)| {
            (key.0 == no && *row != KeyLimits::default()).then(|| key.clone())
        }) {
            self.limits.remove(&key);
        } else if let Some(key) = self.remove_group_row(no) {
            *cursor = key;
        } else if let Some(key) = history {
            if let Some(HistoryRow::Final(done)) = self.erase(&key) {
                self.chosen.remove(&(no, done.execution.id.to_string()));
            }
            *cursor = key;
        } else {
            return false;
        }
        true
    }
}
