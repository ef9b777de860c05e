//! Manifests of providers. A provider is its settings and three ordinary objects: a queue, its brake, and a schedule of scans.

use serde_json::{Value, json};

use super::manifest::{Checker, check_name, id, note_below, schedule_id, value, wrong};
use super::native;
use crate::call::Call;
use crate::convert::{brake, policy};
use crate::issues::{At, Issues};
use crate::problem::Error;
use crate::{Api, body};
use punctual_base::ids::{QueueId, TenantId, TenantNo};
use punctual_base::time::Millis;
use punctual_calendar::planner;
use punctual_model::brake::BrakeScope;
use punctual_model::command::Expect;
use punctual_model::command::admin::{PutBrake, PutQueue, PutTenant};
use punctual_model::command::control::{ObjectWrite, PlanItem};
use punctual_model::command::schedules::PutSchedule;
use punctual_model::control::{DesiredState, NATIVE, PlannedChange, ResourceKind, ResourceName};
use punctual_model::provider::{ProviderSettings, ProviderType};
use punctual_model::queue::QueueSpec;
use punctual_model::tenant::TenantSpec;
use punctual_wire::{self as wire, Span, limits, system};

fn defaults() -> wire::ProviderSpec {
    wire::ProviderSpec {
        max_in_flight: Some(4),
        send_deadline: Some(Millis::secs(10).into()),
        settle: Some(Millis::secs(5).into()),
        unknown_budget: Some(Millis::minutes(30).into()),
        scan_every: Some(Millis::minutes(5).into()),
        soak: Some(Millis::minutes(10).into()),
        ..wire::ProviderSpec::default()
    }
}

pub(super) fn settings_out(settings: &ProviderSettings) -> wire::ProviderSpec {
    wire::ProviderSpec {
        kind: Some(settings.kind),
        cluster: settings.cluster.clone(),
        time_zone: settings.time_zone.clone(),
        max_in_flight: Some(settings.max_in_flight),
        send_deadline: Some(settings.send_deadline.into()),
        settle: Some(settings.settle.into()),
        token_ttl: settings.token_ttl.map(Into::into),
        unknown_budget: Some(settings.unknown_budget.into()),
        scan_every: Some(settings.scan_every.into()),
        soak: Some(settings.soak.into()),
        rate: None,
        breaker: None,
    }
}

pub(super) fn kind_of(provider: &DesiredState) -> ProviderType {
    serde_json::from_str::<wire::ProviderSpec>(&provider.spec)
        .ok()
        .and_then(|spec| spec.kind)
        .unwrap_or_default()
}

fn settings(issues: &mut Issues, spec: &wire::ProviderSpec) -> ProviderSettings {
    let (at, base) = (At::Root, defaults());
    if spec.kind.is_none() {
        issues.add(
            &at.key("type"),
            "required",
            format!("is required: one of {}", ProviderType::words()),
        );
    }
    if let Some(cluster) = &spec.cluster {
        check_name(issues, &at.key("cluster"), cluster);
    }
    let mut span = |field, given: Option<Span>, bound| {
        given.map(|given| issues.span(&at.key(field), given, bound))
    };
    let (wait, call) = (&limits::PROVIDER_WAIT_MS, &limits::SEND_DEADLINE_MS);
    ProviderSettings {
        kind: spec.kind.unwrap_or_default(),
        cluster: spec.cluster.clone(),
        region: None,
        time_zone: spec.time_zone.clone(),
        send_deadline: span(
            "send_deadline",
            spec.send_deadline.or(base.send_deadline),
            call,
        )
        .unwrap_or_default(),
        settle: span("settle", spec.settle.or(base.settle), wait).unwrap_or_default(),
        token_ttl: span("token_ttl", spec.token_ttl, wait),
        unknown_budget: span(
            "unknown_budget",
            spec.unknown_budget.or(base.unknown_budget),
            wait,
        )
        .unwrap_or_default(),
        scan_every: span(
            "scan_every",
            spec.scan_every.or(base.scan_every),
            &limits::SCAN_EVERY_MS,
        )
        .unwrap_or_default(),
        soak: span("soak", spec.soak.or(base.soak), wait).unwrap_or_default(),
        max_in_flight: issues.count(
            &at.key("max_in_flight"),
            spec.max_in_flight
                .or(base.max_in_flight)
                .unwrap_or_default(),
            &limits::CALLS_IN_FLIGHT,
        ),
    }
}

fn converted(
    name: &str,
    spec: wire::ProviderSpec,
) -> Result<(ProviderSettings, [ObjectWrite; 2]), Error> {
    let (mut issues, at) = (Issues::default(), At::Root);
    let queue = id(QueueId::new(&system::queue(name)))?;
    let settings = settings(&mut issues, &spec);
    let limited = QueueSpec {
        max_leased: Some(settings.max_in_flight.into()),
        rate: policy::rate(&mut issues, &at.key("rate"), spec.rate.as_ref()),
        allowed_tenants: Some([id(TenantId::new(system::TENANT))?].into()),
        ..QueueSpec::default()
    };
    let (scope, mut below) = (BrakeScope::Queue(queue.clone()), Issues::default());
    let breaker = brake::spec(&mut below, &scope, spec.breaker.unwrap_or_default());
    if let Err(error) = below.finish() {
        note_below(&mut issues, "/breaker", error);
    }
    let writes = [
        ObjectWrite::PutQueue(PutQueue {
            queue,
            spec: limited,
            expect: Expect::Any,
        }),
        ObjectWrite::PutBrake(Box::new(PutBrake {
            scope,
            spec: breaker,
        })),
    ];
    issues.finish().map(|()| (settings, writes))
}

impl Checker {
    /// The checked `spec`, and its defaults.
    pub(super) fn provider(&self, name: &str, text: &str) -> Result<(Value, Value), Error> {
        if name == NATIVE {
            return Err(wrong(
                "",
                "invalid_name",
                "the name native is reserved for Punctual itself; give the provider another name",
            ));
        }
        let spec: wire::ProviderSpec = body::read(text.as_bytes())?;
        self.job_rule(r#"{"cron":"@daily"}"#, spec.time_zone.as_deref())?;
        converted(name, spec.clone())?;
        Ok((value(&spec)?, value(&defaults())?))
    }
}

pub(super) fn provider_item(
    api: &Api,
    call: &Call,
    change: &PlannedChange,
) -> Result<PlanItem, Error> {
    // It serves on while it is held.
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
    let defined = native::checker(api, now)?.definition(&scans, &spec.to_string())?;
    let ((tenant, id), reader) = (schedule_id(&scans)?, api.state(call));
    let (no, present) = (
        reader.tenant_numbers.get(&tenant).copied(),
        native::schedule(&reader, &scans)?,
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
            .almanac
            .basis(no.unwrap_or(TenantNo::DEFAULT), &defined.spec.rule),
        tenant,
        id,
        queue: defined.queue,
        spec: defined.spec,
        expect,
        dropped: Vec::new(),
        kept: None,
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
