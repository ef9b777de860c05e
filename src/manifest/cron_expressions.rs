//! Detects cron expressions that pg_cron and cron cannot parse, or that they accept but never run.

use serde_json::Value;

use punctual_model::provider::ProviderType;

const ALIASES: [&str; 7] = [
    "@yearly",
    "@annually",
    "@monthly",
    "@weekly",
    "@daily",
    "@midnight",
    "@hourly",
];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];

/// The number that Vixie cron reads for a value. `sun` is always 0, never 7.
fn number(value: &str) -> Option<usize> {
    let find = |names: &[&str]| names.iter().position(|it| it.eq_ignore_ascii_case(value));
    let named = find(&WEEKDAYS).or_else(|| Some(find(&MONTHS)? + 1));
    named.or_else(|| value.parse().ok())
}

/// Returns the range and step of each comma-separated item in a cron expression.
fn items(cron: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let all = cron.split_whitespace().flat_map(|field| field.split(','));
    all.map(|item| match item.split_once('/') {
        Some((range, step)) => (range, Some(step)),
        None => (item, None),
    })
}

fn ends(range: &str) -> Option<(usize, usize)> {
    let (from, to) = range.split_once('-')?;
    number(from).zip(number(to))
}

/// Whether Vixie cron can parse the expression, which must have five fields or be an alias.
pub(super) fn is_classic(cron: &str) -> bool {
    let is_item = |(range, step): (&str, Option<&str>)| {
        range == "*" || ends(range).is_some() || (step.is_none() && number(range).is_some())
    };
    ALIASES.contains(&cron) || (cron.split_whitespace().count() == 5 && items(cron).all(is_item))
}

/// Why a provider of this type would skip some or all runs of the expression, and what to write instead.
pub(super) fn never_runs(kind: ProviderType, cron: &str) -> Option<String> {
    if !matches!(kind, ProviderType::PgCron | ProviderType::Crontab) {
        return None;
    }
    if kind == ProviderType::PgCron && matches!(cron, "@yearly" | "@annually") {
        return Some(format!(
            "pg_cron 1.6.0 to 1.6.7 accept {cron} but never run it; for a yearly job, write \"0 0 1 1 *\""
        ));
    }
    items(cron).find_map(|(range, _)| {
        let (from, to) = ends(range).filter(|(from, to)| from > to)?;
        let fix = match to == 0 && range.to_ascii_lowercase().ends_with("sun") {
            true => format!("a range cannot end in sun, which is day 0; write {from}-7"),
            false => "write two ascending ranges, separated by a comma".to_owned(),
        };
        let provider = kind.as_str();
        Some(format!(
            "{provider} treats the descending range {range} as empty and never runs it; {fix}"
        ))
    })
}

/// Applies [`never_runs`] to the `cron` field of an external job's JSON definition.
pub fn job_never_runs(kind: ProviderType, spec: &str) -> Option<String> {
    let spec: Value = serde_json::from_str(spec).ok()?;
    never_runs(kind, spec.get("cron")?.as_str()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ProviderType::{Crontab, Http, PgCron};

    #[test]
    fn expressions_that_never_run_are_named_with_a_fix() {
        for (kind, cron, fix) in [
            (PgCron, "* * * * fri-sun", Some("5-7")),
            (Crontab, "0 0 * * 1,MON-Sun/2", Some("1-7")),
            (PgCron, "0 0 * * fri-1", Some("two ascending")),
            (Crontab, "0 0 1 nov-feb *", Some("two ascending")),
            (PgCron, "0 22-2 * * *", Some("two ascending")),
            (PgCron, "@yearly", Some("0 0 1 1 *")),
            (PgCron, "@annually", Some("0 0 1 1 *")),
            (Crontab, "@yearly", None),
            (PgCron, "0 0 * jan-dec sun-sat", None),
            (PgCron, "*/5 0 * * fri-7", None),
            (Http, "* * * * fri-sun", None),
        ] {
            assert!(is_classic(cron), "{cron}");
            match (never_runs(kind, cron), fix) {
                (Some(why), Some(fix)) => assert!(why.contains(fix), "{why}"),
                (why, fix) => assert_eq!(why.as_deref(), fix, "{cron}"),
            }
        }
    }
}
