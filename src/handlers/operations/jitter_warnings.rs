//! Names the schedules on which a bulk change of jitter will not last, or can make runs overlap.
//!
//! A warning is only advice, so a failed read here never fails the request.

use std::collections::BTreeMap;

use crate::schedules::declared::jitter_overwriter;
use punctual_api::Api;
use punctual_base::time::Millis;
use punctual_leader::bulk_steps::jitter::compile;
use punctual_model::control::{ResourceKind, ResourceName};
use punctual_model::policy::Overlap;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_wire::Warning;

/// Number of warnings in a response after which further owners share one.
const WARNINGS_MAX: usize = 100;
/// Number of names in a response after which each warning names only [`NAMES_MIN`] schedules.
const NAMES_MAX: usize = 500;
const NAMES_MIN: usize = 5;
const DECLARED: &str = "declared_schedule";

/// For each warning's code and text, the number of affected schedules and their first names.
#[derive(Default)]
pub(super) struct JitterWarnings(BTreeMap<(&'static str, String), (usize, Vec<String>)>);

impl JitterWarnings {
    pub(super) fn add(
        &mut self,
        api: &Api,
        (row, status): (&Schedule, &ScheduleStatus),
        jitter: Millis,
        name: impl Fn() -> String,
    ) {
        if row.spec.rule.jitter == jitter || !row.spec.rule.accepts_jitter() {
            return;
        }
        let owner = managing_collection(api, row).or_else(|| jitter_overwriter(api, row));
        let owner = owner.map(|text| (DECLARED, text)).map(|key| {
            match self.0.len() < WARNINGS_MAX || self.0.contains_key(&key) {
                true => key,
                false => (
                    DECLARED,
                    "further owners will undo or reject the change".to_owned(),
                ),
            }
        });
        let overlap = may_overlap(api, row, status, jitter).then(|| {
            let text = "the jitter is over half the time between runs, so runs can start close together, and the overlap \
                policy may then skip or cancel one; use less jitter, or the policy buffer";
            ("jitter_overlap", text.to_owned())
        });
        for key in owner.into_iter().chain(overlap) {
            let named: usize = self.0.values().map(|(_, names)| names.len()).sum();
            let (count, names) = self.0.entry(key).or_default();
            *count += 1;
            if named < NAMES_MAX || names.len() < NAMES_MIN {
                names.push(name());
            }
        }
    }

    pub(super) fn finish(self) -> impl Iterator<Item = Warning> {
        self.0.into_iter().map(|((code, text), (count, names))| {
            let more = match count - names.len() {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            Warning {
                code: code.to_owned(),
                detail: format!("{text}. Schedules: {}{more}", names.join(", ")),
            }
        })
    }
}

/// Says that a manifest manages the schedule, if one does.
fn managing_collection(api: &Api, row: &Schedule) -> Option<String> {
    let reader = api.replica.read();
    let tenant = &reader.tenants.get(&row.tenant)?.id;
    let name = ResourceName::new(ResourceKind::Schedule, format_args!("{tenant}/{}", row.id));
    let collection = reader.registry().resource(&name).ok()??.collection;
    Some(format!(
        "the schedules of the collection {collection} stay unchanged; set rule.jitter in their manifests"
    ))
}

fn may_overlap(api: &Api, row: &Schedule, status: &ScheduleStatus, jitter: Millis) -> bool {
    let interval = || {
        let rule = compile(&api.replica, &api.compiler, row, status)?;
        let first = rule.next(status.cursor)?.nominal;
        Some(rule.next(first)?.nominal.since(first))
    };
    matches!(
        row.spec.overlap.policy,
        Overlap::Skip | Overlap::CancelRunning
    ) && interval().is_some_and(|gap| jitter.0 > gap.0 / 2)
}
