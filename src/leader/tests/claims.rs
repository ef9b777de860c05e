//! Tests claims, reports and leases from a worker's point of view.

use tokio::time::Instant;

use super::*;
use crate::testing::START;
use crate::workers::LeaseScope;
use punctual_model::command::admin::{AdminCommand, PutKey, PutQueue};
use punctual_model::command::leases::{
    ExpireItem, LeaseCommand, LeaseRef, RevokeCause, RevokeLeases,
};
use punctual_model::command::outcome::LostReason;
use punctual_model::policy::RateLimit;
use punctual_model::queue::QueueSpec;
use punctual_model::retention::RetentionClass;
use punctual_store::keys;

#[tokio::test(start_paused = true)]
async fn a_waiting_claim_is_served_as_soon_as_work_arrives() {
    let cluster = FakeCluster::one(1).await;
    let leader = cluster.leader().await;
    let claim = a_claim(&worker("w"), "work", 1, Millis::secs(20));
    let poll = begin_claim(&leader, claim);
    cluster.pass(5_000).await;
    let begin = Instant::now();
    let ids = submit(&leader, "work", START, 1).await;
    let claimed = poll.await.expect("it runs").expect("the leader answers");
    assert!(begin.elapsed().as_millis() <= 20, "{:?}", begin.elapsed());
    assert_eq!(claimed.leases.len(), 1);
    assert_eq!(claimed.leases[0].lease.execution, ids[0]);
    assert_eq!(claimed.deadlines.len(), 1);
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_work_ends_when_its_time_is_over() {
    let cluster = FakeCluster::one(2).await;
    let leader = cluster.leader().await;
    let begin = Instant::now();
    let claimed = leader
        .claim(a_claim(&worker("w"), "work", 1, Millis::secs(3)))
        .await;
    assert!(claimed.expect("an answer").leases.is_empty());
    let took = begin.elapsed().as_millis();
    assert!((3_000..3_050).contains(&took), "{took}");
    let now = leader
        .claim(a_claim(&worker("w"), "work", 1, Millis::ZERO))
        .await;
    let now = now.expect("an answer");
    assert!(now.leases.is_empty() && now.poll_after > Millis::ZERO);
}

/// The built-in HTTP worker claims jobs from all queues. Such a claim also covers queues that are created while it
/// waits.
#[tokio::test(start_paused = true)]
async fn a_claim_on_all_queues_finds_matching_jobs_in_any_queue() {
    let cluster = FakeCluster::one(21).await;
    let leader = cluster.leader().await;
    let mut claim = a_claim(&worker("w"), "none", 4, Millis::secs(20));
    claim.queues.clear();
    claim.kinds = Some(vec![Kind::new("call").expect("a kind")]);
    claim.slots = Some(4);
    let call = JobTemplate {
        kind: Kind::new("call").expect("a kind"),
        ..template()
    };
    submit(&leader, "busy", START, 300).await;
    let poll = begin_claim(&leader, claim.clone());
    cluster.pass(100).await;
    let begin = Instant::now();
    let work = submission(&queue("new"), START, call.clone());
    leader.submit(vec![work]).await.expect("an answer");
    let claimed = poll.await.expect("it runs").expect("an answer");
    assert!(begin.elapsed().as_millis() <= 20, "{:?}", begin.elapsed());
    assert_eq!(claimed.leases.len(), 1);
    claim.reports = vec![complete(&claimed.leases[0])];

    // Every queue gets a turn, even if its matching jobs are behind jobs for other workers.
    let mut works = Vec::new();
    for name in ["busy", "other"] {
        works.extend(vec![submission(&queue(name), START, call.clone()); 8]);
    }
    leader.submit(works).await.expect("an answer");
    let mut served = std::collections::BTreeSet::new();
    claim.max = 2;
    for _ in 0..4 {
        let claimed = leader.claim(claim.clone()).await.expect("an answer");
        assert_eq!(claimed.leases.len(), 2);
        served.extend(claimed.leases.iter().map(|granted| granted.lease.queue));
        claim.reports = claimed.leases.iter().map(complete).collect();
    }
    assert_eq!(served.len(), 2, "half of each is left");
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn one_item_goes_to_one_waiter_in_order_of_arrival() {
    let cluster = FakeCluster::one(3).await;
    let leader = cluster.leader().await;
    let mut polls = Vec::new();
    for n in 0..5 {
        let name = worker(&format!("w{n}"));
        let claim = a_claim(&name, "work", 1, Millis::secs(5));
        polls.push(begin_claim(&leader, claim));
        cluster.pass(1).await;
    }
    submit(&leader, "work", START, 2).await;
    let mut got = Vec::new();
    for poll in polls {
        let claimed = poll.await.expect("it runs").expect("the leader answers");
        got.push(claimed.leases.len());
    }
    assert_eq!(got, [1, 1, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_whose_caller_hung_up_gives_its_leases_back_without_an_attempt() {
    let cluster = FakeCluster::one(4).await;
    cluster.commit_within(40);
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1).await;
    for patience in [1, 5, 10, 20, 30, 45, 60] {
        let poll = leader.claim(a_claim(&worker("gone"), "work", 1, Millis::secs(20)));
        let patience = std::time::Duration::from_millis(patience);
        if let Ok(claimed) = tokio::time::timeout(patience, poll).await {
            let claimed = claimed.expect("the leader answers");
            let lease = &claimed.leases[0].lease;
            let item = ExpireItem {
                tenant: lease.tenant,
                lease: LeaseRef {
                    execution: lease.execution.clone(),
                    attempt: lease.attempt,
                    fencing_token: lease.fencing_token,
                },
                draw: 0,
            };
            let revoke = Command::Lease(LeaseCommand::Revoke(RevokeLeases {
                cause: RevokeCause::Undelivered,
                items: vec![item],
            }));
            let answers = leader.submit(vec![Envelope::leader(revoke)]).await;
            let outcome = answers.expect("the leader answers").remove(0).outcome;
            assert_eq!(outcome, Outcome::Processed { done: 1 });
        }
        cluster.pass(200).await;
        assert!(cluster.replica().memory().leases.is_empty(), "given back");
    }
    let claimed = leader
        .claim(a_claim(&worker("w"), "work", 1, Millis::secs(5)))
        .await;
    let claimed = claimed.expect("the leader answers");
    assert_eq!(claimed.leases[0].lease.attempt, 1, "no attempt was spent");
    cluster.check();
}

/// A forwarding node that stops drops its claims, while their workers repeat them on another node.
#[tokio::test(start_paused = true)]
async fn a_dropped_claim_never_releases_a_lease_that_its_repetition_delivers() {
    for order in ["drop repeat", "repeat drop", "repeat start drop"] {
        let cluster = FakeCluster::one(4).await;
        let leader = cluster.leader().await;
        submit(&leader, "work", START, 1).await;
        let mut claim = a_claim(&worker("w"), "work", 1, Millis::secs(5));
        claim.request_id = Some("r1".into());
        let mut delivered = None;
        if order == "repeat start drop" {
            delivered = Some(leader.claim(claim.clone()).await);
        }
        let mut dropped = Box::pin(leader.claim(claim.clone()));
        assert!(futures::FutureExt::now_or_never(&mut dropped).is_none());
        cluster.pass(200).await;
        if order == "repeat drop" {
            delivered = Some(leader.claim(claim.clone()).await);
        }
        drop(dropped);
        let delivered = match delivered {
            Some(delivered) => delivered,
            None => leader.claim(claim).await,
        };
        let token = delivered.expect("a response").leases[0].lease.fencing_token;
        cluster.pass(200).await;
        let replica = cluster.replica();
        let live = Vec::from_iter(replica.memory().leases.values().map(|it| it.fencing_token));
        assert_eq!(live, [token], "{order}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_id_gets_the_same_live_leases_also_after_failover() {
    let cluster = FakeCluster::new(5, 3);
    cluster.elect(0);
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 10).await;
    let mut claim = a_claim(&worker("w"), "work", 3, Millis::secs(1));
    claim.request_id = Some("r1".into());
    let first = leader.claim(claim.clone()).await.expect("an answer");
    let again = leader.claim(claim.clone()).await.expect("an answer");
    assert!(again.replayed && !first.replayed);
    assert_eq!(first.leases, again.leases);
    cluster.elect(1);
    let leader = cluster.leader().await;
    let after = leader.claim(claim).await.expect("an answer");
    assert!(after.replayed);
    assert_eq!(first.leases, after.leases);
    assert_eq!(cluster.replica().memory().leases.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_equal_request_id_gets_no_lease_of_other_queues_or_tenants() {
    let cluster = FakeCluster::one(5).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1).await;
    submit(&leader, "other", START, 2).await;
    let named = |queue| {
        let mut claim = a_claim(&worker("w"), queue, 3, Millis::secs(1));
        claim.request_id = Some("1".into());
        claim
    };
    let first = leader.claim(named("work")).await.expect("an answer");
    assert_eq!(first.leases.len(), 1);

    let mut of_a_stranger = named("work");
    of_a_stranger.tenants = Some([TenantNo(77)].into());
    let nothing = leader.claim(of_a_stranger).await.expect("an answer");
    assert!(nothing.leases.is_empty(), "{nothing:?}");

    let other = leader.claim(named("other")).await.expect("an answer");
    assert_eq!((other.leases.len(), other.replayed), (2, false));
    let again = leader.claim(named("work")).await.expect("an answer");
    assert_eq!(again.leases, first.leases);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_claim_replaces_the_one_in_flight() {
    let cluster = FakeCluster::one(6).await;
    cluster.commit_within(30);
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 10).await;
    let mut claim = a_claim(&worker("w"), "work", 2, Millis::secs(1));
    claim.request_id = Some("r1".into());
    let first = begin_claim(&leader, claim.clone());
    cluster.pass(1).await;
    first.abort();
    let again = leader.claim(claim).await.expect("an answer");
    assert_eq!(again.leases.len(), 2);
    cluster.pass(500).await;
    assert_eq!(
        cluster.replica().memory().leases.len(),
        2,
        "one set of leases"
    );
}

/// The original can arrive after its repetition. An empty response would make the worker abandon the request id.
#[tokio::test(start_paused = true)]
async fn a_replaced_claim_is_told_to_repeat_and_then_gets_the_leases() {
    let cluster = FakeCluster::one(6).await;
    let leader = cluster.leader().await;
    let mut claim = a_claim(&worker("w"), "work", 1, Millis::secs(5));
    claim.request_id = Some("r1".into());
    let first = begin_claim(&leader, claim.clone());
    cluster.pass(10).await;
    let late = begin_claim(&leader, claim.clone());
    assert!(matches!(
        first.await.expect("it runs"),
        Err(Unavailable::Replaced)
    ));
    submit(&leader, "work", START, 1).await;
    let late = late.await.expect("it runs").expect("a response");
    let again = leader.claim(claim).await.expect("a response");
    assert_eq!((late.leases.len(), late.leases), (1, again.leases));
}

#[tokio::test(start_paused = true)]
async fn reports_in_a_claim_are_applied_first_and_free_its_slots() {
    let cluster = FakeCluster::one(7).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 10).await;
    let mut claim = a_claim(&worker("w"), "work", 5, Millis::secs(1));
    claim.slots = Some(2);
    let mut done = 0;
    while done < 10 {
        let claimed = leader.claim(claim.clone()).await.expect("an answer");
        assert!(claimed.reports.iter().all(is_ok));
        done += claimed.reports.len();
        assert!(claimed.leases.len() <= 2);
        claim.reports = claimed.leases.iter().map(complete).collect();
    }
    cluster.pass(10).await;
    assert!(cluster.replica().memory().leases.is_empty());
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_silent_worker_loses_its_lease_neither_early_nor_late() {
    let cluster = FakeCluster::one(8).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1).await;
    let claimed = leader
        .claim(a_claim(&worker("dead"), "work", 1, Millis::secs(1)))
        .await;
    let claimed = claimed.expect("an answer");
    let begin = Instant::now();
    let stale = claimed.leases[0].clone();
    while !cluster.replica().memory().leases.is_empty() {
        cluster.pass(1).await;
    }
    let held = begin.elapsed().as_millis();
    assert!((9_950..11_000).contains(&held), "{held}");
    let late = leader
        .report(worker("dead"), vec![complete(&stale)])
        .await
        .expect("an answer");
    let lost = ReportResult::LeaseLost {
        reason: LostReason::LeaseExpired,
    };
    assert_eq!(late.results, [lost]);
    assert_eq!(cluster.inspect_log(|w| w.expired), 1);
}

#[tokio::test(start_paused = true)]
async fn a_renewed_lease_lives_on() {
    let cluster = FakeCluster::one(9).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1).await;
    let claimed = leader
        .claim(a_claim(&worker("w"), "work", 1, Millis::secs(1)))
        .await;
    let lease = claimed.expect("an answer").leases[0].clone();
    for _ in 0..20 {
        cluster.pass(3_300).await;
        let renewed = leader
            .report(worker("w"), vec![renew(&lease)])
            .await
            .expect("an answer");
        assert!(is_ok(&renewed.results[0]), "{:?}", renewed.results);
    }
    let done = leader
        .report(worker("w"), vec![complete(&lease)])
        .await
        .expect("an answer");
    assert!(is_ok(&done.results[0]));
    assert_eq!(cluster.inspect_log(|w| w.expired), 0);
}

#[tokio::test(start_paused = true)]
async fn filters_find_their_work_behind_that_of_others() {
    let cluster = FakeCluster::one(10).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1_500).await;
    let mut rare = template();
    rare.kind = Kind::new("rare").expect("a good kind");
    let command = submission(&queue("work"), START, rare);
    leader.submit(vec![command]).await.expect("an answer");
    let mut claim = a_claim(&worker("w"), "work", 5, Millis::secs(2));
    claim.kinds = Some(vec![Kind::new("rare").expect("a good kind")]);
    let claimed = leader.claim(claim).await.expect("an answer");
    assert_eq!(claimed.leases.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_drained_or_signs_off_gets_no_more() {
    let cluster = FakeCluster::one(11).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 3).await;
    let name = worker("w");
    let claimed = leader
        .claim(a_claim(&name, "work", 2, Millis::secs(1)))
        .await;
    assert_eq!(claimed.expect("an answer").leases.len(), 2);
    assert!(leader.drain_worker(&(name.clone(), None)));
    let claimed = leader
        .claim(a_claim(&name, "work", 2, Millis::secs(9)))
        .await;
    let claimed = claimed.expect("an answer");
    assert!(claimed.drain && claimed.leases.is_empty());
    let seen = leader.workers();
    assert_eq!((seen.len(), seen[0].leased, seen[0].draining), (1, 2, true));
    let signed_off = leader.sign_off(name, vec![None], LeaseScope::default());
    assert_eq!(signed_off.await, Ok(2));
    assert!(cluster.replica().memory().leases.is_empty());
    assert!(leader.workers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_result_ends_on_completion_or_timeout() {
    let cluster = FakeCluster::one(12).await;
    let leader = cluster.leader().await;
    let id = submit(&leader, "work", START, 1).await.remove(0);
    let wait = |ms| leader.wait_final(TenantNo::DEFAULT, id.clone(), Millis(ms));
    assert_eq!(wait(500).await, Ok(false));
    let waiter = begin(&leader, {
        let id = id.clone();
        |leader| async move {
            leader
                .wait_final(TenantNo::DEFAULT, id, Millis(30_000))
                .await
        }
    });
    let claimed = leader
        .claim(a_claim(&worker("w"), "work", 1, Millis::secs(1)))
        .await;
    let lease = claimed.expect("an answer").leases[0].clone();
    leader
        .report(worker("w"), vec![complete(&lease)])
        .await
        .expect("an answer");
    assert_eq!(waiter.await.expect("it runs"), Ok(true));
    assert_eq!(wait(30_000).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_pollers_cost_no_more_than_their_responses() {
    let cluster = FakeCluster::one(13).await;
    let leader = cluster.leader().await;
    let mut polls = Vec::new();
    for n in 0..10_000 {
        let claim = a_claim(&worker(&format!("w{n}")), "work", 1, Millis::secs(5));
        polls.push(begin_claim(&leader, claim));
    }
    cluster.pass(600).await;
    assert_eq!(value(&leader, "leader_claims_waiting"), 10_000.0);
    let before = cluster.inspect_log(|w| w.entries);
    submit(&leader, "work", START, 2_000).await;
    let mut got = 0;
    for poll in polls {
        got += poll
            .await
            .expect("it runs")
            .expect("an answer")
            .leases
            .len();
    }
    assert_eq!(got, 2_000);
    let entries = cluster.inspect_log(|w| w.entries) - before;
    assert!(entries < 200, "{entries} entries");
}

/// Only live leases use a concurrency key's slots. A ready job in a queue without workers uses none.
#[tokio::test(start_paused = true)]
async fn a_queue_without_workers_does_not_keep_others_of_a_key_from_running() {
    let cluster = FakeCluster::one(9).await;
    let leader = cluster.leader().await;
    let limit = PutKey {
        tenant: TenantId::default_tenant(),
        key: "k".into(),
        max_leased: Some(1),
        rate: None,
    };
    let put = envelope(Command::Admin(AdminCommand::PutKey(limit)));
    leader.submit(vec![put]).await.expect("the leader answers");
    let mut keyed = template();
    keyed.concurrency_key = Some("k".into());
    let send = |name| leader.submit(vec![submission(&queue(name), START, keyed.clone())]);
    send("work").await.expect("an answer");
    let mut claim = a_claim(&worker("w"), "work", 1, Millis::secs(30));
    let first = leader.claim(claim.clone()).await.expect("an answer");
    send("idle").await.expect("an answer");
    send("work").await.expect("an answer");
    claim.reports = first.leases.iter().map(complete).collect();
    let second = leader.claim(claim).await.expect("an answer");
    assert_eq!(second.leases.len(), 1);
    assert_ne!(first.leases[0].execution.id, second.leases[0].execution.id);
    cluster.check();
}

#[tokio::test(start_paused = true)]
async fn what_retention_removes_is_counted_once() {
    let cluster = FakeCluster::one(17).await;
    let leader = cluster.leader().await;
    let mut spec = QueueSpec::default();
    spec.retention.succeeded = Some(Millis::hours(1));
    let put = envelope(Command::Admin(AdminCommand::PutQueue(PutQueue {
        queue: queue("work"),
        spec,
        expect: Expect::Any,
    })));
    leader.submit(vec![put]).await.expect("an answer");
    submit(&leader, "work", START, 3).await;
    let claim = a_claim(&worker("w"), "work", 3, Millis::secs(5));
    let claimed = leader.claim(claim).await.expect("an answer");
    let done = claimed.leases.iter().map(complete).collect();
    leader.report(worker("w"), done).await.expect("an answer");
    let removed = || total(&cluster.leaders, "executions_removed_total");
    cluster.pass(50 * 60_000).await;
    assert_eq!(removed(), 0.0, "they are kept for an hour");
    cluster.pass(30 * 60_000).await;
    assert_eq!(removed(), 3.0);
    cluster.pass(30 * 60_000).await;
    assert_eq!(removed(), 3.0);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_cleanup_continues_to_the_longer_retentions() {
    let cluster = FakeCluster::one(18).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", START, 1).await;
    let claim = a_claim(&worker("w"), "work", 1, Millis::secs(5));
    let claimed = leader.claim(claim).await.expect("an answer");
    let done = claimed.leases.iter().map(complete).collect();
    leader.report(worker("w"), done).await.expect("an answer");
    let shortest = RetentionClass(0);
    let cut = (shortest, keys::history_bucket(shortest, 0));
    let later = START.plus(Millis::days(10));
    let swept = crate::cleanup::check_retention(&cluster.replica(), later, Some(&cut));
    assert_eq!(swept.expect("readable").removed.values().sum::<u64>(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_filled_from_behind_a_limited_key() {
    let rate = RateLimit {
        count: 1,
        per: Millis::hours(1),
        burst: 1,
    };
    for (max_leased, rate) in [(Some(1), None), (None, Some(rate))] {
        let cluster = FakeCluster::one(10).await;
        let leader = cluster.leader().await;
        let (tenant, key) = (TenantId::default_tenant(), "k".to_owned());
        let limit = PutKey {
            tenant,
            key,
            max_leased,
            rate,
        };
        let mut keyed = template();
        keyed.concurrency_key = Some("k".into());
        let mut commands = vec![envelope(limit.into())];
        commands.extend(vec![submission(&queue("work"), START, keyed); 8]);
        leader.submit(commands).await.expect("an answer");
        submit(&leader, "work", START, 20).await;
        cluster.pass(100).await;
        let claim = a_claim(&worker("w"), "work", 10, Millis::ZERO);
        let claimed = leader.claim(claim).await.expect("an answer");
        assert_eq!(claimed.leases.len(), 10);
        cluster.check();
    }
}
