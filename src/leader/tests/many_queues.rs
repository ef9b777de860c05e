//! Tests that a leader with more ready queues than fit in its memory still grants every job once.

use std::collections::BTreeSet;

use super::large_rows::limited;
use super::*;
use crate::testing::START;
use punctual_budget::Part;

const QUEUES: usize = 6_000;

async fn fill(leader: &Arc<Leader>, queues: usize, job: &JobTemplate) {
    for some in Vec::from_iter(0..queues).chunks(200) {
        let job = |n| submission(&queue(&format!("q{n}")), START, job.clone());
        submit_all(leader, some.iter().map(job)).await;
    }
}

fn on_all_queues() -> Claim {
    Claim {
        queues: Vec::new(),
        lease: Millis::minutes(60),
        ..a_claim(&worker("w"), "q0", 250, Millis::secs(20))
    }
}

async fn assert_within_budget(cluster: &FakeCluster, leader: &Leader) {
    cluster.pass(1_100).await;
    for part in [Part::Ready, Part::Queues] {
        let pool = leader.budget().pool(part);
        assert!(pool.used() <= pool.size(), "{part:?}: {}", pool.used());
    }
}

#[tokio::test(start_paused = true)]
async fn unloaded_queues_keep_their_jobs_in_order_and_count_their_leases() {
    let (cluster, leader) = limited().await;
    let mut held = Vec::new();
    let later = JobTemplate {
        payload: b"2".to_vec(),
        ..template()
    };
    for job in [template(), later] {
        fill(&leader, 300, &job).await;
    }
    for is_later in [false, true] {
        fill(&leader, QUEUES, &template()).await;
        for n in (0..300).rev() {
            let claim = a_claim(&worker("w"), &format!("q{n}"), 1, Millis(0));
            let leases = leader.claim(claim).await.unwrap().leases;
            assert_eq!(leases[0].execution.template.payload == b"2", is_later);
            held.push(complete(&leases[0]));
        }
        assert_within_budget(&cluster, &leader).await;
    }
    fill(&leader, QUEUES, &template()).await;
    leader.report(worker("w"), held).await.unwrap();
    // The leader checks the lease counts of the queues that it loads again.
    cluster.pass(6_000).await;
    let claim = a_claim(&worker("w"), "q0", 10, Millis(0));
    assert_eq!(leader.claim(claim).await.unwrap().leases.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_worker_on_all_queues_gets_every_job_also_after_an_election() {
    for has_election in [false, true] {
        let (cluster, leader) = limited().await;
        fill(&leader, QUEUES, &template()).await;
        if has_election {
            cluster.depose();
            cluster.pass(100).await;
            cluster.elect(0);
        }
        let (leader, mut seen) = (cluster.leader().await, BTreeSet::new());
        assert_within_budget(&cluster, &leader).await;
        while seen.len() < QUEUES {
            let leases = leader.claim(on_all_queues()).await.unwrap().leases;
            assert!(!leases.is_empty(), "{}", seen.len());
            assert!(
                leases
                    .iter()
                    .all(|it| seen.insert(it.lease.execution.clone()))
            );
            let reports = leases.iter().map(complete).collect();
            leader.report(worker("w"), reports).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_does_not_make_the_leader_read_large_caches_without_pause() {
    let (cluster, leader) = limited().await;
    let job = JobTemplate {
        requires: (0..32)
            .map(|n| (format!("l{n}"), "x".repeat(250)))
            .collect(),
        ..template()
    };
    fill(&leader, 600, &job).await;
    let _idle = begin_claim(&leader, on_all_queues());
    // The test's clock advances only while the leader is idle.
    cluster.pass(2_000).await;
    assert_within_budget(&cluster, &leader).await;
    let claim = Claim {
        labels: job.requires,
        ..a_claim(&worker("other"), "q599", 1, Millis(0))
    };
    assert_eq!(leader.claim(claim).await.unwrap().leases.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_busy_queue_does_not_overtake_an_unloaded_preferred_one() {
    let (cluster, leader) = limited().await;
    fill(&leader, QUEUES, &template()).await;
    submit(&leader, "busy", START, 10).await;
    for preferred in ["q0", "q1500", "q5999"].map(queue) {
        let mut claim = a_claim(&worker("w"), "busy", 1, Millis(0));
        claim.queues.insert(0, preferred.clone());
        let served = leader.claim(claim).await.unwrap().leases[0].lease.queue;
        assert_eq!(served, cluster.replica().memory().queue_numbers[&preferred]);
    }
    let is_short = || {
        leader
            .budget()
            .state
            .is_short(Part::Queues, Some(TenantNo::DEFAULT))
    };
    cluster.pass(500).await;
    assert!(is_short());
}
