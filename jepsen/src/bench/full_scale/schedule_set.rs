//! Defines the schedules of the `mission` benchmark: which tenant owns each one, and when it fires.

use std::fmt;

use serde_json::{Value, json};

use crate::bench::idle_schedules;
use crate::bench::load::{rfc3339, run_parallel};
use crate::bench::workloads::{SCHEDULE_BATCH, put_schedule_batch};
use crate::http::Api;

pub(super) const QUEUE: &str = "mission";
pub(super) const HOT_TENANT: &str = "t0";
pub(super) const STEADY_PER_SECOND: usize = 60;
const TENANTS: usize = 1_000;
/// Every n-th batch of schedules belongs to the hot tenant, which causes the burst.
const HOT_EVERY: usize = 10;
/// Maximum number of schedules that fire together: all those of the bursting tenant, at the benchmark's full size.
const BURST_MAX: usize = 5_000_000;

/// The benchmark's schedules. Most are idle. Those that fire are spread evenly among them, so that their rows are not
/// adjacent on disk.
#[derive(Clone, Copy, Debug)]
pub struct ScheduleSet {
    pub(super) schedules: usize,
    pub(super) burst: usize,
    pub(super) minutes: usize,
}

impl ScheduleSet {
    /// Describes `schedules` schedules, of which `burst` belong to one tenant and fire together every `minutes`
    /// minutes.
    ///
    /// # Errors
    /// Fails if the numbers are inconsistent.
    pub fn new(schedules: usize, burst: usize, minutes: usize) -> Result<Self, String> {
        if !60_usize.is_multiple_of(minutes) {
            return Err(format!("--minutes must divide 60, but is {minutes}"));
        }
        if !(1..=BURST_MAX).contains(&burst) {
            return Err(format!(
                "--burst must be between 1 and {BURST_MAX}, but is {burst}"
            ));
        }
        let population = Self {
            schedules,
            burst,
            minutes,
        };
        let unit = SCHEDULE_BATCH * HOT_EVERY;
        let hot = burst.max(population.steady().div_ceil(HOT_EVERY - 1));
        let least = hot.next_multiple_of(SCHEDULE_BATCH) * HOT_EVERY;
        if schedules < least || !schedules.is_multiple_of(unit) {
            return Err(format!(
                "--resting must be a multiple of {unit} and at least {least}, but is {schedules}"
            ));
        }
        Ok(population)
    }

    const fn steady(&self) -> usize {
        STEADY_PER_SECOND * 60 * self.minutes
    }

    /// The tenant and the rule of schedule number `i`.
    fn schedule(&self, i: usize) -> (usize, Value) {
        let (batch, offset) = (i / SCHEDULE_BATCH, i % SCHEDULE_BATCH);
        let hot = self.schedules / HOT_EVERY;
        if batch.is_multiple_of(HOT_EVERY) {
            let place = batch / HOT_EVERY * SCHEDULE_BATCH + offset;
            let rule = chosen(place, self.burst, hot).map(|_| self.burst_rule());
            return (0, rule.unwrap_or_else(|| idle_schedules::rule(i)));
        }
        let batch = batch - batch / HOT_EVERY - 1;
        let place = batch * SCHEDULE_BATCH + offset;
        let rule = chosen(place, self.steady(), self.schedules - hot).map(|n| self.steady_rule(n));
        let tenant = 1 + batch % (TENANTS - 1);
        (tenant, rule.unwrap_or_else(|| idle_schedules::rule(i)))
    }

    fn burst_rule(&self) -> Value {
        let minutes: Vec<_> = (0..60)
            .step_by(self.minutes)
            .map(|minute| minute.to_string())
            .collect();
        json!({"cron": format!("{} * * * *", minutes.join(",")), "time_zone": "Europe/Paris"})
    }

    fn steady_rule(&self, number: usize) -> Value {
        const NEW_YEAR_2026_MS: u64 = 1_767_225_600_000;
        let anchor = NEW_YEAR_2026_MS + (number * 1_000 / STEADY_PER_SECOND) as u64;
        json!({"every": format!("{}m", self.minutes), "anchor": rfc3339(anchor)})
    }

    /// Creates the tenants and their schedules.
    pub(super) async fn load(self, api: &Api) -> Result<(), String> {
        for tenant in 0..TENANTS {
            let path = format!("/v1/tenants/t{tenant}");
            api.put(&path, &json!({})).await?.success()?;
        }
        let api = api.clone();
        run_parallel(self.schedules / SCHEDULE_BATCH, 8, move |batch| {
            let (api, first) = (api.clone(), batch * SCHEDULE_BATCH);
            async move {
                let tenant = format!("t{}", self.schedule(first).0);
                let numbers = first..first + SCHEDULE_BATCH;
                put_schedule_batch(&api, &tenant, QUEUE, numbers, |i| self.schedule(i).1).await
            }
        })
        .await
    }
}

impl fmt::Display for ScheduleSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (schedules, burst, minutes) = (self.schedules, self.burst, self.minutes);
        write!(f, "{schedules} schedules, {burst} due every {minutes} min")
    }
}

/// Selects `count` evenly spaced positions in `0..all`. If `place` is selected, returns its index within the selection.
fn chosen(place: usize, count: usize, all: usize) -> Option<usize> {
    let number = place * count / all;
    ((place + 1) * count / all > number).then_some(number)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_hot_tenant_has_the_burst_and_the_others_the_steady_work() {
        let population = ScheduleSet::new(10_000, 700, 2).expect("sizes that fit");
        let (mut burst, mut anchors) = (0, BTreeSet::new());
        for (tenant, rule) in (0..10_000).map(|i| population.schedule(i)) {
            if rule == population.burst_rule() {
                assert_eq!(tenant, 0);
                burst += 1;
            } else if let Some(anchor) = rule["anchor"].as_str() {
                assert_ne!(tenant, 0);
                anchors.insert(anchor.to_owned());
            }
        }
        assert_eq!((burst, anchors.len()), (700, 7_200));
        let first = anchors.first().expect("an anchor");
        let last = anchors.last().expect("an anchor");
        assert_eq!(first, "2026-01-01T00:00:00.000Z");
        assert_eq!(last, "2026-01-01T00:01:59.983Z");
    }

    #[test]
    fn sizes_that_do_not_fit_are_rejected_with_the_fix() {
        let error = |schedules, burst, minutes| {
            ScheduleSet::new(schedules, burst, minutes).expect_err("no")
        };
        assert!(error(100_000, 50_000, 60).contains("at least 500000"));
        assert!(error(100_000, 1_000, 60).contains("at least 240000"));
        assert!(error(500_001, 50_000, 60).contains("a multiple of 5000"));
        assert!(error(500_000, 0, 60).contains("--burst must be between"));
        assert!(error(500_000, usize::MAX, 60).contains("--burst must be between"));
        assert!(error(500_000, 50_000, 7).contains("must divide 60"));
        assert!(error(500_000, 50_000, 0).contains("must divide 60"));
    }
}
