//! Tests which rows a node reads before they are due.

use super::*;
use crate::clock::NoopTrustedTimeStore;
use crate::handle::{LeaderDependencies, LeaderSettings};
use crate::testing::clocks::FixedClockAgreement;
use punctual_model::due::{DueEntry, DueKey, DueKind};
use punctual_state::replica::Replica;
use punctual_store::{Family, MemStore, StateStore, WriteBackStore, WriteBatch, due_keys, keys};

#[tokio::test(start_paused = true)]
async fn a_follower_reads_each_burst_once_before_it_is_due_also_through_a_jitter_window() {
    let cluster = FakeCluster::new(1, 1);
    let (consensus, _, runtime) = cluster.node_parts(0);
    let store = Arc::new(WriteBackStore::new(Arc::new(MemStore::new()), 1 << 20));
    let follower = Leader::start(LeaderDependencies {
        consensus,
        runtime,
        replica: Arc::new(Replica::open(Arc::<WriteBackStore<_>>::clone(&store)).unwrap()),
        peers: Arc::new(FixedClockAgreement::default()),
        time_store: Arc::new(NoopTrustedTimeStore),
        on_unfit: Box::new(|| {}),
        settings: LeaderSettings {
            burst_timers_min: 10,
            ..LeaderSettings::new(0)
        },
    });
    let (start, mut rows) = (follower.now(), WriteBatch::default());
    // Ten timers at once, nine at once, and two a second for a minute.
    let jittered = (0..120).map(|n| 120_250 + 500 * n);
    for (n, ms) in (1..).zip([62_000; 10].into_iter().chain([92_000; 9]).chain(jittered)) {
        let (tenant, id) = (TenantNo(n % 3), ScheduleId::new(&format!("n{n}")).unwrap());
        let key = DueKey::new(start, start.plus(Millis(ms)));
        let timer = DueEntry {
            key,
            tenant,
            kind: DueKind::Occurrence,
            id: id.to_string(),
        };
        rows.put(
            due_keys::family(key.level),
            due_keys::encode(&timer),
            Vec::new(),
        );
        rows.put(Family::Live, keys::schedule(tenant, &id), vec![1]);
        rows.put(Family::Live, keys::status(tenant, &id), vec![1]);
    }
    store.write(rows).unwrap();
    store.flush().unwrap();

    let mut reads = Vec::new();
    for second in (5..=200).step_by(5) {
        cluster.pass(5_000).await;
        let [_, (_, rows)] = store.take_counts();
        reads.extend((rows > 0).then_some((second, rows)));
    }
    let seconds = [45].into_iter().chain((105..=160).step_by(5));
    assert_eq!(
        reads,
        seconds.map(|second| (second, 20)).collect::<Vec<_>>()
    );
}
