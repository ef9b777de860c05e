//! Tests which rows a node reads before they are due.

use super::*;
use crate::clock::NoopTrustedTimeStore;
use crate::handle::{LeaderDependencies, LeaderSettings};
use crate::testing::clocks::FixedClockAgreement;
use punctual_model::due::{DueEntry, DueKey, DueKind};
use punctual_state::replica::Replica;
use punctual_store::{Family, MemStore, StateStore, WriteBackStore, WriteBatch, due_keys, keys};

/// When a follower reads rows ahead, and how many. Each of `timers` gives the second at which it is set, and the
/// millisecond at which it is due. The store drops the rows at the second `evict_at`.
async fn follower_reads(
    timers: impl Iterator<Item = (u64, u64)> + Clone,
    evict_at: Option<u64>,
) -> Vec<(u64, u64)> {
    let cluster = FakeCluster::new(1, 1);
    let (consensus, _, runtime) = cluster.node_parts(0);
    let store = Arc::new(WriteBackStore::new(Arc::new(MemStore::new()), 1 << 10));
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
    let (start, mut reads) = (follower.now(), Vec::new());
    for second in (0..200).step_by(5) {
        let mut rows = WriteBatch::default();
        for (n, (_, ms)) in (1..)
            .zip(timers.clone())
            .filter(|(_, timer)| timer.0 == second)
        {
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
        if evict_at == Some(second) {
            store.end_loan().unwrap();
        }
        store.set_loan(1 << 20);
        cluster.pass(5_000).await;
        let [_, (_, rows)] = store.take_counts();
        reads.extend((rows > 0).then_some((second + 5, rows)));
    }
    reads
}

/// Two timers a second.
fn jittered(seconds: std::ops::Range<u64>) -> impl Iterator<Item = (u64, u64)> + Clone {
    (2 * seconds.start..2 * seconds.end).map(|n| (0, 250 + 500 * n))
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_each_burst_once_before_it_is_due_also_through_a_jitter_window() {
    let at_once = [(0, 32_000); 10].into_iter().chain([(0, 62_000); 9]);
    let reads = follower_reads(at_once.chain(jittered(90..190)), None).await;
    assert_eq!(reads, [(15, 20), (75, 260), (140, 140)]);
}

#[tokio::test(start_paused = true)]
async fn timers_that_join_a_jitter_window_after_it_was_read_are_read_too() {
    let reads = follower_reads(jittered(60..120).chain([(50, 102_000); 10]), None).await;
    assert_eq!(reads, [(45, 240), (85, 20)]);
}

#[tokio::test(start_paused = true)]
async fn rows_that_the_store_dropped_are_read_again() {
    let reads = follower_reads(jittered(60..120), Some(50)).await;
    assert_eq!(reads, [(45, 240), (55, 200)]);
}
