//! Tests a node that becomes leader with a wrong wall clock.

use super::*;
use crate::clock::ClockAgreement;
use crate::testing::START;
use punctual_base::rule::When;
use punctual_state::reader::StoredExecution;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// A machine starts with its hardware clock in local time, and the time service corrects it seconds later.
#[tokio::test(start_paused = true)]
async fn a_new_cluster_whose_clock_is_set_before_it_is_used_has_the_right_time() {
    for by in [2 * HOUR, -2 * HOUR] {
        let cluster = FakeCluster::new(51, 1);
        cluster.clock.jump(by);
        cluster.elect(0);
        cluster.leader().await;
        cluster.pass(4_000).await;
        cluster.clock.jump(-by);
        cluster.pass(5_000).await;
        let leader = cluster.leader().await;
        assert!(leader.clock().accepted);
        let now = leader.now();
        let passed = now.since(START).0;
        assert!((9_000..9_500).contains(&passed), "{by}: {passed}");
        let each_second = RuleSpec::new(When::Every {
            every: Millis::secs(1),
            anchor: START,
        });
        let soon = RuleSpec::new(When::At(now.plus(Millis::minutes(30))));
        for (name, rule) in [("tick", each_second), ("soon", soon)] {
            let put = put_schedule(&leader, &cluster, name, schedule_spec(rule)).await;
            put.expect("an answer");
        }
        cluster.pass(10_000).await;
        let created = cluster.inspect_log(|w| w.created.len());
        assert!((10..=11).contains(&created), "{by}: {created}");
        cluster.check();
    }
}

/// Three nodes, of which the first has died: the second is a hundred days ahead, and the third alone cannot outvote it.
#[tokio::test(start_paused = true)]
async fn with_one_node_down_a_wrong_clock_neither_fires_the_future_nor_erases_history() {
    let cluster = FakeCluster::new(50, 3);
    cluster.set_peer_verdict(ClockAgreement::Agree);
    cluster.elect(0);
    let leader = cluster.leader().await;
    let rule = RuleSpec::new(When::Every {
        every: Millis::minutes(10),
        anchor: START,
    });
    let put = put_schedule(&leader, &cluster, "tick", schedule_spec(rule)).await;
    put.expect("an answer");
    submit(&leader, "work", START.plus(Millis::hours(1)), 1).await;
    let done = submit(&leader, "work", START, 20).await;
    let mut work = a_claim(&worker("w"), "work", 20, Millis::secs(1));
    let claimed = leader.claim(work.clone()).await.expect("an answer").leases;
    work.reports = claimed.iter().map(complete).collect();
    work.wait = Millis::ZERO;
    leader.claim(work.clone()).await.expect("an answer");
    cluster.jump(1, 100 * DAY);
    cluster.set_peer_verdict(ClockAgreement::Unknown);
    cluster.depose();
    cluster.pass(12_000).await;
    cluster.elect(1);
    let leader = cluster.leader().await;
    assert!(!leader.clock().accepted);
    cluster.pass(5 * 60_000).await;
    let passed = leader.now().since(START).0;
    assert!((312_000..314_000).contains(&passed), "{passed}");
    work.reports.clear();
    let early = leader.claim(work).await.expect("an answer");
    assert_eq!(early.leases.len(), 0, "nothing is due yet");
    let kept = |id: &ExecutionId| {
        let found = cluster.replica().read().execution(TenantNo::DEFAULT, id);
        matches!(found, Ok(Some(StoredExecution::Final(..))))
    };
    assert_eq!(done.iter().filter(|id| kept(id)).count(), 20);
    // Once its clock is corrected, the node trusts it again and the schedule fires on time.
    cluster.jump(1, -100 * DAY);
    cluster.pass(5 * 60_000).await;
    let leader = cluster.leader().await;
    assert!(leader.clock().accepted);
    assert_eq!(cluster.inspect_log(|w| w.created.len()), 1);
    cluster.check();
}
