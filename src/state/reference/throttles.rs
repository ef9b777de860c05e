//! Models throttles (extra limits), ramps (rate limits that rise after a pause), and the slots of concurrency keys.

use super::admin::wrote;
use super::retries::take;
use super::{CommandResult, KeyLimits, Model};
use punctual_base::ids::Revision;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::{PauseScope, PromoteParked, PutThrottle, SetPause};
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::execution::Execution;
use punctual_model::policy::RateLimit;
use punctual_model::throttle::{Ramp, Throttle};

impl Model {
    pub(super) fn audit_scope(&mut self, scope: &PauseScope, verb: &str) {
        let (owner, noun, target) = match scope {
            PauseScope::Cluster => (0, "cluster", "cluster".to_owned()),
            PauseScope::Tenant(id) => (0, "tenant", id.to_string()),
            PauseScope::Queue(id) => (0, "queue", id.to_string()),
            PauseScope::Kind(kind) => (0, "kind", kind.to_string()),
            PauseScope::Key { tenant, key } => (
                self.tenant(tenant).expect("there"),
                "key",
                format!("{tenant}/{key}"),
            ),
        };
        self.audit(owner, &format!("{noun}.{verb}"), target);
    }

    /// Applies `change` to a scope's throttle, and returns whether the effective throttle or ramp changed.
    fn change_throttle(&mut self, scope: &PauseScope, change: impl Fn(&mut Throttle)) -> bool {
        let now = self.now;
        let mut row = self
            .throttles
            .get(scope)
            .cloned()
            .unwrap_or(Throttle::new(scope.clone()));
        row.spec
            .take_if(|spec| spec.until.is_some_and(|until| until <= now));
        row.ramp.take_if(|ramp| ramp.until <= now);
        let before = (row.spec, row.ramp);
        change(&mut row);
        if before == (row.spec, row.ramp) {
            return false;
        }
        self.throttles.insert(scope.clone(), row);
        self.throttles.retain(|_, row| !row.is_over(now));
        true
    }

    pub(super) fn put_throttle(&mut self, command: &PutThrottle) -> CommandResult {
        self.pause_of(&command.scope)?;
        let is_changed = self.change_throttle(&command.scope, |row| {
            let [old, new] = [row.spec, command.spec].map(|spec| spec?.rate);
            row.rate_tat_ns *= u64::from(old == new);
            row.spec = command.spec;
            row.ramp.take_if(|_| command.spec.is_none());
        });
        if !is_changed {
            return wrote(Written::Unchanged, Revision::default());
        }
        self.audit_scope(&command.scope, "throttle");
        wrote(Written::Updated, self.revision())
    }

    pub(super) fn set_ramp(&mut self, command: &SetPause, from: Option<Timestamp>) -> bool {
        let ramp = from.and_then(|from| {
            Some(Ramp {
                from,
                until: from.plus(command.ramp?),
            })
        });
        self.change_throttle(&command.scope, |row| {
            (row.ramp, row.ramp_tat_ns) = (ramp, 0)
        })
    }

    pub(super) fn promote_parked(&mut self, command: &PromoteParked) -> Outcome {
        if let Ok(tenant) = self.tenant(&command.tenant) {
            let free = self.free_slots(tenant, &command.key);
            self.promote(tenant, &command.key, free, 100);
        }
        Outcome::Done
    }

    pub(super) fn is_in(&self, scope: &PauseScope, row: &Execution) -> bool {
        match scope {
            PauseScope::Cluster => true,
            PauseScope::Tenant(id) => self.tenant(id) == Ok(row.tenant.0),
            PauseScope::Queue(id) => self.queue(id) == Some(row.queue.0),
            PauseScope::Kind(kind) => *kind == row.template.kind,
            PauseScope::Key { tenant, key } => {
                self.tenant(tenant) == Ok(row.tenant.0)
                    && row.template.concurrency_key.as_ref() == Some(key)
            }
        }
    }

    pub(super) fn is_throttle_full(&self, throttle: &Throttle, row: &Execution) -> bool {
        let (spec, scope) = (throttle.spec_at(self.now), &throttle.scope);
        let leased = self
            .open
            .values()
            .filter(|open| open.lease.is_some() && self.is_in(scope, &open.row));
        spec.and_then(|spec| spec.max_leased)
            .is_some_and(|max| match scope {
                PauseScope::Kind(_) => false,
                PauseScope::Key { .. } => self.is_key_full(row, Some(max as u32)),
                _ => leased.count() as u64 >= max,
            })
    }

    /// Returns the execution's throttles as they would be after a grant, or `None` if one blocks it.
    pub(super) fn pass_throttles(&self, row: &Execution) -> Option<Vec<Throttle>> {
        let now = self.now;
        let pass = |mut throttle: Throttle| {
            let spec = throttle.spec_at(now);
            let is_full = self.is_throttle_full(&throttle, row);
            if let Some(rate) = spec.and_then(|spec| spec.rate) {
                throttle.rate_tat_ns = take(&rate, throttle.rate_tat_ns, now).ok()?;
            }
            if let Some(Ramp { from, until }) = throttle.ramp_at(now) {
                let count = 2_u32.pow((12 * now.since(from).0 / until.since(from).0) as u32);
                let rate = RateLimit {
                    count,
                    per: Millis(1_000),
                    burst: count / 10 + 1,
                };
                throttle.ramp_tat_ns = take(&rate, throttle.ramp_tat_ns, now).ok()?;
            }
            (!is_full).then_some(throttle)
        };
        let over = self
            .throttles
            .values()
            .filter(|throttle| self.is_in(&throttle.scope, row));
        over.cloned().map(pass).collect()
    }

    pub(super) fn limits_of(&self, row: &Execution) -> KeyLimits {
        let key = row.template.concurrency_key.clone();
        key.and_then(|key| self.limits.get(&(row.tenant.0, key)).cloned())
            .unwrap_or_default()
    }

    pub(super) fn used_slots(&self, tenant: u32, key: &str) -> u32 {
        let leased = self
            .open
            .values()
            .filter(|open| open.lease.is_some() && open.row.tenant.0 == tenant);
        let of_key = leased
            .map(|open| &open.row.template)
            .filter(|work| work.concurrency_key.as_deref() == Some(key));
        of_key.map(|work| work.key_slots.unwrap_or(1)).sum()
    }

    pub(super) fn is_key_full(&self, row: &Execution, max: Option<u32>) -> bool {
        let limited = row.template.concurrency_key.as_ref().zip(max);
        limited.is_some_and(|(key, max)| {
            self.used_slots(row.tenant.0, key) + self.limits_of(row).reserved.max(1) > max
        })
    }

    /// Returns the limit of the execution's concurrency key, or else its queue's `max_leased_per_key`.
    pub(super) fn key_limit(&self, row: &Execution) -> Option<u32> {
        self.limits_of(row)
            .max_leased
            .or(self.queues[&row.queue.0].spec.max_leased_per_key)
    }

    /// Returns the execution's limiter under `rate_per_key` as it would be after a grant, or until when it blocks.
    pub(super) fn pass_key_rate(
        &self,
        row: &Execution,
    ) -> Result<Option<(String, u64)>, Timestamp> {
        let rate = self.queues[&row.queue.0].spec.rate_per_key;
        let rate = rate.filter(|_| self.limits_of(row).rate.is_none());
        let Some((rate, key)) = rate.zip(row.template.concurrency_key.as_ref()) else {
            return Ok(None);
        };
        let name = format!("{:?}", (row.tenant, row.queue, rate, key));
        let before = self.key_rates.get(&name).copied().unwrap_or(0);
        Ok(Some((name, take(&rate, before, self.now)?)))
    }

    pub(super) fn parks(&self, row: &Execution) -> bool {
        self.is_key_full(row, self.limits_of(row).max_leased)
            && self.queues[&row.queue.0].spec.ageing.is_none()
    }

    /// Reserves key slots if too few are free, and returns whether the execution must wait for them.
    pub(super) fn reserve(&mut self, row: &Execution) -> bool {
        let Some(key) = row.template.concurrency_key.clone() else {
            return false;
        };
        let (used, slots) = (
            self.used_slots(row.tenant.0, &key),
            row.template.key_slots.unwrap_or(1),
        );
        let scope = PauseScope::Key {
            tenant: self.tenants[&row.tenant.0].id.clone(),
            key: key.clone(),
        };
        let throttle = self
            .throttles
            .get(&scope)
            .and_then(|throttle| throttle.spec_at(self.now)?.max_leased);
        let mut limits = throttle
            .into_iter()
            .chain(self.key_limit(row).map(u64::from));
        let waits = used > 0 && limits.any(|max| u64::from(used + slots) > max);
        self.limits.entry((row.tenant.0, key)).or_default().reserved = slots * u32::from(waits);
        waits
    }

    /// Returns how many slots of the concurrency key become available to waiting executions when this execution's lease
    /// ends.
    pub(super) fn release_slots(&mut self, row: &Execution) -> u32 {
        if self.limits_of(row).reserved == 0 {
            return row.template.key_slots.unwrap_or(1);
        }
        let key = row
            .template
            .concurrency_key
            .clone()
            .expect("reserved at a key");
        if self.used_slots(row.tenant.0, &key) == 0 {
            self.limits.entry((row.tenant.0, key)).or_default().reserved = 0;
        }
        0
    }
}
