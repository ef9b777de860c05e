//! Tests that leader changes at random moments lose no work, duplicate none, and expire no lease.

use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::testing::START;
use punctual_base::rule::When;

/// Runs a worker that survives leader changes, and abandons `lazy` percent of its leases.
async fn retrying_worker(cluster: Arc<FakeCluster>, name: WorkerId, lazy: u64) {
    let mut reports = Vec::new();
    loop {
        let leader = cluster.leader().await;
        let mut claim = a_claim(&name, "work", 3, Millis::secs(5));
        claim.reports = std::mem::take(&mut reports);
        let kept = claim.reports.clone();
        match leader.claim(claim).await {
            Ok(claimed) => {
                for granted in &claimed.leases {
                    if cluster.rng.below(100) >= lazy {
                        reports.push(complete(granted));
                    }
                }
                tokio::time::sleep(Duration::from_millis(cluster.rng.below(200))).await;
            }
            Err(_) => {
                reports = kept;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

/// Asserts that every occurrence was fired or skipped exactly once. Returns the numbers of ended executions and skipped
/// occurrences.
async fn check_schedules(cluster: &FakeCluster, seed: u64) -> (u64, u64) {
    let leader = cluster.leader().await;
    let (mut ended, mut skipped_in_all) = (0, 0);
    for n in 0..4_u64 {
        let id = ScheduleId::new(&format!("s{n}")).expect("a good name");
        let found = cluster
            .replica()
            .read()
            .schedule(TenantNo::DEFAULT, &id)
            .expect("readable");
        let (schedule, status) = found.expect("it exists");
        let rule = compiled(&schedule.spec.rule, id.as_str());
        let from = schedule.created_at.plus(Millis(1));
        let all = rule.count(from, status.cursor.plus(Millis(1)), 1 << 30).n;
        let skipped: u64 = status.skipped.values().sum();
        ended += status.created_count - status.open.len() as u64;
        skipped_in_all += skipped;
        assert_eq!(
            status.created_count + skipped,
            all,
            "seed {seed}: {id} lost or doubled one"
        );
        let next = status.next.expect("it goes on");
        assert!(
            next.due_at > leader.now().minus(Millis::secs(1)),
            "seed {seed}: {id} is behind"
        );
    }
    (ended, skipped_in_all)
}

async fn run_with_changes(seed: u64) {
    let cluster = Arc::new(FakeCluster::new(seed, 3));
    cluster.commit_within(1 + seed % 20);
    cluster.elect(0);
    let leader = cluster.leader().await;
    for n in 0..4_u64 {
        let name = format!("s{n}");
        let rule = RuleSpec::new(When::Every {
            every: Millis::secs(2 + n),
            anchor: START,
        });
        put_schedule(&leader, &cluster, &name, schedule_spec(rule))
            .await
            .expect("an answer");
    }
    for n in 0..3 {
        let name = worker(&format!("w{n}"));
        let task = retrying_worker(Arc::clone(&cluster), name, 10);
        tokio::runtime::Handle::current().spawn(task);
    }
    for _ in 0..12 {
        cluster.pass(500 + cluster.rng.below(6_000)).await;
        let next = cluster.rng.below(3);
        match cluster.rng.below(4) {
            0 => {
                cluster.depose();
                cluster.pass(cluster.rng.below(800)).await;
                cluster.elect(next);
            }
            1 => {
                cluster.elect_unseen(next);
                cluster.pass(cluster.rng.below(2_000)).await;
                cluster.notify_stale_leaders();
            }
            2 => cluster.lose_effects(usize::try_from(next).expect("small")),
            _ => cluster.elect(next),
        }
    }
    cluster.pass(90_000).await;
    let (ended, skipped) = check_schedules(&cluster, seed).await;
    // Summed over all nodes, the metrics count each event exactly once.
    let sum = |name| total(&cluster.leaders, name);
    assert_eq!(sum("executions_finished_total"), ended as f64);
    assert_eq!(sum("occurrences_skipped_total"), skipped as f64);
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn no_occurrence_is_lost_or_doubled_over_changes_of_leader() {
    for seed in 0..12 {
        run_with_changes(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_log() {
    async fn history(seed: u64) -> (u64, u64, Vec<(ExecutionId, Timestamp)>) {
        let cluster = Arc::new(FakeCluster::new(seed, 3));
        cluster.elect(0);
        let leader = cluster.leader().await;
        let rule = RuleSpec::new(When::Every {
            every: Millis::secs(2),
            anchor: START,
        });
        put_schedule(&leader, &cluster, "s", schedule_spec(rule))
            .await
            .expect("an answer");
        for n in 0..3 {
            let name = worker(&format!("w{n}"));
            let task = retrying_worker(Arc::clone(&cluster), name, 20);
            tokio::runtime::Handle::current().spawn(task);
        }
        cluster.pass(9_000).await;
        cluster.elect(1);
        cluster.pass(60_000).await;
        cluster.inspect_log(|w| (w.entries, w.commands, w.granted.clone()))
    }
    assert_eq!(history(5).await, history(5).await);
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_tells_its_callers_within_three_seconds() {
    let cluster = FakeCluster::new(41, 3);
    cluster.elect(0);
    let old = cluster.leader().await;
    cluster.elect_unseen(1);
    let begun = Instant::now();
    let claim = a_claim(&worker("w"), "work", 1, Millis::secs(60));
    let (written, claimed) = tokio::join!(
        old.submit(vec![submission(&queue("work"), START, template())]),
        old.claim(claim)
    );
    assert_eq!(written.err(), Some(Unavailable::Unknown));
    assert!(claimed.is_err());
    assert!(
        begun.elapsed() < Duration::from_secs(3),
        "{:?}",
        begun.elapsed()
    );
    assert!(!old.is_leading());
    // The old leader must not resume leading, because its proposals can never commit.
    cluster.pass(5_000).await;
    assert!(!old.is_leading());
    cluster.notify_stale_leaders();
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_replays_no_lease() {
    let cluster = FakeCluster::new(42, 3);
    cluster.elect(0);
    let old = cluster.leader().await;
    submit(&old, "work", START, 1).await;
    let mut claim = a_claim(&worker("w"), "work", 1, Millis::secs(1));
    claim.request_id = Some("once".to_owned());
    let first = old.claim(claim.clone()).await.expect("an answer");
    assert_eq!(first.leases.len(), 1);
    cluster.elect_unseen(1);
    let mut again = std::pin::pin!(old.claim(claim));
    assert!(futures::poll!(again.as_mut()).is_pending());
    tokio::time::advance(Duration::from_secs(10)).await;
    assert!(matches!(again.await, Err(Unavailable::NotLeader { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_retries_rejected_proposals_at_once() {
    let cluster = FakeCluster::new(43, 3);
    cluster.elect(0);
    cluster.leader().await;
    cluster.reject_proposals(3);
    cluster.elect(1);
    let begun = Instant::now();
    cluster.leader().await;
    let took = begun.elapsed();
    assert_eq!(cluster.reject_proposals(0), 0, "all three were asked for");
    assert!(took < Duration::from_millis(30), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_leader_retries_at_a_limited_rate() {
    let cluster = FakeCluster::new(44, 3);
    cluster.reject_proposals(u32::MAX);
    cluster.elect(0);
    cluster.pass(10_000).await;
    let asked = u32::MAX - cluster.reject_proposals(0);
    assert!((100..=5_000).contains(&asked), "{asked} in ten seconds");
    let begun = Instant::now();
    cluster.leader().await;
    assert!(begun.elapsed() < Duration::from_millis(300));
}

#[tokio::test(start_paused = true)]
async fn an_election_expires_no_lease() {
    let cluster = FakeCluster::new(40, 3);
    cluster.elect(0);
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 50).await;
    let claimed = leader
        .claim(a_claim(&worker("w"), "work", 50, Millis::secs(1)))
        .await;
    let leases = claimed.expect("an answer").leases;
    assert_eq!(leases.len(), 50);
    // The leader fails just before the leases expire, and the outage lasts past their deadline.
    cluster.pass(9_000).await;
    cluster.depose();
    cluster.pass(4_000).await;
    cluster.elect(2);
    let begin = Instant::now();
    let leader = cluster.leader().await;
    assert!(
        begin.elapsed() <= Duration::from_secs(1),
        "in office at once"
    );
    cluster.pass(9_000).await;
    assert_eq!(cluster.inspect_log(|w| w.expired), 0);
    let reports = leases.iter().map(complete).collect();
    let done = leader
        .report(worker("w"), reports)
        .await
        .expect("an answer");
    assert!(done.results.iter().all(is_ok));
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_failover_extends_the_time_to_report_but_not_the_timeout() {
    let cluster = FakeCluster::new(45, 3);
    cluster.elect(0);
    let leader = cluster.leader().await;
    let mut job = template();
    job.timeouts.attempt = Some(Millis::secs(3));
    let jobs = vec![submission(&queue("work"), START, job); 2];
    leader.submit(jobs).await.expect("an answer");
    let claimed = leader.claim(a_claim(&worker("w"), "work", 2, Millis::secs(1)));
    let leases = claimed.await.expect("an answer").leases;
    cluster.pass(2_000).await;
    cluster.elect(2);
    let leader = cluster.leader().await;
    cluster.pass(9_000).await;
    let reports = vec![complete(&leases[0]), renew(&leases[1])];
    let done = leader
        .report(worker("w"), reports)
        .await
        .expect("an answer");
    assert_eq!(
        Vec::from_iter(done.results.iter().map(is_ok)),
        [true, false]
    );
    cluster.pass(2_000).await;
    assert!(cluster.replica().memory().leases.is_empty());
}

/// A report from the previous term may be applied while the new leader starts. Its lease must be subtracted only once,
/// which the leader asserts itself in [`crate::admission::Admission::check_leased`].
#[tokio::test(start_paused = true)]
async fn leases_that_end_around_an_election_are_counted_out_once() {
    for seed in 0..12 {
        let cluster = FakeCluster::new(500 + seed, 2);
        cluster.elect(0);
        let leader = cluster.leader().await;
        submit(&leader, "work", START, 4).await;
        let claimed = leader.claim(a_claim(&worker("w"), "work", 3, Millis::ZERO));
        let leases = claimed.await.expect("an answer").leases;
        assert_eq!(leases.len(), 3);
        cluster.commit_within(50);
        let done = vec![complete(&leases[0])];
        let report = begin(&leader, |leader| async move {
            leader.report(worker("w"), done).await
        });
        cluster.pass(1).await;
        cluster.elect(1);
        let _unknown = report.await.expect("it runs");
        let leader = tokio::time::timeout(Duration::from_secs(30), cluster.leader()).await;
        let leader = leader.expect("its office stands");
        let claimed = leader.claim(a_claim(&worker("v"), "work", 1, Millis::secs(1)));
        assert_eq!(claimed.await.expect("an answer").leases.len(), 1);
        cluster.check();
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_rejects_requests_and_a_lost_term_leaves_none_waiting() {
    let cluster = FakeCluster::new(41, 2);
    cluster.elect(0);
    let leader = cluster.leader().await;
    let follower = &cluster.leaders[1];
    let refused = follower
        .submit(vec![submission(&queue("work"), START, template())])
        .await;
    assert_eq!(refused, Err(Unavailable::NotLeader { leader: Some(0) }));
    let claim = a_claim(&worker("w"), "work", 1, Millis::secs(50));
    let poll = begin_claim(&leader, claim);
    cluster.pass(100).await;
    cluster.elect(1);
    let ended = tokio::time::timeout(Duration::from_secs(1), poll).await;
    let ended = ended.expect("not left waiting").expect("it runs");
    assert!(
        matches!(ended, Err(Unavailable::NotLeader { .. })),
        "{ended:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn acknowledged_submissions_survive_every_change() {
    let cluster = Arc::new(FakeCluster::new(42, 3));
    cluster.commit_within(10);
    cluster.elect(0);
    let mut acknowledged = Vec::new();
    for round in 0..60_u64 {
        let leader = cluster.leader().await;
        let commands = (0..5)
            .map(|_| submission(&queue("work"), START, template()))
            .collect();
        let call = begin(
            &leader,
            |leader| async move { leader.submit(commands).await },
        );
        if round % 3 == 0 {
            cluster.pass(cluster.rng.below(12)).await;
            cluster.elect(cluster.rng.below(3));
        }
        if let Ok(answers) = call.await.expect("it runs") {
            acknowledged.extend(answers.into_iter().map(|answer| match answer.outcome {
                Outcome::Submitted { execution, .. } => execution,
                other => panic!("not submitted: {other:?}"),
            }));
        }
    }
    cluster.pass(1_000).await;
    assert!(acknowledged.len() >= 100, "{}", acknowledged.len());
    let replica = cluster.replica();
    for id in &acknowledged {
        let found = replica
            .read()
            .execution(TenantNo::DEFAULT, id)
            .expect("readable");
        assert!(found.is_some(), "{id} is gone");
    }
    cluster.check();
}
