//! Builds the commands that create or change a provider: its settings, queue, circuit breaker and scan schedule.

use serde_json::json;

use crate::native_resources;
use punctual_api::Api;
use punctual_api::request::Call;
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_calendar::planner;
use punctual_manifest::provider::converted;
use punctual_manifest::schedule_id;
use punctual_model::command::Expect;
use punctual_model::command::admin::PutTenant;
use punctual_model::command::control::{ObjectWrite, PlanItem};
use punctual_model::command::schedules::PutSchedule;
use punctual_model::control::{PlannedChange, ResourceKind, ResourceName};
use punctual_model::provider::ProviderSettings;
use punctual_model::tenant::TenantSpec;
use punctual_validate::body;
use punctual_validate::problem::Error;
use punctual_wire::{Span, system};

pub(crate) fn provider_item(
    api: &Api,
    call: &Call,
    change: &PlannedChange,
) -> Result<PlanItem, Error> {
    // An external scheduler whose manifest was removed stays in use during the grace period before its deletion.
    let (name, Some(desired)) = (&change.name.name, &change.after) else {
        return Ok(PlanItem::default());
    };
    let (settings, objects) = converted(name, body::read(desired.spec.as_bytes())?)?;
    let (queue, now, expect) = (system::queue(name), api.leader.now(), Expect::Any);
    let scans = ResourceName::new(
        ResourceKind::Schedule,
        format_args!("{}/{queue}", system::TENANT),
    );
    let spec = json!({
        "description": format!("Scans the provider {name} for drift."),
        "kind": system::SCAN, "queue": queue, "priority": 7, "overlap": {"policy": "skip"},
        "rule": {"every": Span::from(settings.scan_every), "jitter": Span::from(Millis(settings.scan_every.0 / 10))},
        "retry": {"max_attempts": 1_000, "initial_backoff": "1s", "max_backoff": "30s"},
    });
    let defined = native_resources::checker(api, now)?.definition(&scans, &spec.to_string())?;
    let ((tenant, id), reader) = (schedule_id(&scans)?, api.state(call));
    let (no, present) = (
        reader.tenant_numbers.get(&tenant).copied(),
        native_resources::schedule(&reader, &scans)?,
    );
    let first = no.is_none().then(|| {
        ObjectWrite::PutTenant(PutTenant {
            tenant: tenant.clone(),
            spec: TenantSpec::default(),
            expect,
        })
    });
    let put = PutSchedule {
        plan: planner::plan_put(
            present.as_ref().map(|(_, status)| status),
            &defined.spec,
            &defined.compiled,
            now.shown(),
        ),
        seen: present
            .as_ref()
            .map(|(row, status)| planner::seen(row, status)),
        basis: reader
            .calendar_data
            .basis(no.unwrap_or(TenantNo::DEFAULT), &defined.spec.rule),
        tenant,
        id,
        queue: defined.queue,
        spec: defined.spec,
        expect,
        dropped: Vec::new(),
        kept: None,
        create_paused: false,
    };
    Ok(PlanItem {
        writes: first
            .into_iter()
            .chain(objects)
            .chain([ObjectWrite::PutSchedule(Box::new(put))])
            .collect(),
        policy: None,
        provider: Some(ProviderSettings {
            region: desired.region.clone(),
            ..settings
        }),
    })
}
