//! Reports upcoming expiries, such as those of tokens and certificates, in responses and as a
//! metric.

use std::collections::BTreeMap;

use punctual_api::Api;
use punctual_api::metrics::NodeMetric;
use punctual_api::problems::node_warnings::certificate_deadline;
use punctual_base::limits::DEADLINE_SERIES;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_leader::metric::{MetricSample, Value};
use punctual_leader::outcome_metrics::OTHER;
use punctual_problems::deadlines::{Deadline, stored_deadlines};
use punctual_problems::text::deadline_out;
use punctual_validate::problem::Error;
use punctual_wire::v1;

use crate::metrics::seconds;

/// Converts the first `limit` deadlines for a response, and counts the rest.
pub(crate) fn deadlines_out(all: &[Deadline], limit: usize) -> (Vec<v1::Deadline>, Option<u64>) {
    let more = width::to_u64(all.len().saturating_sub(limit));
    let listed = all.iter().take(limit).map(deadline_out);
    (listed.collect(), (more > 0).then_some(more))
}

/// Adds a metric with the time left until each expiry, such as a token's. It includes expiries that are too far away to
/// be reported as a problem. This function does blocking reads from the store.
pub(crate) fn deadline_metrics(api: &Api, all: &mut Vec<MetricSample>) -> Result<(), Error> {
    let zones = api.compiler.zones(&api.replica.memory().calendar_data);
    let now = api.leader.now();
    let stored = stored_deadlines(&api.replica, Some(zones.release()), now)?;
    let mut add = |labels: [&str; 3], at: Timestamp| {
        let left = Value::Real(seconds(at.millis() - now.shown().millis()));
        all.push(NodeMetric::DeadlineLeft.sample(&labels, left));
    };
    let (mut counts, mut others) = (BTreeMap::new(), BTreeMap::new());
    for it in certificate_deadline(api).into_iter().chain(stored) {
        let (kind, name) = it.labels();
        let count = counts.entry(kind).or_insert(0_usize);
        *count += 1;
        if *count <= DEADLINE_SERIES.longest() {
            add([kind, it.tenant_name().unwrap_or_default(), &name], it.at);
        } else {
            let earliest = others.entry(kind).or_insert(it.at);
            *earliest = it.at.min(*earliest);
        }
    }
    for (kind, at) in others {
        add([kind, "", OTHER], at);
    }
    Ok(())
}
