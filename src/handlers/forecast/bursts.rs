//! Finds the peaks of a forecast whose runs will start late, and writes the command that spreads one.

use std::collections::BTreeSet;
use std::ops::Range;

use super::load::UNIT;
use super::{Query, Tenants};
use punctual_base::time::{Millis, duration};
use punctual_base::width;
use punctual_wire::{self as wire, v1};

/// Roughly the number of runs that two cores start in a second.
pub(super) const START_RATE: u64 = 10_000;
/// A peak is a burst if its last runs wait longer than this.
const LATE_SECONDS: u64 = 5;
/// Runs per second after spreading. It is well below [`START_RATE`], because spread runs share fewer log entries.
const SPREAD_RATE: u64 = 4_000;
pub(super) const WINDOW_MAX: Millis = Millis::hours(1);
/// Schedules that the command changes per second.
const UPDATE_RATE: u32 = 5_000;
/// A peak that rests on no more sampled schedules than this may be chance.
const CHANCE_SAMPLES: u64 = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Burst {
    /// Counted from the start of the forecast.
    seconds: Range<usize>,
    pub(super) runs: u64,
}

/// Finds the bursts in a load per second. `counted` is the exact part of that load. In the rest, one sampled schedule
/// stands for up to `weight`.
pub(super) fn find(load: &[u64], counted: &[u64], weight: u64, rate: u64) -> Vec<Burst> {
    let (mut found, mut end) = (Vec::new(), 0);
    for peak in load.chunk_by(|a, b| *a > rate && *b > rate) {
        let seconds = end..end + peak.len();
        end = seconds.end;
        let on_time = rate * (width::to_u64(peak.len()) - 1 + LATE_SECONDS);
        let runs: u64 = peak.iter().sum();
        let certain: u64 = counted
            .get(seconds.clone())
            .unwrap_or_default()
            .iter()
            .sum();
        if certain > on_time || runs > on_time.max(certain + CHANCE_SAMPLES * weight) {
            found.push(Burst { seconds, runs });
        }
    }
    found
}

impl Burst {
    fn window(&self) -> Millis {
        Millis::secs(self.runs.div_ceil(SPREAD_RATE).next_multiple_of(10)).min(WINDOW_MAX)
    }

    /// Suggests no jitter and no command if most runs would stay in the peak even with the `flattest` load.
    pub(super) fn advice(
        &self,
        query: &Query<'_>,
        tenants: &Tenants,
        schedules: &[wire::ForecastSchedule],
        flattest: &[u64],
    ) -> v1::ForecastBurst {
        let [from, to] = [self.seconds.start, self.seconds.end]
            .map(|n| query.start.plus(Millis::secs(width::to_u64(n))));
        let staying = flattest.get(self.seconds.clone()).unwrap_or_default();
        let can_spread = staying.iter().map(|it| it / UNIT).sum::<u64>() * 3 <= self.runs * 2;
        // Names of tenants and queues need no escaping in a shell.
        let (each, scope) = match scopes(query, tenants, schedules).as_slice() {
            [only] => (String::new(), format!(" {only}")),
            all => (
                format!("printf '%s\\n' '{}' | xargs -L1 ", all.join("' '")),
                String::new(),
            ),
        };
        let jitter = duration::format(self.window());
        let command = format!(
            "{each}punctual operation start update-schedules{scope} --since {from} --until {to} \
             --set '{{\"jitter\": \"{jitter}\"}}' --only-widen --rate {UPDATE_RATE}"
        );
        let (window, command) = match can_spread {
            true => (self.window(), command),
            false => (Millis::ZERO, String::new()),
        };
        wire::Fields::<v1::ForecastBurst> {
            due_from: wire::Instant(from),
            due_to: wire::Instant(to),
            occurrences: self.runs,
            jitter: window.into(),
            command,
        }
        .into()
    }
}

/// The options of each operation that the caller must start. A limited token has to name one tenant, or one queue.
fn scopes(
    query: &Query<'_>,
    tenants: &Tenants,
    schedules: &[wire::ForecastSchedule],
) -> Vec<String> {
    let (rights, has_queue) = (query.rights, query.queue.is_some());
    let queue = query
        .queue
        .map(|name| format!(" --queue {name}"))
        .unwrap_or_default();
    if tenants.len() > 1
        && rights.any(|it| it.allows_all_tenants() && (has_queue || it.allows_all_queues()))
    {
        return vec![format!("--all-tenants{queue}")];
    }
    let is_whole = |tenant: &str| {
        has_queue || rights.any(|it| it.allows_tenant(tenant) && it.allows_all_queues())
    };
    let whole = tenants.values().filter(|it| is_whole(it.id.as_str()));
    let mut scopes: BTreeSet<String> = whole
        .map(|it| format!("--tenant {}{queue}", it.id))
        .collect();
    for one in schedules.iter().filter(|it| !is_whole(&it.tenant)) {
        let is_everywhere = rights.any(|it| it.allows_all_tenants() && it.allows_queue(&one.queue));
        scopes.insert(match tenants.len() > 1 && is_everywhere {
            true => format!("--all-tenants --queue {}", one.queue),
            false => format!("--tenant {} --queue {}", one.tenant, one.queue),
        });
    }
    scopes.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_a_peak_whose_last_runs_wait_over_five_seconds() {
        for (peak, window) in [
            (vec![50_000], None),
            (vec![50_001], Some(20)),
            (vec![210_000], Some(60)),
            (vec![250_000], Some(70)),
            (vec![42_000; 5], Some(60)),
            (vec![3_500; 60], None),
        ] {
            let load = [&[9], peak.as_slice(), &[9]].concat();
            let found = find(&load, &load, 1, START_RATE).pop();
            let expected = window.map(|it| (1..1 + peak.len(), Millis::secs(it)));
            assert_eq!(found.map(|it| (it.seconds.clone(), it.window())), expected);
        }
    }

    #[test]
    fn one_sampled_schedule_is_no_burst_but_counted_runs_are() {
        let found = find(
            &[100_000, 0, 100_000],
            &[0, 0, 100_000],
            100_000,
            START_RATE,
        );
        assert_eq!(
            found,
            [Burst {
                seconds: 2..3,
                runs: 100_000
            }]
        );
    }
}
