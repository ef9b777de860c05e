//! Forecasts how many occurrences become due in each of the coming minutes and seconds.
//!
//! A sample of all schedules would miss a burst among millions. So a large forecast counts each schedule's next run in
//! the due index, and estimates only the later runs, from a sample of the schedules that it found there. If the index
//! is too long to read, a sample by name stands for the remaining schedules.
//!
//! Invariant: schedules are read in the order of a hash of their names, so they form a fair sample even if a limit
//! stops the scan early.

mod bursts;
mod load;
mod sample;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use self::load::{Load, UNIT};
use self::sample::{NextRuns, Sample, Sampled};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::leases::queue_name_of;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::outcome::Refusal;
use punctual_model::schedule::ScheduleState;
use punctual_validate::deadline::is_out_of_time;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

const MINUTE: Millis = Millis::minutes(1);
/// Minimum number of schedules to sample, even if that exceeds the forecast's time limit. A smaller sample would be
/// unreliable.
const SAMPLE_MIN: u64 = 500;

pub(super) fn route() -> Route {
    Route::new("GET", "/v1/forecast", "getForecast", handler!(get, Cpu))
        .summary(
            "schedules",
            "Forecasts occurrences per minute, with the peak per second. With many schedules, the result is estimated from a sample.",
        )
        .reads()
        .scoped()
        .param("start", "instant", "When the forecast starts, rounded down to a minute. Default: now.")
        .param("minutes", "integer", "Length of the forecast in minutes.")
        .param("tenant", "string", "Only schedules of this tenant.")
        .param("queue", "string", "Only schedules of this queue.")
        .response::<v1::Forecast>(200, "The forecast.")
        .errors(&[Code::TenantNotFound])
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let found = api.long_read(move |api| {
        let bound = &limits::FORECAST_MINUTES;
        let minutes = call.number("minutes", bound)?.unwrap_or(bound.max);
        let start = call.instant("start")?;
        let query = Query {
            api,
            rights: &call.rights,
            start: minute_of(start.unwrap_or_else(|| api.leader.now().shown())),
            minutes,
            tenant: call.param("tenant")?,
            queue: call.param("queue")?,
            sample_max: limits::FORECAST_SAMPLE.max,
            timers_max: limits::FORECAST_TIMERS.max,
            start_rate: bursts::START_RATE,
        };
        query.forecast()
    });
    Reply::json(200, &found.await?)
}

fn minute_of(at: Timestamp) -> Timestamp {
    at.minus(Millis(at.since(Timestamp::MIN).0 % MINUTE.0))
}

/// A request for a forecast, with its limits.
#[derive(Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) api: &'a Api,
    pub(crate) rights: &'a CallerPermissions,
    pub(crate) start: Timestamp,
    pub(crate) minutes: u64,
    pub(crate) tenant: Option<&'a str>,
    pub(crate) queue: Option<&'a str>,
    pub(crate) sample_max: u64,
    pub(crate) timers_max: u64,
    /// The number of runs that the cluster is assumed to start in a second.
    pub(crate) start_rate: u64,
}

/// A tenant that the forecast covers.
struct Tenant {
    id: TenantId,
    schedules: u64,
    /// When the pauses of the tenant and the cluster have ended; `None`: never.
    runs_from: Option<Timestamp>,
    /// Whether every next run counts, so that its schedule need not be read.
    is_unfiltered: bool,
}

type Tenants = BTreeMap<TenantNo, Tenant>;

impl Query<'_> {
    pub(crate) fn forecast(&self) -> Result<v1::Forecast, Error> {
        let tenants = self.tenants()?;
        let mut out = v1::Forecast::default();
        out.start = wire::Instant(self.start);
        out.schedules = tenants.values().map(|it| it.schedules).sum();
        let (next_runs, samples) = sample::draw(self, &tenants, out.schedules)?;
        let mut seconds: Vec<u64> = next_runs.seconds.iter().map(|n| n * UNIT).collect();
        let mut flattest = vec![0; seconds.len()];
        let timed = samples.iter().filter(|it| it.population > SAMPLE_MIN);
        let time = limits::COMPUTING_MS.max / width::to_u64(timed.count().max(1));
        let clock = self.api.runtime.clock();
        let mut weight = 1;
        for Sample {
            members,
            population,
        } in samples
        {
            let is_partial = width::to_u64(members.len()) < population;
            let mut load = Load::new(self.start, self.minutes, is_partial);
            let (deadline, mut examined) = (clock.monotonic().0 + time, 0);
            for member in &members {
                if examined >= SAMPLE_MIN && clock.monotonic().0 > deadline || is_out_of_time() {
                    break;
                }
                examined += 1;
                out.busiest
                    .extend(self.read(&tenants, &next_runs, member, &mut load)?);
            }
            for (part, sum) in [(load.due, &mut seconds), (load.flattest, &mut flattest)] {
                part.add_scaled_to(sum, population.max(examined), examined);
            }
            weight = weight.max(population / examined.max(1));
            out.examined += examined;
            out.sampled |= examined < population;
        }
        let rounded = |units: u64| (units + UNIT / 2) / UNIT;
        out.minutes = seconds
            .chunks(60)
            .map(|it| rounded(it.iter().sum()))
            .collect();
        let peak = |(minute, sum): (&[u64], &u64)| {
            minute
                .iter()
                .max()
                .map_or(0, |most| most.div_ceil(UNIT).min(*sum))
        };
        out.peaks_per_second = seconds.chunks(60).zip(&out.minutes).map(peak).collect();
        let seconds: Vec<u64> = seconds.into_iter().map(rounded).collect();
        let found = bursts::find(&seconds, &next_runs.seconds, weight, self.start_rate);
        out.bursts = width::to_u64(found.len());
        let largest = found.iter().min_by_key(|it| Reverse(it.runs));
        out.largest_burst = largest.map(|it| it.advice(self, &tenants, &out.busiest, &flattest));
        out.counted_until = next_runs.stopped_at.map(Into::into);
        out.busiest.sort_by_cached_key(|it| {
            (
                Reverse(it.occurrences),
                it.tenant.clone(),
                it.schedule_id.clone(),
            )
        });
        out.busiest.truncate(limits::FORECAST_LISTED.longest());
        Ok(out)
    }

    /// The requested tenants that the caller can access and that have schedules.
    fn tenants(&self) -> Result<Tenants, Error> {
        let memory = self.api.replica.memory();
        let mut tenants = Tenants::new();
        for (no, row) in &memory.tenants {
            let name = row.id.as_str();
            if self.tenant.is_some_and(|only| only != name)
                || !self.rights.any(|it| it.allows_tenant(name))
            {
                continue;
            }
            let mut pauses = row.paused.iter().chain(&memory.cluster.paused);
            let runs_from = pauses.try_fold(Timestamp::MIN, |at, pause| {
                Some(at.max(pause.until?.shown()))
            });
            let tenant = Tenant {
                id: row.id.clone(),
                schedules: memory.usage.get(no).map_or(0, |usage| usage.schedules),
                runs_from,
                is_unfiltered: runs_from == Some(Timestamp::MIN)
                    && self.queue.is_none()
                    && self
                        .rights
                        .any(|it| it.allows_tenant(name) && it.allows_all_queues()),
            };
            tenants.insert(*no, tenant);
        }
        if self.tenant.is_some() && tenants.is_empty() {
            return Err(Refusal::TenantNotFound.into());
        }
        tenants.retain(|_, it| it.schedules > 0);
        Ok(tenants)
    }

    /// Adds a schedule's occurrences to `load`, if it matches the filters and fires in the forecast period.
    fn read(
        &self,
        tenants: &Tenants,
        next_runs: &NextRuns,
        member: &Sampled,
        load: &mut Load,
    ) -> Result<Option<wire::ForecastSchedule>, Error> {
        let reader = self.api.replica.read();
        let found = reader.schedule(member.tenant, &member.id)?;
        let Some(((row, status), tenant)) = found.zip(tenants.get(&member.tenant)) else {
            return Ok(None);
        };
        let queue = queue_name_of(&reader, row.queue);
        let calendars = Arc::clone(&reader.calendar_data);
        drop(reader);
        let timer = status.due_key.map(|key| key.at);
        let is_in_other_sample =
            member.timer.is_none() && timer.is_some_and(|at| next_runs.covered.contains(&at));
        if is_in_other_sample
            || self.queue.is_some_and(|only| only != queue)
            || !self
                .rights
                .any(|it| it.allows_tenant(tenant.id.as_str()) && it.allows_queue(&queue))
        {
            return Ok(None);
        }
        let first = match &status.state {
            ScheduleState::Paused(pause) => pause.until.map(Timestamp::shown),
            _ => status.next.map(|next| next.nominal_at),
        };
        let Some((first, runs_from)) = first.zip(tenant.runs_from) else {
            return Ok(None);
        };
        let rule = self
            .api
            .compiler
            .stored(&calendars, &tenant.id, &row, status.basis);
        let rule = rule.map_err(|why| {
            let detail = format!(
                "the stored rule of {}/{} does not compile: {why}",
                tenant.id, row.id
            );
            Error::new(Code::Internal, detail)
        })?;
        let is_next_counted = tenant.is_unfiltered && member.timer == timer;
        let occurrences = load.add(
            &rule,
            &row.spec.rule,
            &status,
            first.max(runs_from),
            is_next_counted,
        );
        Ok((occurrences > 0).then(|| wire::ForecastSchedule {
            tenant: tenant.id.to_string(),
            schedule_id: row.id.to_string(),
            queue,
            occurrences,
        }))
    }
}
