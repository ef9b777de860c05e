//! Converts retry, timeout, misfire, overlap and rate policies between JSON and the model.

use crate::defaults;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::excerpt::excerpt;
use punctual_base::time::{Millis, duration};
use punctual_model::policy::{
    Misfire, MisfirePolicy, Overlap, OverlapPolicy, RateLimit, RetryPolicy, Timeouts,
};
use punctual_wire::limits::{self, Bound};
use punctual_wire::{self as wire, Span};

/// Converts a decimal to thousandths, and checks it against the limit `bound`.
fn milli(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    value: Option<f64>,
    default: u32,
    bound: &Bound,
) -> u32 {
    let Some(value) = value else { return default };
    let scaled = (value * 1_000.0).round();
    let (low, high) = bound.decimals();
    if !(low..=high).contains(&(scaled / 1_000.0)) {
        issues.add(
            at,
            "out_of_range",
            format!("{value} is out of range: {low} to {high}"),
        );
        return default;
    }
    // The value is in range and has at most six digits, so parsing cannot fail.
    format!("{scaled:.0}").parse().unwrap_or(default)
}

pub fn retry(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<wire::RetryPolicy>,
) -> RetryPolicy {
    let wire = wire.unwrap_or_default();
    let base = RetryPolicy::default();
    let spans =
        |issues: &mut ValidationErrors, name: &str, value: Option<Span>, default: Millis| {
            value.map_or(default, |v| {
                issues.span(&at.key(name), v, &limits::BACKOFF_MS)
            })
        };
    let default = base.initial_backoff;
    let initial_backoff = spans(issues, "initial_backoff", wire.initial_backoff, default);
    // The default `max_backoff` grows to fit a longer `initial_backoff`; an explicit value does not.
    let max_default = base.max_backoff.max(initial_backoff);
    let max_backoff = spans(issues, "max_backoff", wire.max_backoff, max_default);
    if max_backoff < initial_backoff {
        let detail = "is shorter than initial_backoff";
        issues.add(&at.key("max_backoff"), "out_of_range", detail);
    }
    let non_retryable = wire.non_retryable.unwrap_or_default();
    let list = at.key("non_retryable");
    issues.length(&list, non_retryable.len(), &limits::NON_RETRYABLE);
    for (i, kind) in non_retryable.iter().enumerate() {
        issues.length(&list.index(i), kind.len(), &limits::ERROR_TYPE_BYTES);
    }
    let whole =
        |issues: &mut ValidationErrors, name: &str, value: Option<u32>, default, bound: &Bound| {
            value.map_or(default, |v| issues.count(&at.key(name), v, bound))
        };
    RetryPolicy {
        max_attempts: whole(
            issues,
            "max_attempts",
            wire.max_attempts,
            base.max_attempts,
            &limits::MAX_ATTEMPTS,
        ),
        initial_backoff,
        multiplier_milli: milli(
            issues,
            &at.key("multiplier"),
            wire.multiplier,
            base.multiplier_milli,
            &limits::MULTIPLIER_MILLI,
        ),
        max_backoff,
        jitter_milli: milli(
            issues,
            &at.key("jitter"),
            wire.jitter,
            base.jitter_milli,
            &limits::RETRY_JITTER_MILLI,
        ),
        max_elapsed: wire
            .max_elapsed
            .map(|v| issues.span(&at.key("max_elapsed"), v, &limits::MAX_ELAPSED_MS)),
        max_lease_losses: whole(
            issues,
            "max_lease_losses",
            wire.max_lease_losses,
            base.max_lease_losses,
            &limits::LEASE_LOSSES,
        ),
        non_retryable,
    }
}

#[must_use]
pub fn retry_out(model: &RetryPolicy) -> wire::RetryPolicy {
    wire::RetryPolicy {
        max_attempts: Some(model.max_attempts),
        initial_backoff: Some(model.initial_backoff.into()),
        multiplier: Some(f64::from(model.multiplier_milli) / 1_000.0),
        max_backoff: Some(model.max_backoff.into()),
        jitter: Some(f64::from(model.jitter_milli) / 1_000.0),
        max_elapsed: model.max_elapsed.map(Into::into),
        max_lease_losses: Some(model.max_lease_losses),
        non_retryable: Some(model.non_retryable.clone()),
    }
}

pub fn timeouts(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<wire::Timeouts>,
) -> Timeouts {
    let wire = wire.unwrap_or_default();
    let mut one = |name: &str, value: Option<Span>| {
        value.map(|v| issues.span(&at.key(name), v, &limits::TIMEOUT_MS))
    };
    Timeouts {
        start: one("start", wire.start),
        attempt: one("attempt", wire.attempt),
        total: one("total", wire.total),
    }
}

#[must_use]
pub fn timeouts_out(model: &Timeouts) -> wire::Timeouts {
    wire::Timeouts {
        start: model.start.map(Into::into),
        attempt: model.attempt.map(Into::into),
        total: model.total.map(Into::into),
    }
}

pub fn misfire(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<wire::MisfirePolicy>,
) -> MisfirePolicy {
    let wire = wire.unwrap_or_default();
    let base = MisfirePolicy::default();
    let policy = wire.policy.unwrap_or_default();
    let (catch_up_rate, catch_up_rate_per) = match wire.catch_up_rate.as_deref() {
        None => (base.catch_up_rate, base.catch_up_rate_per),
        Some(text) => rate_text(issues, &at.key("catch_up_rate"), text),
    };
    let catch_up_max = wire.catch_up_max.map_or(base.catch_up_max, |v| {
        issues.count(&at.key("catch_up_max"), v, &limits::CATCH_UP_MAX)
    });
    // `catch_up_max` and `catch_up_rate` apply only to the policy `fire_all`. Their defaults are accepted with any
    // policy, because responses include them.
    let rate = (catch_up_rate, catch_up_rate_per);
    let is_default_rate = rate == (base.catch_up_rate, base.catch_up_rate_per);
    for (name, is_default) in [
        ("catch_up_max", catch_up_max == base.catch_up_max),
        ("catch_up_rate", is_default_rate),
    ] {
        if policy != Misfire::FireAll && !is_default {
            let detail = "is valid only with \"policy\": \"fire_all\"";
            issues.add(&at.key(name), "invalid", detail);
        }
    }
    MisfirePolicy {
        policy,
        threshold: wire.threshold.map_or(base.threshold, |v| {
            issues.span(&at.key("threshold"), v, &limits::MISFIRE_THRESHOLD_MS)
        }),
        catch_up_window: wire
            .catch_up_window
            .map(|v| issues.span(&at.key("catch_up_window"), v, &limits::CATCH_UP_WINDOW_MS)),
        catch_up_max,
        catch_up_rate,
        catch_up_rate_per,
    }
}

/// Parses a rate such as `10/s`.
fn rate_text(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> (u32, Millis) {
    let parts = text.split_once('/').and_then(|(count, unit)| {
        let per = match unit {
            "s" => Millis::secs(1),
            "m" => Millis::minutes(1),
            "h" => Millis::hours(1),
            _ => return None,
        };
        Some((count.parse::<u32>().ok()?, per))
    });
    let Some((count, per)) = parts else {
        let detail = format!(
            "{:?} is not a rate: write \"10/s\", \"600/m\" or \"1000/h\"",
            excerpt(text)
        );
        issues.add(at, "invalid", detail);
        return (1, Millis::secs(1));
    };
    (issues.count(at, count, &limits::CATCH_UP_RATE), per)
}

#[must_use]
pub fn misfire_out(model: &MisfirePolicy) -> wire::MisfirePolicy {
    let unit = match model.catch_up_rate_per.0 {
        1_000 => "s".to_owned(),
        60_000 => "m".to_owned(),
        3_600_000 => "h".to_owned(),
        _ => duration::format(model.catch_up_rate_per),
    };
    wire::MisfirePolicy {
        policy: Some(model.policy),
        threshold: Some(model.threshold.into()),
        catch_up_window: model.catch_up_window.map(Into::into),
        catch_up_max: Some(model.catch_up_max),
        catch_up_rate: Some(format!("{}/{unit}", model.catch_up_rate)),
    }
}

pub fn overlap(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<wire::OverlapPolicy>,
) -> OverlapPolicy {
    let wire = wire.unwrap_or_default();
    let base = OverlapPolicy::default();
    let policy = overlap_kind(wire.policy.unwrap_or_default());
    let buffer = wire
        .buffer
        .map(|v| issues.count(&at.key("buffer"), v, &limits::OVERLAP_BUFFER));
    let has_buffer = policy == Overlap::Buffer;
    for (name, is_given) in [("buffer", buffer.is_some()), ("drop", wire.drop.is_some())] {
        if is_given && !has_buffer {
            let detail = "is valid only with \"policy\": \"buffer\"";
            issues.add(&at.key(name), "invalid", detail);
        }
    }
    OverlapPolicy {
        policy,
        max_open: wire.max_open.map_or(base.max_open, |v| {
            issues.count(&at.key("max_open"), v, &limits::MAX_OPEN)
        }),
        buffer: match has_buffer {
            true => buffer.unwrap_or(defaults::OVERLAP_BUFFER),
            false => 0,
        },
        drops_oldest: wire.drop == Some(wire::BufferDrop::Oldest),
    }
}

#[must_use]
pub const fn overlap_kind(wire: wire::Overlap) -> Overlap {
    match wire {
        wire::Overlap::Allow => Overlap::Allow,
        wire::Overlap::Skip => Overlap::Skip,
        wire::Overlap::BufferOne => Overlap::BufferOne,
        wire::Overlap::Buffer => Overlap::Buffer,
        wire::Overlap::CancelRunning => Overlap::CancelRunning,
    }
}

#[must_use]
pub fn overlap_out(model: &OverlapPolicy) -> wire::OverlapPolicy {
    let has_buffer = model.policy == Overlap::Buffer;
    let drop = match model.drops_oldest {
        true => wire::BufferDrop::Oldest,
        false => wire::BufferDrop::Newest,
    };
    wire::OverlapPolicy {
        policy: Some(match model.policy {
            Overlap::Allow => wire::Overlap::Allow,
            Overlap::Skip => wire::Overlap::Skip,
            Overlap::BufferOne => wire::Overlap::BufferOne,
            Overlap::Buffer => wire::Overlap::Buffer,
            Overlap::CancelRunning => wire::Overlap::CancelRunning,
        }),
        max_open: Some(model.max_open),
        buffer: has_buffer.then_some(model.buffer),
        drop: has_buffer.then_some(drop),
    }
}

pub fn rate(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<&wire::Rate>,
) -> Option<RateLimit> {
    let wire = wire?;
    Some(RateLimit {
        count: issues.count(&at.key("count"), wire.count, &limits::RATE_COUNT),
        per: issues.span(&at.key("per"), wire.per, &limits::RATE_PER_MS),
        burst: issues.count(
            &at.key("burst"),
            wire.burst.unwrap_or(defaults::BURST),
            &limits::RATE_COUNT,
        ),
    })
}

#[must_use]
pub fn rate_out(model: &RateLimit) -> wire::Rate {
    wire::Rate {
        count: model.count,
        per: model.per.into(),
        burst: Some(model.burst),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_nothing_are_the_default_and_zero_is_zero() {
        let mut issues = ValidationErrors::default();
        let root = FieldPath::Root;
        let text = r#"{"max_attempts":null,"initial_backoff":"PT0S","jitter":0}"#;
        let given = serde_json::from_str(text).unwrap();
        let policy = retry(&mut issues, &root, Some(given));
        assert_eq!(
            (
                policy.max_attempts,
                policy.initial_backoff.0,
                policy.jitter_milli
            ),
            (15, 0, 0)
        );
        assert_eq!(retry(&mut issues, &root, None), RetryPolicy::default());
        assert!(issues.is_empty());
    }

    #[test]
    fn an_invalid_zero_is_rejected_and_not_defaulted() {
        let mut issues = ValidationErrors::default();
        let root = FieldPath::Root;
        let given = serde_json::from_str(r#"{"threshold":"PT0S"}"#).unwrap();
        misfire(&mut issues, &root, Some(given));
        let error = issues.finish().unwrap_err();
        assert_eq!(error.errors[0].pointer, "/threshold");
    }

    #[test]
    fn policies_round_trip_through_responses() {
        let mut issues = ValidationErrors::default();
        let root = FieldPath::Root;
        let model = RetryPolicy {
            multiplier_milli: 1_250,
            jitter_milli: 333,
            max_elapsed: Some(Millis::hours(5)),
            ..RetryPolicy::default()
        };
        assert_eq!(retry(&mut issues, &root, Some(retry_out(&model))), model);
        let model = MisfirePolicy {
            threshold: Millis::secs(90),
            catch_up_window: Some(Millis::ZERO),
            ..MisfirePolicy::default()
        };
        assert_eq!(
            misfire(&mut issues, &root, Some(misfire_out(&model))),
            model
        );
        for policy in [Overlap::BufferOne, Overlap::Buffer, Overlap::CancelRunning] {
            let has_buffer = policy == Overlap::Buffer;
            let model = OverlapPolicy {
                policy,
                buffer: u32::from(has_buffer) * 7,
                drops_oldest: has_buffer,
                ..OverlapPolicy::default()
            };
            let shown = overlap_out(&model);
            assert_eq!(overlap(&mut issues, &root, Some(shown)), model);
        }
        assert!(issues.is_empty());
    }

    #[test]
    fn numbers_out_of_range_name_the_range() {
        for (text, pointer) in [
            (r#"{"multiplier":0.5}"#, "/multiplier"),
            (r#"{"multiplier":1e308}"#, "/multiplier"),
            (r#"{"jitter":1.5}"#, "/jitter"),
            (r#"{"max_attempts":0}"#, "/max_attempts"),
            (r#"{"max_backoff":"31d"}"#, "/max_backoff"),
            (r#"{"max_backoff":"1s"}"#, "/max_backoff"),
            (r#"{"non_retryable":[""]}"#, "/non_retryable/0"),
        ] {
            let mut issues = ValidationErrors::default();
            let root = FieldPath::Root;
            retry(
                &mut issues,
                &root,
                Some(serde_json::from_str(text).unwrap()),
            );
            assert_eq!(
                issues.finish().unwrap_err().errors[0].pointer,
                pointer,
                "{text}"
            );
        }
    }
}
