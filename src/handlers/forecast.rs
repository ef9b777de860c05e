//! Forecasts how many occurrences become due in each of the coming minutes.
//!
//! Invariant: schedules are read in the order of a hash of their names, so they form a fair sample even if a limit
//! stops the scan early.

use std::cmp::Reverse;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use punctual_api::leases::queue_name_of;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_api::{Api, reads};
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_calendar::CompiledRule;
use punctual_model::command::outcome::Refusal;
use punctual_model::schedule::{ScheduleState, ScheduleStatus};
use punctual_state::reader::lists::ListReader;
use punctual_validate::deadline::is_out_of_time;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

const MINUTE: Millis = Millis::minutes(1);
/// Minimum number of schedules to sample, even if that exceeds the forecast's time limit. A smaller sample would be
/// unreliable.
const SAMPLE_MIN: u64 = 500;

pub(super) fn route() -> Route {
    Route::new("GET", "/v1/forecast", "getForecast", handler!(get, Cpu))
        .summary(
            "schedules",
            "Forecasts occurrences per minute. With many schedules, the result is estimated from a sample.",
        )
        .reads()
        .scoped()
        .param("start", "instant", "When the forecast starts, rounded down to a minute. Default: now.")
        .param("minutes", "integer", "Length of the forecast in minutes.")
        .param("tenant", "string", "Only schedules of this tenant.")
        .param("queue", "string", "Only schedules of this queue.")
        .response::<wire::Forecast>(200, "The forecast.")
        .errors(&[Code::TenantNotFound])
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let found = api.long_read(move |api| forecast(api, &call));
    Reply::json(200, &found.await?)
}

fn forecast(api: &Api, call: &Call) -> Result<wire::Forecast, Error> {
    let bound = &limits::FORECAST_MINUTES;
    let length = call.number("minutes", bound)?.unwrap_or(bound.max);
    let start = minute_of(
        call.instant("start")?
            .unwrap_or_else(|| api.leader.now().shown()),
    );
    let mut load = LoadByMinute {
        start,
        minutes: vec![0; width::to_usize(length)],
    };
    let tenants = tenants(api, call)?;
    let schedules = tenants.iter().map(|(_, count)| count).sum();
    let names = sample(api, &tenants, schedules)?;
    let clock = api.runtime.clock();
    let deadline = clock.monotonic().0 + limits::COMPUTING_MS.max;
    let (mut examined, mut busiest) = (0, Vec::new());
    for (_, tenant, id) in &names {
        if examined >= SAMPLE_MIN && clock.monotonic().0 > deadline || is_out_of_time() {
            break;
        }
        examined += 1;
        busiest.extend(load.read(api, call, *tenant, id)?);
    }
    let sampled = examined < schedules;
    for count in load.minutes.iter_mut().filter(|_| sampled) {
        *count = (*count * schedules + examined / 2) / examined.max(1);
    }
    busiest.sort_by_cached_key(|it| {
        (
            Reverse(it.occurrences),
            it.tenant.clone(),
            it.schedule_id.clone(),
        )
    });
    busiest.truncate(limits::FORECAST_LISTED.longest());
    Ok(wire::Forecast {
        start: wire::Instant(start),
        minutes: load.minutes,
        schedules,
        examined,
        sampled,
        busiest,
    })
}

/// The requested tenants that the caller can access, each with its number of schedules.
fn tenants(api: &Api, call: &Call) -> Result<Vec<(TenantNo, u64)>, Error> {
    let (memory, only) = (api.replica.memory(), call.param("tenant")?);
    let is_meant = |name: &str| {
        only.is_none_or(|only| only == name) && call.rights.any(|it| it.allows_tenant(name))
    };
    let meant = memory
        .tenants
        .iter()
        .filter(|(_, row)| is_meant(row.id.as_str()));
    let meant: Vec<_> = meant
        .map(|(no, _)| (*no, memory.usage.get(no).map_or(0, |usage| usage.schedules)))
        .collect();
    match only.is_some() && meant.is_empty() {
        true => Err(Refusal::TenantNotFound.into()),
        false => Ok(meant),
    }
}

/// Samples the schedules whose names have the lowest hashes, in ascending order.
fn sample(
    api: &Api,
    tenants: &[(TenantNo, u64)],
    total: u64,
) -> Result<Vec<(u64, TenantNo, ScheduleId)>, Error> {
    let listing = ListReader::of(&api.replica);
    let (drawn_from, most) = (
        total.min(limits::FORECAST_NAMES.max),
        limits::FORECAST_SAMPLE.max,
    );
    let highest = if total > most {
        u64::MAX / drawn_from * most
    } else {
        u64::MAX
    };
    let mut names = Vec::new();
    for (tenant, count) in tenants.iter().filter(|(_, count)| *count > 0) {
        listing.schedule_names(*tenant, (count * drawn_from).div_ceil(total), |name| {
            let hash = xxh3_64_with_seed(name, tenant.0.into());
            if hash <= highest
                && let Ok(id) = ScheduleId::new(&String::from_utf8_lossy(name))
            {
                names.push((hash, *tenant, id));
            }
        })?;
    }
    names.sort_unstable();
    Ok(names)
}

fn minute_of(at: Timestamp) -> Timestamp {
    at.minus(Millis(at.since(Timestamp::MIN).0 % MINUTE.0))
}

struct LoadByMinute {
    start: Timestamp,
    minutes: Vec<u64>,
}

impl LoadByMinute {
    /// Adds a schedule's occurrences, if it matches the filters and fires in the forecast period.
    fn read(
        &mut self,
        api: &Api,
        call: &Call,
        tenant: TenantNo,
        id: &ScheduleId,
    ) -> Result<Option<wire::ForecastSchedule>, Error> {
        let reader = api.replica.read();
        let Some(((row, status), owner)) = reader
            .schedule(tenant, id)?
            .zip(reader.tenants.get(&tenant))
        else {
            return Ok(None);
        };
        let queue = queue_name_of(&reader, row.queue);
        if call.param("queue")?.is_some_and(|only| only != queue)
            || !call
                .rights
                .any(|it| it.allows_tenant(owner.id.as_str()) && it.allows_queue(&queue))
        {
            return Ok(None);
        }
        let first = match &status.state {
            ScheduleState::Paused(pause) => pause.until.map(Timestamp::shown),
            _ => status.next.map(|next| next.nominal_at),
        };
        let pauses = owner
            .paused
            .iter()
            .chain(&reader.cluster.paused)
            .map(|pause| pause.until.map(Timestamp::shown));
        let Some(first) = pauses
            .chain([first])
            .try_fold(Timestamp::MIN, |at, end| Some(at.max(end?)))
        else {
            return Ok(None);
        };
        let tenant = owner.id.clone();
        drop(reader);
        let rule = reads::compile(api, call, &tenant, (&row, &status))?;
        let tenant = tenant.to_string();
        let occurrences = self.add(&rule, &status, first, row.spec.rule.max_occurrences);
        Ok((occurrences > 0).then(|| wire::ForecastSchedule {
            tenant,
            schedule_id: id.to_string(),
            queue,
            occurrences,
        }))
    }

    /// Adds a rule's occurrences from `first` on to the per-minute counts, and returns their number. Loops at most once
    /// per forecast minute.
    fn add(
        &mut self,
        rule: &CompiledRule,
        status: &ScheduleStatus,
        first: Timestamp,
        max: Option<u64>,
    ) -> u64 {
        if rule.after_end().is_some() {
            let next = status.next.filter(|next| next.nominal_at >= first);
            return next.map_or(0, |next| self.count(next.due_at, 1));
        }
        let end = self
            .start
            .plus(Millis::minutes(width::to_u64(self.minutes.len())));
        // Include the last occurrence before the period, because jitter may delay it into the period.
        let mut from = rule
            .prev(self.start)
            .map_or(self.start, |fire| fire.nominal)
            .max(first);
        let mut left = max.map_or(u64::MAX, |max| {
            max.saturating_sub(status.created_count + rule.count(first, from, max).n)
        });
        let mut added = 0;
        while let Some(fire) = rule
            .next(from.minus(Millis(1)))
            .filter(|fire| fire.nominal < end && left > 0)
        {
            from = minute_of(fire.nominal).plus(MINUTE);
            let count = rule.count(fire.nominal, from, left).n.max(1);
            // Jitter never passes the next scheduled time, so only a minute's last occurrence can move to a later
            // minute.
            let last = if count > 1 {
                rule.prev(from).unwrap_or(fire)
            } else {
                fire
            };
            added += self.count(fire.nominal, count - 1) + self.count(rule.due_at(last.nominal), 1);
            left -= count;
        }
        added
    }

    /// Adds `count` occurrences to the minute of `at`. Returns `count`, or 0 if `at` is outside the forecast period.
    fn count(&mut self, at: Timestamp, count: u64) -> u64 {
        let minute = self
            .minutes
            .get_mut(width::to_usize(at.since(self.start).0 / MINUTE.0));
        minute.filter(|_| at >= self.start).map_or(0, |sum| {
            *sum += count;
            count
        })
    }
}
