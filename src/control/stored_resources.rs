//! Reads stored resources without holding all of their definitions in memory. Plans can add any number of definitions
//! of 64 KiB to a collection.

use serde_json::{Value, json};

use punctual_api::Api;
use punctual_base::fault::Fault;
use punctual_budget::{Part, thresholds::SMALL_SPEC};
use punctual_manifest::field_error;
use punctual_model::control::{
    ChangePlan, DesiredState, PlannedChange, ResourceName, ResourceSpec,
};
use punctual_state::control::ResourceRegistry;
use punctual_validate::problem::Error;

/// Number of resources that are read at once.
const PAGE: usize = 32;
/// A small definition counts as this much, because its row takes memory too. The largest plan of them still fits.
const COUNTED_BYTES_MIN: usize = 300;

/// The resources that sort after `after`, optionally of one collection.
pub(crate) fn each<'a>(
    registry: ResourceRegistry<'a>,
    collection: Option<&'a str>,
    mut after: Option<ResourceName>,
) -> impl Iterator<Item = Result<ResourceSpec, Fault>> + 'a {
    let mut page = Vec::new().into_iter();
    std::iter::from_fn(move || {
        if page.as_slice().is_empty() {
            let rows = match registry.resources(collection, after.as_ref(), PAGE) {
                Ok(rows) => rows,
                Err(fault) => return Some(Err(fault)),
            };
            after = Some(rows.last()?.name.clone());
            page = rows.into_iter();
        }
        page.next().map(Ok)
    })
}

/// The changes of a stored plan from index `from`, read one part at a time.
pub(crate) fn changes<'a>(
    registry: ResourceRegistry<'a>,
    plan: &'a ChangePlan,
    mut from: u32,
) -> impl Iterator<Item = Result<PlannedChange, Fault>> + 'a {
    let mut part = Vec::new().into_iter();
    std::iter::from_fn(move || {
        if part.as_slice().is_empty() {
            match registry.part_from(plan, from) {
                Ok(changes) => part = changes.into_iter(),
                Err(fault) => return Some(Err(fault)),
            }
        }
        from += 1;
        part.next().map(Ok)
    })
}

/// Reduces a large definition to its labels, by which policies count resources.
fn shorten(state: &mut DesiredState) {
    if state.spec.len() > SMALL_SPEC
        && let Ok(Value::Object(spec)) = serde_json::from_str(&state.spec)
    {
        state.spec = json!({"labels": spec.get("labels")}).to_string();
    }
}

/// The resources of a collection, with [shortened](shorten) definitions.
pub(crate) fn outlines<'a>(
    registry: ResourceRegistry<'a>,
    collection: &'a str,
) -> impl Iterator<Item = Result<ResourceSpec, Fault>> + 'a {
    let outline = |mut row: ResourceSpec| {
        shorten(&mut row.desired);
        row
    };
    each(registry, Some(collection), None).map(move |row| row.map(outline))
}

/// Limits the stored definitions that one plan loads.
#[derive(Clone, Copy)]
pub(crate) struct SpecAllowance {
    max: usize,
    used: usize,
    /// Whether a repair leaves out objects without drift, instead of comparing them.
    pub(crate) skips_unchanged: bool,
}

impl SpecAllowance {
    pub(crate) fn of(api: &Api) -> Self {
        // At the smallest supported limit, this is half as much again as the largest request.
        let max = api.budget().pool(Part::Requests).size() / 8 * 3;
        Self {
            max,
            used: 0,
            skips_unchanged: api.budget().is_limited(),
        }
    }

    pub(crate) fn count(&mut self, spec: &str) -> Result<(), Error> {
        self.used += spec
            .len()
            .max(COUNTED_BYTES_MIN * usize::from(!spec.is_empty()));
        if self.used <= self.max {
            return Ok(());
        }
        let detail = format!(
            "the stored definitions that this plan compares, deletes or restores exceed {} MiB, which is too large for \
             this node's memory; change fewer resources in one plan, make their specs smaller before you prune them, \
             or raise memory_limit",
            self.max >> 20
        );
        Err(field_error("/manifests", "too_long", detail))
    }
}
