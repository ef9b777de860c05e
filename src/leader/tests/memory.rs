//! Tests that the leader stays within its memory budget, and still grants every job.

use super::*;
use crate::testing::{START, a_claim};
use punctual_budget::Part;
use punctual_model::command::admin::PutQueue;
use punctual_model::queue::QueueSpec;

async fn limited() -> (FakeCluster, Arc<Leader>) {
    let cluster = FakeCluster::with_memory_limit();
    cluster.elect(0);
    let leader = cluster.leader().await;
    (cluster, leader)
}

fn claim_on(name: &str) -> Claim {
    let mut claim = a_claim(&WorkerId::new("w").unwrap(), name, 250, Millis::secs(2));
    (claim.lease, claim.max_bytes) = (Millis::minutes(60), 8 << 20);
    claim
}

fn assert_within(leader: &Leader, part: Part) {
    let pool = leader.budget().pool(part);
    assert!((1..=pool.size()).contains(&pool.used()), "{}", pool.used());
}

#[tokio::test(start_paused = true)]
async fn jobs_with_distinct_large_labels_are_evicted_and_found_again() {
    let (cluster, leader) = limited().await;
    let labels = |job: usize| (0..32).map(move |n| (format!("l{n}"), format!("{job:0250}")));
    let names: Vec<_> = (0..30).map(|n| format!("q{n}")).collect();
    for name in &names {
        let job = |n| JobTemplate {
            requires: labels(n).collect(),
            ..template()
        };
        let jobs = (0..40).map(|n| submission(&queue(name), START, job(n)));
        leader.submit(jobs.collect()).await.unwrap();
    }
    for job in [39, 0, 20] {
        cluster.pass(600).await;
        assert_within(&leader, Part::Ready);
        for name in &names {
            let claim = Claim {
                labels: labels(job).collect(),
                ..claim_on(name)
            };
            assert_eq!(
                leader.claim(claim).await.unwrap().leases.len(),
                1,
                "{name} {job}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn grants_wait_until_earlier_responses_are_sent() {
    let (cluster, leader) = limited().await;
    let job = JobTemplate {
        payload: vec![b'1'; 200_000],
        ..template()
    };
    leader
        .submit(vec![submission(&queue("q"), START, job); 30])
        .await
        .unwrap();
    let mut unsent = Vec::new();
    for _ in 0..3 {
        unsent.push(leader.claim(claim_on("q")).await.unwrap());
        assert_within(&leader, Part::Claims);
    }
    assert!(unsent[2].leases.is_empty());
    let sending = async {
        cluster.pass(500).await;
        drop(unsent);
    };
    let (next, ()) = tokio::join!(leader.claim(claim_on("q")), sending);
    assert!(!next.unwrap().leases.is_empty());
}

#[tokio::test(start_paused = true)]
async fn timers_beyond_the_budget_fire_and_leases_stop_at_their_share() {
    let (cluster, leader) = limited().await;
    submit(&leader, "q", START.plus(Millis::secs(20)), 13_000).await;
    cluster.pass(600).await;
    let budget = leader.budget();
    assert!(budget.pool(Part::Timers).used() <= budget.pool(Part::Timers).size() / 4);
    cluster.pass(25_000).await;
    while !leader.claim(claim_on("q")).await.unwrap().leases.is_empty() {}
    let used = budget.state.lease_bytes(&cluster.replica().memory());
    let size = budget.pool(Part::Leases).size();
    assert!(
        (size * 8 / 10..size * 95 / 100).contains(&used),
        "{used} of {size}"
    );
}

#[tokio::test(start_paused = true)]
async fn thousands_of_blocked_keys_fit_and_their_jobs_run_when_they_are_released() {
    const KEYS: usize = 3_500;
    let (cluster, leader) = limited().await;
    let spec = QueueSpec {
        max_leased_per_key: Some(1),
        ..QueueSpec::default()
    };
    let put = PutQueue {
        queue: queue("q"),
        spec,
        expect: Expect::Any,
    };
    leader.submit(vec![envelope(put.into())]).await.unwrap();
    let mut running = Vec::new();
    for _ in 0..2 {
        let job = |n| JobTemplate {
            concurrency_key: Some(format!("{n:0250}")),
            ..template()
        };
        let jobs = (0..KEYS).map(|n| submission(&queue("q"), START, job(n)));
        leader.submit(jobs.collect()).await.unwrap();
        while let leases @ [_, ..] = &*leader.claim(claim_on("q")).await.unwrap().leases {
            running.extend(leases.iter().map(complete));
        }
    }
    assert_eq!(running.len(), KEYS);
    // The cache is filled only while a worker waits.
    let measuring = async {
        cluster.pass(1_500).await;
        assert_within(&leader, Part::Ready);
    };
    let (blocked, ()) = tokio::join!(leader.claim(claim_on("q")), measuring);
    assert!(blocked.unwrap().leases.is_empty());
    for report in running.into_iter().step_by(KEYS / 4) {
        leader.report(worker("w"), vec![report]).await.unwrap();
        let claim = Claim {
            wait: Millis::secs(10),
            ..claim_on("q")
        };
        assert_eq!(leader.claim(claim).await.unwrap().leases.len(), 1);
    }
}
