//! Approves, rejects and applies a stored plan.
//!
//! Invariant: how far a plan got is in the log, and nothing of it here. So whoever lost an answer, or the leader, calls again.

use std::sync::Arc;

use super::planning::about;
use super::{may_change, native, shown};
use crate::Api;
use crate::actions::{Purpose, ROUNDS};
use crate::call::Call;
use crate::problem::{Code, Error};
use punctual_base::time::Millis;
use punctual_model::command::control::{
    ControlRefusal, PlanItem, PlanReview, ReviewPlan, StepPlan,
};
use punctual_model::command::outcome::Refusal;
use punctual_model::control::{ChangePlan, PlanStatus, ResourceName};
use punctual_state::desired::gate;
use punctual_wire as wire;

/// After so long a call answers how far it got: well inside the deadlines of clients and of forwarding.
const TURN: Millis = Millis::secs(5);

/// A call about one plan.
pub(crate) struct Decision<'a> {
    api: &'a Arc<Api>,
    call: &'a Call,
    purpose: Purpose,
    hash: String,
}

impl<'a> Decision<'a> {
    pub(crate) fn of(api: &'a Arc<Api>, call: &'a Call) -> Result<Self, Error> {
        let body: wire::PlanDecision = call.body()?;
        let purpose = Purpose::unkeyed(call.reason(body.reason)?);
        if shown::plan_row(api.state(call).registry(), call.part("plan"))?
            .frozen
            .hash
            != body.plan_hash
        {
            let detail = "plan_hash is not the hash of this plan; give all 64 digits of the plan that you reviewed";
            return Err(Error::new(Code::PlanHashMismatch, detail));
        }
        Ok(Self {
            api,
            call,
            purpose,
            hash: body.plan_hash,
        })
    }

    pub(crate) fn plan(&self) -> Result<ChangePlan, Error> {
        shown::plan_row(self.api.state(self.call).registry(), &self.hash)
    }

    pub(crate) async fn record(&self, review: PlanReview) -> Result<(), Error> {
        let command = ReviewPlan {
            hash: self.hash.clone(),
            review,
        };
        match self
            .api
            .carry(self.call, &self.purpose, command.into())
            .await?
        {
            Ok(_) => Ok(()),
            Err(Refusal::Control(ControlRefusal::Status(_))) => {
                Err(shown::refusal(&self.plan()?, self.api.leader.now()))
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Looks at the base of every change that is left, evaluates the policies, and records what is new.
    pub(crate) async fn refresh(&self) -> Result<(), Error> {
        for _ in 0..ROUNDS {
            let (hash, copy) = (self.hash.clone(), self.call.rehearsal.clone());
            let news = self.api.long_read(move |api| {
                let now = api.leader.now();
                let checker = api.checker(now)?;
                let copy = copy.map_or_else(|| api.replica.rehearsal().map(Arc::new), Ok)?;
                let reader = copy.read();
                let registry = reader.registry();
                let plan = shown::plan_row(registry, &hash)?;
                if gate::closed(&plan, now).is_some() {
                    return Ok(None);
                }
                let changes = registry.changes(&plan)?;
                if let Some(name) = registry.moved(
                    &reader,
                    changes.get(plan.applied as usize..).unwrap_or_default(),
                )? {
                    return Ok(Some(PlanReview::Stale(name)));
                }
                let evaluation = checker.evaluate(
                    registry,
                    &registry.state()?,
                    &plan.frozen.collection,
                    &changes,
                )?;
                Ok((evaluation != plan.evaluation).then_some(PlanReview::Evaluate(evaluation)))
            });
            let Some(review) = news.await? else {
                return Ok(());
            };
            match self.record(review).await {
                Err(error) if error.code == Code::PolicyMoved => {}
                other => return other,
            }
        }
        Err(ControlRefusal::PolicyMoved.into())
    }

    pub(crate) async fn apply(&self) -> Result<(), Error> {
        let (api, frozen) = (self.api, self.plan()?.frozen);
        may_change(self.call, &frozen.kinds)?;
        let _turn = api
            .locks
            .hold(format!("collection {}", frozen.collection))
            .await;
        self.refresh().await?;
        let end = api.runtime.clock().monotonic().0.saturating_add(TURN.0);
        let (mut reached, mut fruitless) = (0, 0);
        while fruitless <= 2 * ROUNDS {
            let (plan, now) = (self.plan()?, api.leader.now());
            match gate::status(&plan, now) {
                PlanStatus::Succeeded => return Ok(()),
                PlanStatus::Applying if api.runtime.clock().monotonic().0 > end => return Ok(()),
                PlanStatus::Approved | PlanStatus::Applying => {}
                _ => return Err(shown::refusal(&plan, now)),
            }
            fruitless = if plan.applied > reached {
                0
            } else {
                fruitless + 1
            };
            reached = plan.applied;
            self.step(plan).await?;
        }
        let detail = format!(
            "concurrent requests kept changing the next object; {reached} changes are applied, apply again for the rest"
        );
        Err(Error::new(Code::Contended, detail))
    }

    async fn step(&self, plan: ChangePlan) -> Result<(), Error> {
        let (api, call, seen) = (self.api, self.call.clone(), plan.applied);
        let (first, items) = api
            .long_read(move |api| api.next_items(&call, &plan))
            .await?;
        if items.is_empty() {
            let due = native::schedule(&api.state(self.call), &first)?;
            if let Some((row, _)) = due {
                api.leader.settle(row.tenant, row.id).await?;
            }
            return Ok(());
        }
        let command = StepPlan {
            hash: self.hash.clone(),
            seen,
            items,
        };
        match api.carry(self.call, &self.purpose, command.into()).await? {
            Ok(_) | Err(Refusal::Superseded) => Ok(()),
            Err(Refusal::Control(refusal)) if !matches!(refusal, ControlRefusal::Busy(_)) => {
                self.refresh().await
            }
            Err(refusal) => Err(stopped(&first, seen, refusal.into())),
        }
    }
}

fn stopped(name: &ResourceName, applied: u32, error: Error) -> Error {
    let detail = format!(
        "{}; the plan stopped there with {applied} changes applied, and can be applied again",
        error.detail
    );
    about(name, Error { detail, ..error })
}

impl Api {
    /// The resource that is next, and the items of a step from it on; none if something of it is due.
    fn next_items(
        &self,
        call: &Call,
        plan: &ChangePlan,
    ) -> Result<(ResourceName, Vec<PlanItem>), Error> {
        let changes = self.state(call).registry().part_from(plan, plan.applied)?;
        let first = changes.first().ok_or(Refusal::Superseded)?.name.clone();
        let mut items = Vec::new();
        for change in &changes {
            match self.plan_item(call, change) {
                Ok(Some(item)) => items.push(item),
                Ok(None) => break,
                Err(error) => return Err(stopped(&change.name, plan.applied, error)),
            }
        }
        Ok((first, items))
    }
}
