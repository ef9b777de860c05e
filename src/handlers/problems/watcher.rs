//! Reports problems without a request for them: as notifications and as metrics.
//!
//! Invariant: however many problems there are, each of the two takes a small, fixed part of one core.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{EXAMINED_MAX, Finder};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::metrics::NodeMetric;
use punctual_base::feature;
use punctual_leader::metric::{MetricSample, Value};
use punctual_leader::outcome_metrics::OTHER;
use punctual_model::command::Envelope;
use punctual_model::problem::ReviewProblems;
use punctual_state::problems::ProblemRow;
use punctual_validate::problem::Error;

const INTERVAL: Duration = Duration::from_secs(5);
/// After a search for problems, the next one waits this many times as long as it took.
const REST_FACTOR: u32 = 30;
const ITEMS_PER_COMMAND: usize = 50;
/// Maximum number of time series that name a tenant.
const SERIES_MAX: usize = 1_000;

/// Sends the event `problem`, and deletes the acknowledgements of problems that have ended. Runs until it is dropped.
pub async fn watch_problems(api: Arc<Api>) {
    let mut rest = INTERVAL;
    loop {
        tokio::time::sleep(rest).await;
        if !api.leader.is_leading() || !api.replica.memory().cluster.has(feature::PROBLEM_INDEX) {
            continue;
        }
        let began = tokio::time::Instant::now();
        let commands = api.long_read(review).await;
        rest = INTERVAL.max(began.elapsed() * REST_FACTOR);
        match commands {
            Ok(commands) => {
                for command in commands {
                    let _repeated_in_the_next_round = api
                        .leader
                        .submit(vec![Envelope::leader(command.into())])
                        .await;
                }
            }
            Err(error) => tracing::warn!(?error, "cannot check for problems"),
        }
    }
}

fn review(api: &Api) -> Result<Vec<ReviewProblems>, Error> {
    let rights = CallerPermissions::everything();
    let mut finder = Finder::new(api, &rights);
    // Read the acknowledgements first, so that one given during the search is kept.
    let mut ended = Vec::new();
    for tenant in finder.indexed_tenants()? {
        let ids =
            api.replica
                .read()
                .problem_names(tenant, ProblemRow::Acknowledgement, EXAMINED_MAX)?;
        for id in ids {
            let row = api
                .replica
                .read()
                .problem_row(tenant, ProblemRow::Acknowledgement, &id)?;
            ended.extend(row.map(|row| (tenant, id, row)));
        }
    }
    let all = finder.all()?;
    let listed = all.iter().map(|it| ((it.tenant, &it.shown.id), &it.shown));
    let listed: BTreeMap<_, _> = listed.collect();
    let incomplete = all.iter().filter(|it| it.shown.cause == super::TOO_MANY);
    let incomplete: BTreeSet<_> = incomplete.map(|it| it.tenant).collect();
    ended.retain(|(tenant, id, _)| match listed.get(&(*tenant, id)) {
        Some(problem) => problem.acknowledged_by.is_none(),
        None => !incomplete.contains(tenant),
    });
    let changes = finder
        .changes
        .chunks(ITEMS_PER_COMMAND)
        .map(|some| ReviewProblems {
            changes: some.to_vec(),
            ended: Vec::new(),
        });
    let ends = ended.chunks(ITEMS_PER_COMMAND).map(|some| ReviewProblems {
        changes: Vec::new(),
        ended: some.to_vec(),
    });
    Ok(changes.chain(ends).collect())
}

/// Adds the number of unacknowledged problems by tenant and cause. Only the leader reports them.
pub(crate) fn problem_metrics(api: &Api, all: &mut Vec<MetricSample>) -> Result<(), Error> {
    if !api.leader.is_leading() {
        return Ok(());
    }
    let (mut cached, clock) = (api.metrics.problems.lock(), api.runtime.clock());
    let began = clock.monotonic().0;
    if cached.1 <= began {
        // One series is always present, so that "no problem" differs from "no data".
        let mut counts = BTreeMap::from([(["default".to_owned(), "failed".to_owned()], 0)]);
        let found = Finder::new(api, &CallerPermissions::everything()).all()?;
        for it in found
            .into_iter()
            .map(|it| it.shown)
            .filter(|it| it.acknowledged_by.is_none())
        {
            let tenant = if counts.len() < SERIES_MAX {
                it.tenant.unwrap_or_default()
            } else {
                OTHER.to_owned()
            };
            *counts.entry([tenant, it.cause]).or_default() += 1;
        }
        *cached = (
            counts,
            began + clock.monotonic().0.saturating_sub(began) * u64::from(REST_FACTOR),
        );
    }
    all.extend(cached.0.iter().map(|([tenant, cause], count)| {
        NodeMetric::Problems.sample(&[tenant, cause], Value::Whole(*count))
    }));
    Ok(())
}
