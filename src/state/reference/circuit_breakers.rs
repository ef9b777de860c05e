//! Models circuit breakers.

use super::admin::wrote;
use super::leases::LeaseEnd;
use super::retries::take;
use super::{CommandResult, Model};
use crate::notifications::{EventDetails, EventSubject};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::circuit_breaker::{Brake, BrakeScope, Slowed};
use punctual_model::command::admin::PutBrake;
use punctual_model::command::outcome::{Refusal, Written};
use punctual_model::execution::{AttemptOutcome, Execution};
use punctual_model::notification::NoticeEvent;

impl Model {
    pub(super) fn put_breaker(&mut self, command: &PutBrake) -> CommandResult {
        let scope = command.scope.clone();
        let (owner, action, target) = match &scope {
            BrakeScope::Queue(id) => {
                self.queue(id).ok_or(Refusal::QueueNotFound)?;
                (0, "queue.brake", id.to_string())
            }
            BrakeScope::Kind(kind) => (0, "kind.brake", kind.to_string()),
            BrakeScope::Key { tenant, key } => {
                (self.tenant(tenant)?, "key.brake", format!("{tenant}/{key}"))
            }
        };
        let former = self.breakers.get(&scope);
        if former.map(|row| row.spec.clone()) == command.spec {
            return wrote(
                Written::Unchanged,
                former.map(|row| row.revision).unwrap_or_default(),
            );
        }
        let former = self.breakers.remove(&scope).and_then(|row| row.slowed);
        if let Some(spec) = command.spec.clone() {
            let slowed =
                (spec.is_manual || former.is_some()).then(|| self.engaged(spec.probe_every));
            let row = Brake {
                scope: scope.clone(),
                spec,
                revision: self.revision(),
                failures: 0,
                slowed,
                told: [].into(),
            };
            self.breakers.insert(scope, row);
        }
        self.audit(owner, action, target);
        wrote(Written::Updated, self.revision())
    }

    fn engaged(&self, probe_every: Millis) -> Slowed {
        Slowed {
            since: self.now,
            step: 0,
            step_at: self.now,
            rate_tat_ns: self.now.plus(probe_every).millis() as u64 * 1_000_000,
        }
    }

    pub(super) fn breakers_for(&self, row: &Execution) -> Vec<Brake> {
        let is_over = |brake: &&Brake| match &brake.scope {
            BrakeScope::Queue(id) => self.queue(id) == Some(row.queue.0),
            BrakeScope::Kind(kind) => *kind == row.template.kind,
            BrakeScope::Key { tenant, key } => {
                self.tenant(tenant) == Ok(row.tenant.0)
                    && row.template.concurrency_key.as_ref() == Some(key)
            }
        };
        self.breakers.values().filter(is_over).cloned().collect()
    }

    /// Returns the execution's circuit breakers as they would be after a grant, or the scope of the first that blocks
    /// it.
    pub(super) fn pass_breakers(&self, row: &Execution) -> Result<Vec<Brake>, BrakeScope> {
        let mut all = self.breakers_for(row);
        for brake in &mut all {
            if let (Some(rate), Some(slowed)) = (brake.rate(), &mut brake.slowed) {
                slowed.rate_tat_ns =
                    take(&rate, slowed.rate_tat_ns, self.now).map_err(|_| brake.scope.clone())?;
            }
        }
        Ok(all)
    }

    /// Reports an attempt's outcome to the circuit breakers. Returns whether it is a failure that uses up no attempt.
    pub(super) fn report_to_breakers(
        &mut self,
        row: &Execution,
        began: Timestamp,
        ending: &LeaseEnd,
    ) -> bool {
        let is_bad = ending.outcome == AttemptOutcome::AttemptTimeout
            || (ending.outcome == AttemptOutcome::Failed && ending.retryable);
        if row.cancel.is_some() || !(is_bad || ending.outcome == AttemptOutcome::Succeeded) {
            return false;
        }
        for brake in self.breakers_for(row) {
            if brake.slowed.is_none_or(|slowed| slowed.since < began) {
                self.update_breaker(brake, is_bad);
            }
        }
        let mut slowed = self
            .breakers_for(row)
            .into_iter()
            .filter_map(|brake| brake.slowed);
        is_bad
            && slowed.any(|slowed| slowed.step == 0 || slowed.since >= began)
            && row.template.retry.max_attempts != 1
            && row.spared < 100
    }

    fn update_breaker(&mut self, mut brake: Brake, is_bad: bool) {
        let (spec, was) = (brake.spec.clone(), brake.slowed);
        brake.failures = ((u128::from(brake.failures) * 2 + u128::from(is_bad))
            % 2_u128.pow(spec.window)) as u64;
        let (failed, of) = (brake.failures.count_ones(), spec.window);
        let next = |slowed: Slowed| Slowed {
            step: slowed.step + 1,
            step_at: self.now,
            rate_tat_ns: 0,
            ..slowed
        };
        match was {
            Some(Slowed { step: 0, .. }) if is_bad || spec.is_manual => {}
            Some(slowed @ Slowed { step: 0, .. }) => {
                (brake.failures, brake.slowed) = (0, Some(next(slowed)))
            }
            _ if is_bad && failed > spec.max_failed * of / 100 => {
                brake.slowed = Some(self.engaged(spec.probe_every))
            }
            Some(slowed)
                if !is_bad && slowed.step_at.plus(Millis(spec.ramp.0 / 12)) <= self.now =>
            {
                brake.slowed = Some(next(slowed)).filter(|next| next.step <= 12);
            }
            _ => {}
        }
        let news = match (was, brake.slowed) {
            (None, Some(_)) => Some((
                NoticeEvent::BrakeEngaged,
                EventDetails::Engaged { failed, of },
            )),
            (Some(_), None) => Some((NoticeEvent::BrakeReleased, EventDetails::Released)),
            _ => None,
        };
        if let (Some((event, news)), Some(notify)) = (news, spec.notify) {
            let tenant = match &brake.scope {
                BrakeScope::Key { tenant, .. } => self.tenant(tenant).expect("there"),
                _ => 1,
            };
            let subject = EventSubject::Breaker(punctual_base::ids::TenantNo(tenant), &brake.scope);
            self.send_notifications(
                Some(&notify),
                &[event],
                subject,
                &news,
                Some(&mut brake.told),
            );
        }
        self.breakers.insert(brake.scope.clone(), brake);
    }
}
