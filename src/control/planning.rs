//! Creates a plan from manifests, earlier versions or drift, and stores it.
//!
//! Invariant: every plan gets a dry run on a copy of the state. So a missing tenant, an exceeded quota or a rule with
//! no future occurrences is rejected before anybody approves the plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::native::{self, plan_item};
use super::{chains, grants, quota, repairs, retrying, rollout, shown};
use crate::review;
use punctual_api::Api;
use punctual_api::access::{Rights, person};
use punctual_api::actions::{Purpose, ROUNDS, unexpected};
use punctual_api::call::Call;
use punctual_base::feature;
use punctual_base::time::Millis;
use punctual_manifest::{Checker, about, check_name, inherited, note_below, wrong};
use punctual_model::command::Envelope;
use punctual_model::command::control::{ControlRefusal, ForceWrite, PutPlan, PutPlanPart};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::control::{ChangeAction, ChangePlan, PlanPart, ResourceName, Signed};
use punctual_state::control::Registry;
use punctual_state::desired::freeze::{freeze, size};
use punctual_state::desired::plan::{Planned, Present, Request, plan};
use punctual_state::desired::steps::AUTOMATIC;
use punctual_state::reader::Reader;
use punctual_state::rehearsal::Rehearsal;
use punctual_validate::issues::{At, Issues};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

const HOLD: Millis = Millis::days(1);
/// Number of a plan's parts that are submitted to the leader at once.
const PARTS_AT_ONCE: usize = 8;

/// The input from which a plan is created.
pub(crate) enum Source {
    Manifests(wire::CreatePlan),
    History(wire::CreateRollback),
    /// The observed state of the named resource, whose drift is to be accepted.
    Drift(String),
    /// The resources of a collection that have drifted or failed.
    Repairs(wire::FixDrift),
    /// The automatic repairs of this collection that wait for approval.
    HeldRepairs(String),
}

/// A validated [`PlanSource`].
#[derive(Default)]
struct Asked {
    request: Request,
    hold: Option<Millis>,
    source_ref: Option<String>,
    /// The index of each resource's manifest in the request body.
    places: BTreeMap<ResourceName, usize>,
}

impl Asked {
    fn of(
        source: &Source,
        rights: &Rights,
        reader: &Reader<'_>,
        checker: &Checker,
    ) -> Result<Self, Error> {
        let registry = reader.registry();
        let (request, origin) = match source {
            Source::Manifests(body) => return Self::of_manifests(body, reader, checker),
            Source::History(body) => {
                if !rights.is_whole() {
                    grants::check_names(
                        rights,
                        registry,
                        body.plan.as_ref(),
                        body.resource.as_ref(),
                    )?;
                }
                return Self::of_history(body, registry);
            }
            Source::Drift(name) => (
                review::acceptance(registry, checker, name)?,
                format!("drift of {name}"),
            ),
            Source::Repairs(body) => {
                let mut issues = Issues::default();
                check_name(&mut issues, &At::Root.key("collection"), &body.collection);
                issues.finish()?;
                (
                    repairs::request(registry, rights, body)?,
                    "drift fix".to_owned(),
                )
            }
            Source::HeldRepairs(collection) => (
                repairs::request_held(registry, collection)?,
                "drift".to_owned(),
            ),
        };
        Ok(Self {
            request,
            source_ref: Some(origin),
            ..Self::default()
        })
    }

    /// Computes and validates the changes that lead to the requested state.
    fn planned(
        &mut self,
        source: &Source,
        rights: &Rights,
        reader: &Reader<'_>,
        checker: &Checker,
    ) -> Result<Planned, Error> {
        grants::check_request(rights, reader.registry(), &self.request)?;
        let mut present = self.present(reader, checker)?;
        // A collection can be shared, and a team's prune must leave the others' resources alone.
        present
            .resources
            .retain(|_, row| grants::reaches_resource(rights, row));
        if !matches!(source, Source::History(_) | Source::Drift(_)) {
            retrying::adjust(reader.registry(), &mut self.request, &mut present)?;
        }
        let mut planned = plan(&self.request, &present).map_err(shown::refused)?;
        grants::check_changes(rights, &planned.changes)?;
        chains::order(&self.request, &mut planned.changes);
        let mut review = review::Review::default();
        for change in &mut planned.changes {
            change.is_repair &= feature::GOVERNED_REPAIRS.is_in(checker.level);
            review
                .check(reader, change)
                .and_then(|()| chains::check(reader, &self.request, change))
                .map_err(|error| self.blame(&change.name, error))?;
        }
        match quota::exceeded(reader, &planned.changes)? {
            Some((name, refusal)) => Err(self.blame(name, refusal.into())),
            None => Ok(planned),
        }
    }

    fn of_manifests(
        body: &wire::CreatePlan,
        reader: &Reader<'_>,
        checker: &Checker,
    ) -> Result<Self, Error> {
        let mut issues = Issues::default();
        check_name(&mut issues, &At::Root.key("collection"), &body.collection);
        issues.length(
            &At::Root.key("source_ref"),
            body.source_ref.as_ref().map_or(0, String::len),
            &limits::REASON_BYTES,
        );
        let mut asked = Self {
            request: Request {
                collection: body.collection.clone(),
                prune: body.prune.unwrap_or_default(),
                allow_mass_prune: body.allow_mass_prune.unwrap_or_default(),
                adopt: body.adopt.unwrap_or_default(),
                unpin: body.unpin.unwrap_or_default(),
                ..Request::default()
            },
            hold: body
                .hold
                .map(|span| issues.span(&At::Root.key("hold"), span, &limits::PRUNE_HOLD_MS)),
            source_ref: body.source_ref.clone(),
            places: BTreeMap::new(),
        };
        issues.finish()?;
        let all = checker.all(&body.manifests)?;
        for (name, (place, state)) in inherited::fill(all, &body.manifests, reader, checker)? {
            if let Some(version) = body
                .manifests
                .get(place)
                .and_then(|manifest| manifest.expected_version)
            {
                asked.request.expected.insert(name.clone(), version);
            }
            asked.places.insert(name.clone(), place);
            asked.request.wanted.insert(name, Some(state));
        }
        Ok(asked)
    }

    fn of_history(body: &wire::CreateRollback, registry: Registry<'_>) -> Result<Self, Error> {
        let mut request = Request {
            is_rollback: true,
            unpin: true,
            ..Request::default()
        };
        let target = match (&body.plan, &body.resource, body.version) {
            (Some(id), None, None) => {
                undo(&shown::plan_row(registry, id)?, registry, &mut request)?;
                id
            }
            (None, Some(name), version) => {
                let row = shown::resource_row(registry, name)?;
                let version = version.unwrap_or(row.version - 1);
                let Some(old) = registry.version(&row.name, version)? else {
                    return Err(wrong(
                        "/version",
                        "invalid",
                        format!("{name} has no earlier version {version}; see its history"),
                    ));
                };
                request.collection = row.collection;
                request
                    .wanted
                    .insert(row.name, old.held_until.is_none().then_some(old.desired));
                name
            }
            _ => {
                return Err(wrong(
                    "/plan",
                    "invalid",
                    "give either the field plan, or the field resource with an optional version",
                ));
            }
        };
        Ok(Self {
            request,
            source_ref: Some(format!("rollback of {target}")),
            ..Self::default()
        })
    }

    /// Rewrites `error` so that it points to the manifest of `name`.
    fn blame(&self, name: &ResourceName, mut error: Error) -> Error {
        if error.code == Code::TenantNotFound {
            error = wrong(
                "",
                "tenant_not_found",
                "the resource's tenant does not exist; add a manifest of kind Tenant",
            );
        }
        if let Some(place) = self.places.get(name) {
            let mut issues = Issues::default();
            note_below(
                &mut issues,
                &format!("/manifests/{place}/spec"),
                error.clone(),
            );
            error.errors = issues
                .finish()
                .err()
                .map(|noted| noted.errors)
                .unwrap_or_default();
        }
        about(name, error)
    }

    fn present(&self, reader: &Reader<'_>, checker: &Checker) -> Result<Present, Error> {
        let registry = reader.registry();
        let members = registry.resources(Some(&self.request.collection), None, usize::MAX)?;
        let mut present = Present::default();
        present
            .resources
            .extend(members.into_iter().map(|row| (row.name.clone(), row)));
        for (name, wanted) in &self.request.wanted {
            if !present.resources.contains_key(name) {
                present
                    .resources
                    .extend(registry.resource(name)?.map(|row| (name.clone(), row)));
            }
            if let Some(wanted) = wanted
                && present
                    .resources
                    .get(name)
                    .is_none_or(|row| row.drift.is_some())
            {
                let found = match wanted.foreign {
                    Some(_) => review::observe(registry, name, wanted)?
                        .map(|job| (Default::default(), job.spec)),
                    None => native::observe(reader, checker, name, &wanted.spec)
                        .map_err(|error| about(name, error))?,
                };
                present
                    .observed
                    .extend(found.map(|found| (name.clone(), found)));
            }
        }
        Ok(present)
    }
}

/// Fills `request` with the state from before the applied changes of `plan`.
fn undo(plan: &ChangePlan, registry: Registry<'_>, request: &mut Request) -> Result<(), Error> {
    request.collection.clone_from(&plan.frozen.collection);
    for change in registry
        .changes(plan)?
        .into_iter()
        .take(plan.applied as usize)
    {
        let is_as_left = match registry.resource(&change.name)? {
            Some(row) => row.plan == plan.frozen.hash,
            None => change.after.is_none(),
        };
        if !is_as_left {
            let detail = format!(
                "the plan cannot be rolled back, because a later plan changed {}; roll back single resources, or apply older manifests",
                change.name
            );
            return Err(Error::new(Code::BaseMoved, detail));
        }
        request.adopt |= change.after.is_none();
        let wanted = match change.action {
            ChangeAction::Create | ChangeAction::Restore => None,
            // Prefer the stored version, because `before` may include a forced edit that should not be restored.
            _ => registry
                .version(&change.name, change.version)?
                .map(|old| old.desired)
                .or(change.before),
        };
        request
            .wanted
            .insert(change.renamed_from.unwrap_or(change.name), wanted);
    }
    Ok(())
}

/// A plan that is not stored yet.
struct Draft {
    put: PutPlan,
    parts: Vec<PlanPart>,
    changes: Vec<wire::PlanChange>,
    kept: Vec<String>,
}

fn draft(api: &Api, call: &Call, source: &Source) -> Result<Draft, Error> {
    let (checker, copy) = (
        native::checker(api, api.leader.now())?,
        Arc::new(api.replica.rehearsal()?),
    );
    let reader = copy.read();
    let registry = reader.registry();
    let mut asked = Asked::of(source, &call.rights, &reader, &checker)?;
    let planned = asked.planned(source, &call.rights, &reader, &checker)?;
    let (mut issues, at) = (Issues::default(), At::Root.key("manifests"));
    issues.length(&at, planned.changes.len(), &limits::MANIFESTS);
    issues.length(
        &at,
        planned.changes.iter().map(size).sum(),
        &limits::PLAN_BYTES,
    );
    issues.finish()?;
    let collection = &asked.request.collection;
    let evaluation = repairs::evaluate(
        &checker,
        registry,
        &registry.state()?,
        collection,
        &planned.changes,
    )?;
    let changes = shown::changes(&call.rights, &planned.changes, limits::PAGE_SIZE.longest());
    let (frozen, parts) = freeze(collection, asked.hold.unwrap_or(HOLD), planned.changes);
    let all = parts.iter().flat_map(|part| &part.changes);
    rollout::check_rejections(registry, &frozen.hash, all, checker.now)?;
    drop(reader);
    rehearse_parts(api, call, &copy, &asked, &parts)?;
    Ok(Draft {
        put: PutPlan {
            frozen,
            author: match source {
                Source::HeldRepairs(_) => AUTOMATIC.to_owned(),
                _ => person(call),
            },
            source_ref: asked.source_ref,
            evaluation,
        },
        parts,
        changes,
        kept: planned
            .kept
            .iter()
            .take(limits::PAGE_SIZE.longest())
            .map(ToString::to_string)
            .collect(),
    })
}

fn rehearse_parts(
    api: &Api,
    call: &Call,
    copy: &Arc<Rehearsal>,
    asked: &Asked,
    parts: &[PlanPart],
) -> Result<(), Error> {
    let call = Call {
        rehearsal: Some(Arc::clone(copy)),
        ..call.clone()
    };
    let purpose = Purpose::unkeyed(None);
    for part in parts {
        let (mut names, mut commands) = (Vec::new(), Vec::new());
        for change in &part.changes {
            let item =
                plan_item(api, &call, change).map_err(|error| asked.blame(&change.name, error))?;
            for write in item.unwrap_or_default().writes {
                names.push(&change.name);
                commands.push(api.envelope(&call, &purpose, ForceWrite { write }.into()));
            }
        }
        for (name, outcome) in names
            .into_iter()
            .zip(copy.apply(commands, api.leader.now())?.outcomes)
        {
            // A superseded command is not an error, because it is rebuilt when the plan is applied.
            if let Outcome::Refused(refusal) = outcome
                && refusal != Refusal::Superseded
            {
                return Err(asked.blame(name, refusal.into()));
            }
        }
    }
    Ok(())
}

/// Makes a plan, and stores it unless it is empty.
pub(crate) async fn create_plan(
    api: &Arc<Api>,
    call: &Call,
    source: Source,
) -> Result<v1::Plan, Error> {
    let (source, purpose) = (Arc::new(source), Purpose::unkeyed(call.reason(None)?));
    // Create one plan at a time, because each holds its changes and a copy of the state in memory.
    let _turn = api.locks.hold("planning".to_owned()).await;
    for _ in 0..ROUNDS {
        // An empty plan writes nothing, so without a barrier this node might not notice that it has lost leadership.
        api.consensus.read_barrier().await?;
        let (own, source) = (call.clone(), Arc::clone(&source));
        let Draft {
            put,
            parts,
            changes,
            kept,
        } = api.long_read(move |api| draft(api, &own, &source)).await?;
        let now = api.leader.now();
        let plan = if parts.is_empty() {
            let author = Signed {
                by: put.author,
                at: now,
                reason: None,
            };
            ChangePlan {
                frozen: put.frozen,
                evaluation: put.evaluation,
                author,
                expires_at: now,
                ..ChangePlan::default()
            }
        } else {
            let hash = put.frozen.hash.clone();
            match upload(api, call, &purpose, put, parts).await {
                Err(error) if matches!(error.code, Code::PolicyMoved | Code::Contended) => {
                    continue;
                }
                other => other?,
            }
            shown::plan_row(api.state(call).registry(), &hash)?
        };
        let mut created = shown::plan(&plan, now);
        (created.changes, created.kept) = (changes, kept);
        return Ok(created);
    }
    Err(ControlRefusal::PolicyMoved.into())
}

async fn upload(
    api: &Arc<Api>,
    call: &Call,
    purpose: &Purpose,
    put: PutPlan,
    parts: Vec<PlanPart>,
) -> Result<(), Error> {
    let (hash, base_hash) = (put.frozen.hash.clone(), put.frozen.base_hash.clone());
    let stored = match api
        .carry_or_refuse(call, purpose, put.into())
        .await?
        .outcome
    {
        Outcome::Processed { done } => done as usize,
        other => return Err(unexpected(&other)),
    };
    let mut left = (0..).zip(parts).skip(stored).peekable();
    while left.peek().is_some() {
        let mut commands: Vec<Envelope> = Vec::new();
        for (number, part) in left.by_ref().take(PARTS_AT_ONCE) {
            let put = PutPlanPart {
                hash: hash.clone(),
                base_hash: base_hash.clone(),
                number,
                part,
            };
            commands.push(api.envelope(call, purpose, put.into()));
        }
        for answer in api.carry_all(call, commands).await? {
            answer?;
        }
    }
    Ok(())
}
