//! Summarises and compares benchmark results, and formats each as one line of JSON.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::procfs;

/// The cluster size, version and settings of a benchmark run.
#[derive(Clone, Debug)]
pub struct BenchmarkSetup {
    /// Number of nodes in the cluster.
    pub nodes: usize,
    /// The version that the binary reports.
    pub version: String,
    /// The settings that differ from the defaults.
    pub config: String,
}

/// Formats one benchmark result as a line of JSON.
#[must_use]
pub fn line(setting: &BenchmarkSetup, workload: &str, metrics: Value) -> String {
    let mut out = Map::new();
    out.insert("workload".into(), json!(workload));
    out.insert("nodes".into(), json!(setting.nodes));
    out.insert("version".into(), json!(setting.version));
    out.insert("settings".into(), json!(setting.config));
    out.insert("machine".into(), json!(procfs::machine()));
    out.insert("load_average".into(), json!(procfs::load_average()));
    if let Value::Object(metrics) = metrics {
        out.extend(metrics);
    }
    Value::Object(out).to_string()
}

/// Percentiles of `values` (sorted here): p50, p95, p99 and max.
#[must_use]
pub fn percentiles(mut values: Vec<u64>) -> Value {
    values.sort_unstable();
    let at = |permille: usize| {
        let place = (values.len() * permille / 1_000).min(values.len().saturating_sub(1));
        values.get(place).copied().unwrap_or(0)
    };
    json!({"count": values.len(), "p50": at(500), "p95": at(950), "p99": at(990), "max": at(1_000)})
}

/// Lists the metrics that are missing, or whose median in `runs` exceeds 1.5 times their `recorded` value. `recorded`
/// is keyed by workload, then by metric name.
#[must_use]
pub fn regressions(recorded: &Value, runs: &[(String, Value)]) -> Vec<String> {
    let mut found = Vec::new();
    for (workload, metrics) in recorded.as_object().into_iter().flatten() {
        for (name, then) in metrics.as_object().into_iter().flatten() {
            let same = runs.iter().filter(|(it, _)| it == workload);
            let mut values: Vec<_> = same.filter_map(|(_, now)| now[name].as_f64()).collect();
            values.sort_by(f64::total_cmp);
            let median = *values.get(values.len() / 2).unwrap_or(&f64::INFINITY);
            if median > 1.5 * then.as_f64().unwrap_or(0.0) {
                found.push(format!("{workload}: {name} is {median}, and was {then}"));
            }
        }
    }
    found
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// `total` per item, rounded to a tenth.
#[must_use]
#[allow(
    clippy::cast_precision_loss,
    reason = "the measurements are only displayed"
)]
pub fn per_item(total: u64, items: u64) -> f64 {
    (total as f64 / items.max(1) as f64 * 10.0).round() / 10.0
}

/// Compares the lateness under extra load (`beside`) with the baseline (`quiet`).
///
/// # Errors
/// Fails if the p99 more than doubles. A baseline below 20 ms counts as 20 ms, because the timer tick or one slow sync
/// dominates such values.
pub fn not_doubled(quiet: &Value, beside: &Value) -> Result<(), String> {
    match (quiet["p99"].as_u64(), beside["p99"].as_u64()) {
        (Some(before), Some(now)) if now <= 2 * before.max(20) => Ok(()),
        _ => Err(format!("lateness went from {quiet} to {beside}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_outlier_neither_causes_nor_hides_a_regression() {
        let recorded = json!({"W": {"cpu": 100}});
        let run = |cpu: u32| ("W".to_owned(), json!({"cpu": cpu}));
        assert!(regressions(&recorded, &[run(400), run(150), run(90)]).is_empty());
        assert_eq!(
            regressions(&recorded, &[run(400), run(90), run(151)]),
            ["W: cpu is 151, and was 100"]
        );
        assert_eq!(regressions(&recorded, &[]).len(), 1);
    }

    #[test]
    fn percentiles_are_values_that_occurred() {
        let p = percentiles((1..=1_000).rev().collect());
        assert_eq!(
            p,
            json!({"count": 1000, "p50": 501, "p95": 951, "p99": 991, "max": 1000})
        );
        assert_eq!(percentiles(Vec::new())["max"], 0);
    }
}
