//! Approves, rejects and applies a stored plan.
//!
//! Invariant: a plan's progress is kept only in the replicated state. So after a lost response or a leader change, the
//! client simply repeats the request.

use std::sync::Arc;

use super::native_resources::{self, plan_item};
use super::rollout::{self, RolloutAction};
use super::{as_leader, hidden_from_approver, may_change, repairs, responses};
use punctual_api::Api;
use punctual_api::access::principal_name;
use punctual_api::actions::{ROUNDS, WriteContext};
use punctual_api::request::Call;
use punctual_base::time::Millis;
use punctual_manifest::with_resource_name;
use punctual_model::command::control::{
    ControlRefusal, PlanItem, PlanReview, ReviewPlan, StepPlan,
};
use punctual_model::command::outcome::Refusal;
use punctual_model::control::{ChangePlan, PlanStatus, ResourceName};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan_status;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

/// Time after which an apply request stops and reports its progress. It is well below the timeouts of clients and of
/// request forwarding.
const APPLY_TIME_LIMIT: Millis = Millis::secs(5);

/// Delay before responding that the current group of changes is still being rolled out, because clients repeat the
/// request at once.
const WAVE_PAUSE: Millis = Millis(250);

/// A request to approve, reject, reopen or apply one plan.
pub(crate) struct PlanActionRequest<'a> {
    api: &'a Arc<Api>,
    call: &'a Call,
    purpose: WriteContext,
    hash: String,
}

impl<'a> PlanActionRequest<'a> {
    pub(crate) fn of(api: &'a Arc<Api>, call: &'a Call) -> Result<Self, Error> {
        let body: wire::PlanDecision = call.body()?;
        let purpose = WriteContext::unkeyed(call.reason(body.reason)?);
        if responses::plan_row(api.state(call).registry(), call.part("plan"))?
            .frozen
            .hash
            != body.plan_hash
        {
            let detail = "plan_hash is not the hash of this plan; give all 64 digits of the plan that you reviewed. `punctual plans get ID` prints its changes and its hash";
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
        responses::plan_row(self.api.state(self.call).registry(), &self.hash)
    }

    pub(crate) async fn record(&self, review: PlanReview) -> Result<(), Error> {
        let command = ReviewPlan {
            hash: self.hash.clone(),
            review,
        };
        match self
            .api
            .submit(self.call, &self.purpose, command.into())
            .await?
        {
            Ok(_) => Ok(()),
            Err(Refusal::Control(ControlRefusal::Status(_))) => Err(responses::plan_status_error(
                &self.plan()?,
                self.api.leader.now(),
            )),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Runs `read` on the plan in a blocking thread.
    async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Call, ResourceRegistry<'_>, &ChangePlan) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (call, plan) = (self.call.clone(), self.plan()?);
        let work = move |api: &Api| match &call.dry_run {
            Some(copy) => read(&call, copy.read().registry(), &plan),
            None => read(
                &call,
                ResourceRegistry(api.replica.view().0.as_ref()),
                &plan,
            ),
        };
        self.api.long_read(work).await
    }

    pub(crate) async fn approve(&self) -> Result<(), Error> {
        if !self.call.rights.sees_payloads() {
            self.inspect(|call, registry, plan| {
                let changes = registry.changes(plan)?;
                let hidden = changes
                    .iter()
                    .find(|it| responses::has_hidden_fields(&call.rights, it));
                hidden.map_or(Ok(()), |change| Err(hidden_from_approver(&change.name)))
            })
            .await?;
        }
        self.refresh().await?;
        self.record(PlanReview::Approve(principal_name(self.call)))
            .await
    }

    pub(crate) async fn reopen(&self) -> Result<(), Error> {
        let (plan, by, actor) = (
            self.plan()?,
            principal_name(self.call),
            self.call.actor.as_str(),
        );
        let Some(rejection) = &plan.rejected else {
            return Ok(());
        };
        // A token that is limited to some tenants must not undo a rejection by an operator of the whole cluster.
        let is_own =
            plan_status::is_stopped(&plan) || [by.as_str(), actor].contains(&rejection.by.as_str());
        if plan_status::may_reopen(&plan, &by, actor).is_err()
            || !(is_own || self.call.rights.is_unscoped())
        {
            let detail = format!(
                "the rejected plan can be reopened only by {}, or by an approver for the whole cluster who is not the plan's author",
                rejection.by
            );
            return Err(Error::new(Code::Forbidden, detail));
        }
        self.record(PlanReview::Reopen(by)).await
    }

    /// Rejects the plan with this hash on behalf of the cluster, because too many of the changes rolled out so far have
    /// failed.
    async fn stop(&self, hash: String, why: String) -> Result<(), Error> {
        let (call, review) = (as_leader(self.call), PlanReview::Reject);
        let (purpose, command) = (
            WriteContext::unkeyed(Some(why)),
            ReviewPlan { hash, review },
        );
        self.api
            .submit(&call, &purpose, command.into())
            .await
            .map(drop)
    }

    /// Checks that the resources of the remaining changes are unchanged since planning, and evaluates the policies
    /// again. Records the result if it differs from the stored one.
    pub(crate) async fn refresh(&self) -> Result<(), Error> {
        for _ in 0..ROUNDS {
            let (hash, copy) = (self.hash.clone(), self.call.dry_run.clone());
            let news = self.api.long_read(move |api| {
                let now = api.leader.now();
                let checker = native_resources::checker(api, now)?;
                let copy = copy.map_or_else(|| api.replica.dry_run().map(Arc::new), Ok)?;
                let reader = copy.read();
                let registry = reader.registry();
                let plan = responses::plan_row(registry, &hash)?;
                if plan_status::closed(&plan, now).is_some() {
                    return Ok(None);
                }
                let changes = registry.changes(&plan)?;
                if let Some(name) = registry.first_stale(
                    &reader,
                    changes.get(plan.applied as usize..).unwrap_or_default(),
                )? {
                    return Ok(Some(PlanReview::Stale(name)));
                }
                let evaluation = repairs::evaluate(
                    &checker,
                    &reader,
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
        let end = api
            .runtime
            .clock()
            .monotonic()
            .0
            .saturating_add(APPLY_TIME_LIMIT.0);
        let (mut reached, mut fruitless) = (0, 0);
        while fruitless <= 2 * ROUNDS {
            let (plan, now) = (self.plan()?, api.leader.now());
            match plan_status::status(&plan, now) {
                PlanStatus::Succeeded => return Ok(()),
                PlanStatus::Applying if api.runtime.clock().monotonic().0 > end => return Ok(()),
                PlanStatus::Approved | PlanStatus::Applying => {}
                _ => return Err(responses::plan_status_error(&plan, now)),
            }
            fruitless = if plan.applied > reached {
                0
            } else {
                fruitless + 1
            };
            reached = plan.applied;
            let next = match plan.applied == 0 || plan.evaluation.waves.is_some() {
                true => {
                    self.inspect(move |_, registry, plan| rollout::next(registry, plan, now))
                        .await?
                }
                false => RolloutAction::Apply(usize::MAX),
            };
            match next {
                RolloutAction::Apply(max) => self.step(plan, max).await?,
                RolloutAction::Stop(hash, why) => self.stop(hash, why).await?,
                RolloutAction::Wait => {
                    tokio::time::sleep(WAVE_PAUSE.to_duration()).await;
                    return Ok(());
                }
            }
        }
        let detail = format!(
            "the plan stopped after {reached} changes, because other requests kept modifying the next object; apply the plan again to continue"
        );
        Err(Error::new(Code::Contended, detail))
    }

    async fn step(&self, plan: ChangePlan, max: usize) -> Result<(), Error> {
        let (api, call, seen) = (self.api, self.call.clone(), plan.applied);
        let (first, items) = api
            .long_read(move |api| next_items(api, &call, &plan, max))
            .await?;
        if items.is_empty() {
            let due = native_resources::schedule(&api.state(self.call), &first)?;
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
        let submitted = api.submit(self.call, &self.purpose, command.into()).await;
        match submitted.map_err(|error| match error.code {
            Code::TooManyRequests => stopped(&first, seen, error),
            _ => error,
        })? {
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
    with_resource_name(name, Error { detail, ..error })
}

/// Returns the next resource that the plan changes, and the writes for up to `max` changes from there. There are no
/// writes if that resource is a schedule with a due run, which must be processed first.
fn next_items(
    api: &Api,
    call: &Call,
    plan: &ChangePlan,
    max: usize,
) -> Result<(ResourceName, Vec<PlanItem>), Error> {
    let changes = api.state(call).registry().part_from(plan, plan.applied)?;
    let first = changes.first().ok_or(Refusal::Superseded)?.name.clone();
    let mut items = Vec::new();
    for change in changes.iter().take(max) {
        match plan_item(api, call, change) {
            Ok(Some(item)) => items.push(item),
            Ok(None) => break,
            Err(error) => return Err(stopped(&change.name, plan.applied, error)),
        }
    }
    Ok((first, items))
}
