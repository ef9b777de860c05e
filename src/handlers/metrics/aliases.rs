//! Exports some metrics under their names from the first release too, so that old dashboards and alerts keep working.
//! Each alias is derived from the series that replaced it.

use punctual_api::metrics::NodeMetric;
use punctual_leader::metric::{MetricSample, Value};
use punctual_leader::metrics::LeaderMetric;

punctual_leader::metrics! {
    /// Metrics under their former names.
    AliasMetric {
        QuorumAckAge: Gauge "raft_quorum_ack_age_milliseconds" Count []
            "Deprecated: `punctual_raft_quorum_ack_age_seconds` in milliseconds.";
        ClockAhead: Gauge "peer_clock_ahead_milliseconds" Count ["node"]
            "Deprecated: `punctual_peer_clock_ahead_seconds` in milliseconds.";
        LogTimeAge: Gauge "log_time_age_milliseconds" Count []
            "Deprecated: `punctual_log_time_age_seconds` in milliseconds.";
        ClockBehind: Gauge "leader_clock_behind_ms" Count []
            "Deprecated: `punctual_leader_clock_behind_seconds` in milliseconds.";
        Expired: Counter "leases_expired_total" Count []
            "Deprecated: the sum of `punctual_attempts_ended_total` with outcome `lease_expired`.";
        Undelivered: Counter "leases_undelivered_total" Count []
            "Deprecated: the sum of `punctual_attempts_ended_total` with outcome `undelivered`.";
    }
}

/// Derives the alias samples from the current metric samples.
pub(crate) fn of(metrics: &[MetricSample]) -> Vec<MetricSample> {
    let named = |name: &'static str| metrics.iter().filter(move |it| it.metric.name == name);
    let mut all = Vec::new();
    for (alias, present) in [
        (AliasMetric::QuorumAckAge, NodeMetric::QuorumAckAge.metric()),
        (AliasMetric::ClockAhead, NodeMetric::ClockAhead.metric()),
        (AliasMetric::LogTimeAge, NodeMetric::LogTimeAge.metric()),
        (AliasMetric::ClockBehind, LeaderMetric::ClockBehind.metric()),
    ] {
        all.extend(named(present.name).filter_map(|metric| {
            Some(MetricSample {
                metric: alias.metric(),
                labels: metric.labels.clone(),
                value: Value::Real((metric.value.number()? * 1_000.0).round()),
            })
        }));
    }
    for (alias, outcome) in [
        (AliasMetric::Expired, "lease_expired"),
        (AliasMetric::Undelivered, "undelivered"),
    ] {
        let counts = named(LeaderMetric::AttemptsEnded.metric().name).filter_map(|metric| {
            match (metric.labels.as_slice(), &metric.value) {
                ([_queue, of], Value::Whole(count)) if of == outcome => Some(*count),
                _ => None,
            }
        });
        all.push(alias.sample(&[], Value::Whole(counts.fold(0, u64::saturating_add))));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_have_the_old_units_and_no_new_labels() {
        let ended = |labels, count| LeaderMetric::AttemptsEnded.sample(labels, Value::Whole(count));
        let metrics = [
            NodeMetric::ClockAhead.sample(&["2"], Value::Real(-0.25)),
            NodeMetric::LogTimeAge.sample(&[], Value::seconds(1_001)),
            ended(&["a", "lease_expired"], 2),
            ended(&["b", "lease_expired"], 3),
            ended(&["lease_expired", "failed"], 7),
        ];
        let shown = |it: &MetricSample| {
            format!(
                "{}{:?} {}",
                it.metric.name,
                it.labels,
                it.value.number().unwrap()
            )
        };
        assert_eq!(
            of(&metrics).iter().map(shown).collect::<Vec<_>>(),
            [
                r#"peer_clock_ahead_milliseconds["2"] -250"#,
                "log_time_age_milliseconds[] 1001",
                "leases_expired_total[] 5",
                "leases_undelivered_total[] 0",
            ]
        );
    }
}
