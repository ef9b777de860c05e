//! Checks the leases that workers received from every-second schedules, for missing or duplicated runs.

use std::collections::BTreeMap;

use serde_json::json;

use crate::api_requests::put_schedule;
use crate::http::Api;
use crate::recording_workers::{LeaseRecord, by_occurrence};

/// Creates `count` schedules that fire every second on the queue `ticks`.
///
/// # Errors
/// Fails if a schedule is rejected.
pub async fn put_ticks(api: &Api, count: usize) -> Result<(), String> {
    for i in 0..count {
        let body = json!({"rule": {"every": "1s"}, "queue": "ticks", "kind": "tick"});
        put_schedule(api, &format!("tick-{i}"), &body).await?;
    }
    Ok(())
}

/// Converts an RFC 3339 timestamp to Unix seconds.
fn seconds(nominal: &str) -> i64 {
    nominal.parse().map_or(0, jiff::Timestamp::as_second)
}

/// Checks that each schedule fired every second without gaps, with one execution per second. Also runs
/// [`check_exclusive_leases`].
///
/// # Errors
/// Returns the first violation.
pub fn each_second_once(seen: &[LeaseRecord], schedules: usize) -> Result<(), String> {
    for ((schedule, nominal), executions) in by_occurrence(seen) {
        if executions.len() != 1 {
            return Err(format!(
                "{schedule} {nominal} was created twice: {executions:?}"
            ));
        }
    }
    let mut times: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for one in seen {
        if let (Some(schedule), Some(nominal)) = (&one.schedule, &one.nominal_at) {
            times.entry(schedule).or_default().push(seconds(nominal));
        }
    }
    if times.len() != schedules {
        return Err(format!("{} of {schedules} schedules fired", times.len()));
    }
    for (schedule, mut at) in times {
        at.sort_unstable();
        at.dedup();
        for pair in at.windows(2) {
            if let [a, b] = pair
                && b - a != 1
            {
                return Err(format!("{schedule}: nothing between {a} and {b}"));
            }
        }
    }
    check_exclusive_leases(seen)
}

/// Checks that each new lease of an execution has a higher fencing token, and that no execution was completed twice.
///
/// # Errors
/// Returns the first violation.
pub fn check_exclusive_leases(seen: &[LeaseRecord]) -> Result<(), String> {
    let mut last: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
    let mut completed: BTreeMap<&str, u64> = BTreeMap::new();
    for one in seen {
        let name = one.execution.as_str();
        if let Some((token, worker)) = last.insert(name, (one.token, &one.worker)) {
            // A worker sees the same lease twice if the first response was lost.
            let is_repeat = one.token == token && one.worker == worker;
            if one.token < token || (one.token == token && !is_repeat) {
                let (new, who) = (one.token, &one.worker);
                return Err(format!(
                    "{name}: token {new} for {who} after {token} for {worker}"
                ));
            }
        }
        if one.completion == "ok"
            && let Some(other) = completed.insert(name, one.token)
            && other != one.token
        {
            return Err(format!("{name}: completed under {other} and {}", one.token));
        }
    }
    Ok(())
}
