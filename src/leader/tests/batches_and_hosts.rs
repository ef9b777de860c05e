//! Tests how the leader handles batches and schedules that run on every host.

use super::*;
use punctual_base::rule::When;
use punctual_model::batch::{
    AddToBatch, BatchAction, BatchState, CreateBatch, STEP_MEMBERS, SteerBatch,
};
use punctual_model::command::executions::CancelMode;
use punctual_model::host::{EachHost, RetireHost};

fn claim_on(host: &str) -> Claim {
    Claim {
        labels: [("host".to_owned(), host.to_owned())].into(),
        ..a_claim(&worker(host), "work", 10, Millis::ZERO)
    }
}

fn hosts(cluster: &FakeCluster) -> Vec<String> {
    let known = cluster.replica().read().hosts(None).expect("readable");
    known.into_iter().map(|host| host.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_host_is_written_once_a_minute_and_returns_after_it_was_retired() {
    let cluster = FakeCluster::one(330).await;
    let leader = cluster.leader().await;
    let poll = async |seconds: u32| {
        for _ in 0..seconds {
            leader.claim(claim_on("a")).await.expect("an answer");
            cluster.pass(1_000).await;
        }
    };
    poll(3).await;
    assert_eq!(hosts(&cluster), ["a"]);
    let retire = RetireHost {
        tenant: None,
        name: "a".to_owned(),
    };
    submit_all(&leader, [envelope(retire.into())]).await;
    poll(50).await;
    assert_eq!(hosts(&cluster).len(), 0);
    poll(10).await;
    assert_eq!(hosts(&cluster), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_runs_a_schedule_on_hosts_that_it_has_never_seen() {
    let cluster = FakeCluster::new(331, 3);
    cluster.elect(1);
    let leader = cluster.leader().await;
    for host in ["a", "b"] {
        leader.claim(claim_on(host)).await.expect("an answer");
    }
    cluster.pass(3_000).await;
    let mut spec = schedule_spec(RuleSpec::new(When::At(leader.now().plus(Millis::secs(30)))));
    spec.each = Some(EachHost::default());
    spec.template.timeouts.start = Some(Millis::secs(20));
    put_schedule(&leader, &cluster, "s", spec)
        .await
        .expect("an answer");
    cluster.elect(2);
    cluster.pass(35_000).await;
    let leader = cluster.leader().await;
    let leases = leader.claim(claim_on("a")).await.expect("an answer").leases;
    assert_eq!(leases.len(), 1);
    let reports = vec![complete(&leases[0])];
    leader
        .claim(Claim {
            reports,
            ..claim_on("a")
        })
        .await
        .expect("an answer");
    cluster.pass(20_000).await;
    let id = &leases[0].execution.membership().expect("a member").batch;
    let batch = cluster.replica().read().batch(TenantNo::DEFAULT, id);
    let batch = batch.expect("readable").expect("a batch");
    assert_eq!(
        (batch.state(), batch.counts.succeeded, batch.counts.expired),
        (BatchState::Failed, 1, 1)
    );
    assert!(value(&leader, "hosts_missed_total") > 0.5);
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_large_batch_continue_until_it_has_ended() {
    let cluster = FakeCluster::one(332).await;
    let leader = cluster.leader().await;
    cluster.pass(2_000).await;
    let tenant = TenantId::default_tenant();
    let create = CreateBatch {
        tenant: tenant.clone(),
        queue: queue("work"),
        description: String::new(),
        labels: [].into(),
        expires_after: Millis::hours(1),
        follow_ups: Vec::new(),
    };
    let mut answers = leader
        .submit(vec![envelope(create.into())])
        .await
        .expect("an answer");
    let Outcome::Submitted { execution: id, .. } = answers.remove(0).outcome else {
        panic!("no batch");
    };
    let mut member = submission(&queue("work"), leader.now(), template());
    if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut member.command {
        submit.batch = Some(AddToBatch {
            batch: id.clone(),
            by: None,
        });
    }
    submit_all(&leader, vec![member; 5 * STEP_MEMBERS]).await;
    let action = BatchAction::Cancel(CancelMode::Now);
    submit_all(
        &leader,
        [envelope(
            SteerBatch {
                tenant,
                id: id.clone(),
                action,
            }
            .into(),
        )],
    )
    .await;
    cluster.pass(1_000).await;
    let batch = cluster.replica().read().batch(TenantNo::DEFAULT, &id);
    let batch = batch.expect("readable").expect("a batch");
    assert_eq!(
        (batch.state(), batch.counts.cancelled),
        (BatchState::Cancelled, 1_000)
    );
}
