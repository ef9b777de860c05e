//! Validates and converts the manifests of providers. A provider consists of its settings and three ordinary objects: a
//! queue, the queue's circuit breaker, and a schedule for scans.

use serde_json::Value;

use crate::{ManifestChecker, add_nested_errors, check_name, field_error, id, value};
use punctual_base::ids::{QueueId, TenantId};
use punctual_base::time::Millis;
use punctual_model::circuit_breaker::BrakeScope;
use punctual_model::command::Expect;
use punctual_model::command::admin::{PutBrake, PutQueue};
use punctual_model::command::control::ObjectWrite;
use punctual_model::control::{DesiredState, NATIVE};
use punctual_model::provider::{ProviderSettings, ProviderType};
use punctual_model::queue::QueueSpec;
use punctual_validate::body;
use punctual_validate::convert::{circuit_breaker, policy};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::Error;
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

pub fn settings_out(settings: &ProviderSettings) -> wire::ProviderSpec {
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

pub fn kind_of(provider: &DesiredState) -> ProviderType {
    serde_json::from_str::<wire::ProviderSpec>(&provider.spec)
        .ok()
        .and_then(|spec| spec.kind)
        .unwrap_or_default()
}

pub fn settings(issues: &mut ValidationErrors, spec: &wire::ProviderSpec) -> ProviderSettings {
    let (at, base) = (FieldPath::Root, defaults());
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

pub fn converted(
    name: &str,
    spec: wire::ProviderSpec,
) -> Result<(ProviderSettings, [ObjectWrite; 2]), Error> {
    let (mut issues, at) = (ValidationErrors::default(), FieldPath::Root);
    let queue = id(QueueId::new(&system::queue(name)))?;
    let settings = settings(&mut issues, &spec);
    let limited = QueueSpec {
        max_leased: Some(settings.max_in_flight.into()),
        rate: policy::rate(&mut issues, &at.key("rate"), spec.rate.as_ref()),
        allowed_tenants: Some([id(TenantId::new(system::TENANT))?].into()),
        ..QueueSpec::default()
    };
    let (scope, mut below) = (
        BrakeScope::Queue(queue.clone()),
        ValidationErrors::default(),
    );
    let breaker = circuit_breaker::spec(&mut below, &scope, spec.breaker.unwrap_or_default());
    if let Err(error) = below.finish() {
        add_nested_errors(&mut issues, "/breaker", error);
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

impl ManifestChecker {
    /// Validates a provider's `spec`. Returns it together with the default settings.
    pub fn provider(&self, name: &str, text: &str) -> Result<(Value, Value), Error> {
        if name == NATIVE {
            return Err(field_error(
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
