//! Tests the calendar crate as a whole. Unit tests are next to their modules.

#[path = "../../../jepsen/benchmarks/layers/rules.rs"]
mod benchmark;
mod doc_examples;
mod error_messages;
mod fixture_cases;
mod named_calendars;
mod properties;
mod recurrences;
mod rrule_expansion;
mod rules;
mod speed;

use super::{CODES, CompiledRule, RuleError, Warning, ZoneData};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::Timestamp;

/// The `tenant/schedule` name that seeds jitter and hashed cron values in these tests.
const IDENTITY: &str = "default/daily";

fn at(text: &str) -> Timestamp {
    Timestamp::parse_rfc3339(text).unwrap()
}

fn cron(text: &str, zone: &str) -> RuleSpec {
    let mut spec = RuleSpec::new(When::Cron(text.into()));
    spec.time_zone = Some(zone.into());
    spec
}

fn compile(spec: &RuleSpec) -> Result<CompiledRule, Vec<RuleError>> {
    CompiledRule::new(spec, &ZoneData::bundled(), IDENTITY)
}

fn compiled(text: &str, zone: &str) -> CompiledRule {
    compile(&cron(text, zone)).unwrap()
}

/// A rule's warnings as of the start of 2026.
fn warnings(rule: &CompiledRule) -> Vec<Warning> {
    rule.warnings_from(at("2026-01-01T00:00:00Z"))
}

/// The first `n` scheduled times after an instant, as `2026-05-01T12:00:00Z`.
fn times(rule: &CompiledRule, after: Timestamp, n: usize) -> Vec<String> {
    let fires = std::iter::successors(rule.next(after), |f| rule.next(f.nominal));
    fires.take(n).map(|f| short(f.nominal)).collect()
}

fn short(t: Timestamp) -> String {
    t.to_rfc3339().replace(".000Z", "Z")
}
