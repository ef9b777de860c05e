//! Counts next runs in the due index, and chooses the schedules whose rules a forecast evaluates.

use std::collections::BinaryHeap;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Query, Tenants};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_leader::due_index::DueScan;
use punctual_model::due::{DueKind, Level};
use punctual_state::reader::lists::ListReader;
use punctual_wire::limits;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sampled {
    hash: u64,
    pub(super) tenant: TenantNo,
    pub(super) id: ScheduleId,
    /// The time of the timer through which the schedule was found; `None` if it was found by name.
    pub(super) timer: Option<Timestamp>,
}

/// Schedules that stand for `population` schedules, in ascending order of their hashes.
pub(super) struct Sample {
    pub(super) members: Vec<Sampled>,
    pub(super) population: u64,
}

/// The next runs that were counted in the due index. Its times are log times.
pub(super) struct NextRuns {
    /// The next runs of unfiltered tenants in each second of the forecast.
    pub(super) seconds: Vec<u64>,
    /// The part of the index that was read completely.
    pub(super) covered: Range<Timestamp>,
    /// The end of that part, if a limit stopped the count inside the forecast period.
    pub(super) stopped_at: Option<Timestamp>,
}

/// Keeps the `most` schedules whose names have the lowest hashes.
struct LowestHashes {
    heap: BinaryHeap<Sampled>,
    most: usize,
    /// The fraction of the current tenant's names that is offered. Their hashes shrink by it, so that the tenant keeps
    /// its share of the sample.
    offered: (u64, u64),
}

impl LowestHashes {
    const fn new(most: u64) -> Self {
        Self {
            heap: BinaryHeap::new(),
            most: width::to_usize(most),
            offered: (1, 1),
        }
    }

    fn offer(&mut self, tenant: TenantNo, name: &[u8], timer: Option<Timestamp>) {
        let (part, whole) = self.offered;
        let hash = xxh3_64_with_seed(name, tenant.0.into()) / whole * part;
        let is_full = self.heap.len() >= self.most;
        if (!is_full || self.heap.peek().is_some_and(|top| hash < top.hash))
            && let Ok(id) = ScheduleId::new(&String::from_utf8_lossy(name))
        {
            if is_full {
                self.heap.pop();
            }
            self.heap.push(Sampled {
                hash,
                tenant,
                id,
                timer,
            });
        }
    }
}

/// Draws the samples that together stand for the tenants' `total` schedules.
pub(super) fn draw(
    query: &Query<'_>,
    tenants: &Tenants,
    total: u64,
) -> Result<(NextRuns, Vec<Sample>), Fault> {
    let start = query.start.logged();
    let mut next_runs = NextRuns {
        seconds: vec![0; width::to_usize(query.minutes * 60)],
        covered: start..start,
        stopped_at: None,
    };
    let mut samples = Vec::new();
    if total > query.sample_max {
        samples.extend(by_timer(query, tenants, &mut next_runs)?);
    }
    if next_runs.covered.start > Timestamp::MIN {
        samples.push(by_name(query, tenants, total)?);
    }
    Ok((next_runs, samples))
}

/// Reads the timers of the forecast period hour by hour, and then the earlier ones, whose schedules may fire again.
///
/// The schedules that are due soonest form a complete sample of their own. They include the most frequent ones, which
/// a random sample would miss or multiply.
fn by_timer(
    query: &Query<'_>,
    tenants: &Tenants,
    next_runs: &mut NextRuns,
) -> Result<[Sample; 2], Fault> {
    let watermarks = query.api.replica.memory().cluster.due_from;
    let (view, _, _) = query.api.replica.view();
    let clock = query.api.runtime.clock();
    let deadline = clock.monotonic().0 + limits::FORECAST_TIMERS_MS.max;
    let start = next_runs.covered.start;
    let second_of = |at: Timestamp| width::to_usize(at.since(start).0 / 1_000);
    let minute = |n: u64| start.plus(Millis::minutes(n.min(query.minutes)));
    let hours = (0..query.minutes)
        .step_by(60)
        .map(|n| (minute(n), minute(n + 60)));
    let only = tenants.keys().next().filter(|_| tenants.len() == 1);
    let mut lowest = LowestHashes::new(query.sample_max);
    let soonest_max = width::to_usize(query.sample_max / 100);
    let mut soonest: BinaryHeap<(Timestamp, TenantNo, Vec<u8>)> = BinaryHeap::new();
    let (mut read, mut found, mut population) = (0, 0, 0);
    'periods: for (from, to) in hours.chain([(Timestamp::MIN, start)]) {
        let is_inside = from >= start;
        for (level, watermark) in Level::ALL.into_iter().zip(watermarks) {
            // One tenant's scan seeks once for each bucket, which suits only a short period.
            let mut rest = Some(match only.filter(|_| is_inside) {
                Some(tenant) => DueScan::of_tenant(level, *tenant, from.max(watermark), to),
                None => DueScan::new(level, from.max(watermark), to),
            });
            while let Some(scan) = rest {
                let page = scan.read(view.as_ref())?;
                read += width::to_u64(page.entries.len());
                if read > query.timers_max || clock.monotonic().0 > deadline {
                    next_runs.stopped_at = is_inside.then_some(from);
                    break 'periods;
                }
                rest = page.rest;
                for entry in page.entries {
                    let may_fire = matches!(entry.kind, DueKind::Occurrence | DueKind::PauseEnd);
                    let Some(tenant) = tenants.get(&entry.tenant).filter(|_| may_fire) else {
                        continue;
                    };
                    found += 1;
                    let (at, name) = (entry.key.at, entry.id.as_bytes());
                    if soonest.len() < soonest_max || soonest.peek().is_some_and(|last| at < last.0)
                    {
                        soonest.push((at, entry.tenant, name.to_vec()));
                    } else {
                        lowest.offer(entry.tenant, name, Some(at));
                    }
                    if soonest.len() > soonest_max
                        && let Some((at, tenant, name)) = soonest.pop()
                    {
                        lowest.offer(tenant, &name, Some(at));
                    }
                    if is_inside
                        && tenant.is_unfiltered
                        && entry.kind == DueKind::Occurrence
                        && let Some(count) = next_runs.seconds.get_mut(second_of(entry.key.at))
                    {
                        *count += 1;
                    }
                }
            }
        }
        population = found;
        next_runs.covered = start.min(from)..next_runs.covered.end.max(to);
    }
    // Keys sort by tenant before time, so a period that was read only in part would favour some tenants.
    let covered = &next_runs.covered;
    for count in next_runs.seconds.iter_mut().skip(second_of(covered.end)) {
        *count = 0;
    }
    let mut exact = LowestHashes::new(query.sample_max);
    for (at, tenant, name) in soonest {
        exact.offer(tenant, &name, Some(at));
    }
    let [members, exact] = [lowest, exact].map(|chosen| {
        let mut members = chosen.heap.into_sorted_vec();
        members.retain(|it| it.timer.is_some_and(|at| covered.contains(&at)));
        members
    });
    let count = width::to_u64(exact.len());
    Ok([
        Sample {
            members,
            population: u64::saturating_sub(population, count),
        },
        Sample {
            members: exact,
            population: count,
        },
    ])
}

fn by_name(query: &Query<'_>, tenants: &Tenants, total: u64) -> Result<Sample, Fault> {
    let listing = ListReader::of(&query.api.replica);
    let clock = query.api.runtime.clock();
    let deadline = clock.monotonic().0 + limits::COMPUTING_MS.max / 2;
    let mut lowest = LowestHashes::new(query.sample_max);
    for (no, tenant) in tenants {
        // On a slow disk, the remaining tenants offer only the names that the sample needs.
        let names = match clock.monotonic().0 > deadline {
            true => query.sample_max,
            false => limits::FORECAST_NAMES.max,
        };
        let share = (tenant.schedules * total.min(names)).div_ceil(total);
        lowest.offered = (share, tenant.schedules);
        listing.schedule_names(*no, share, |name| lowest.offer(*no, name, None))?;
    }
    Ok(Sample {
        members: lowest.heap.into_sorted_vec(),
        population: total,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_that_offers_few_names_keeps_its_share_of_the_sample() {
        let mut lowest = LowestHashes::new(1_000);
        for (tenant, names) in [(1, 20_000), (2, 500)] {
            lowest.offered = (names, 20_000);
            for n in 0..names {
                lowest.offer(TenantNo(tenant), format!("s{n}").as_bytes(), None);
            }
        }
        let sample = lowest.heap.into_sorted_vec();
        for part in [&sample[..500], &sample[..]] {
            let second = part.iter().filter(|it| it.tenant == TenantNo(2)).count();
            assert!((42..58).contains(&(100 * second / part.len())), "{second}");
        }
    }
}
