//! Tests that bulk operations keep to their rate, and process each item once across leader changes.

use super::*;
use punctual_base::ids::OperationId;
use punctual_model::command::operations::{CreateOperation, Steer, SteerOperation};
use punctual_model::operation::{
    CancelMode, ExecutionState, Operation, OperationAction, OperationSpec, OperationState,
    Selection,
};

/// Starts a bulk operation on everything in the queue `work`.
async fn begin(
    leader: &Arc<Leader>,
    action: OperationAction,
    rate: u32,
    ramp: Millis,
) -> OperationId {
    begin_in(leader, action, rate, ramp, &[]).await
}

async fn begin_in(
    leader: &Arc<Leader>,
    action: OperationAction,
    rate: u32,
    ramp: Millis,
    states: &[ExecutionState],
) -> OperationId {
    let create = CreateOperation {
        tenant: TenantId::default_tenant(),
        spec: OperationSpec {
            action,
            selection: Selection {
                queue: Some("work".into()),
                states: states.to_vec(),
                ..Selection::default()
            },
            rate,
            canary: 0,
            max_failed: 100,
            mode: CancelMode::Request,
            range: None,
            ramp,
            changes: None,
        },
        matched: 0,
        at_least: false,
    };
    let answers = leader.submit(vec![envelope(create.into())]).await;
    match answers.expect("an answer").remove(0).outcome {
        Outcome::Written { revision, .. } => OperationId(revision),
        other => panic!("not begun: {other:?}"),
    }
}

fn row(cluster: &FakeCluster, id: OperationId) -> Operation {
    cluster.replica().memory().operations[&id].clone()
}

/// Creates `count` dead letters in the queue `work`.
pub(super) async fn dead_letters(leader: &Arc<Leader>, count: usize) {
    let template = JobTemplate {
        retry: RetryPolicy {
            max_attempts: 1,
            ..RetryPolicy::default()
        },
        ..template()
    };
    let one = || submission(&queue("work"), leader.now(), template.clone());
    let commands = (0..count).map(|_| one()).collect();
    leader.submit(commands).await.expect("submitted");
    let name = worker("w");
    let mut left = count;
    while left > 0 {
        let claim = a_claim(&name, "work", 100, Millis::secs(1));
        let claimed = leader.claim(claim).await.expect("claimed");
        let items: Vec<_> = claimed.leases.iter().map(fail).collect();
        left -= items.len();
        leader.report(name.clone(), items).await.expect("reported");
    }
}

/// Each dead letter is replayed exactly once, although the leader changes repeatedly with steps in flight.
#[tokio::test(start_paused = true)]
async fn an_operation_survives_its_leaders_and_does_nothing_twice() {
    for seed in 0..4 {
        let cluster = FakeCluster::new(seed, 3);
        cluster.elect(0);
        let leader = cluster.leader().await;
        dead_letters(&leader, 260).await;
        let id = begin(&leader, OperationAction::Replay, 1_000, Millis::ZERO).await;
        for next in [1, 2, 0, 1] {
            cluster.pass(40 + cluster.rng.below(120)).await;
            cluster.elect(next);
            cluster.leader().await;
        }
        let mut waited = 0;
        while row(&cluster, id).state == OperationState::Running {
            cluster.pass(100).await;
            waited += 1;
            assert!(waited < 300, "seed {seed}: {:?}", row(&cluster, id));
        }
        let done = row(&cluster, id);
        assert_eq!((done.done, done.refused), (260, 0), "seed {seed}");
        assert_eq!(done.executions.made, 260, "seed {seed}");
        let usage = cluster.replica().memory().usage[&TenantNo::DEFAULT].clone();
        assert_eq!(usage.open, 260, "seed {seed}");
        cluster.check();
    }
}

/// An operation keeps to its rate, can be paused, and ignores executions created after it started.
#[tokio::test(start_paused = true)]
async fn an_operation_is_paced_and_paused_and_finds_nothing_new() {
    let cluster = FakeCluster::one(7).await;
    let leader = cluster.leader().await;
    let later = leader.now().plus(Millis::hours(1));
    submit(&leader, "work", later, 100).await;
    let id = begin(&leader, OperationAction::Cancel, 10, Millis::ZERO).await;
    submit(&leader, "work", later, 30).await;
    cluster.pass(4_000).await;
    let steer = async |to| {
        let command = SteerOperation { operation: id, to };
        let answer = leader.submit(vec![envelope(command.into())]).await;
        answer.expect("an answer");
    };
    steer(Steer::Pause).await;
    let done = row(&cluster, id).done;
    assert!((35..=45).contains(&done), "{done} in four seconds");
    cluster.pass(5_000).await;
    assert_eq!(row(&cluster, id).done, done);
    steer(Steer::Resume).await;
    cluster.pass(10_000).await;
    let ended = row(&cluster, id);
    assert!(matches!(ended.state, OperationState::Done { .. }));
    assert_eq!((ended.done, ended.refused), (100, 0));
    let usage = cluster.replica().memory().usage[&TenantNo::DEFAULT].clone();
    assert_eq!(usage.open, 30, "what came later is not touched");
}

#[tokio::test(start_paused = true)]
async fn a_ramp_begins_slowly_and_again_after_a_pause() {
    let cluster = FakeCluster::one(8).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", leader.now(), 2_500).await;
    let operation = begin(&leader, OperationAction::Cancel, 100, Millis::secs(10)).await;
    for _ in 0..2 {
        // As the rate ramps up, successive five-second periods should process about 125, 375 and 500 items.
        for expected in [100..135, 340..390, 480..520] {
            let before = row(&cluster, operation).done;
            cluster.pass(5_000).await;
            let done = row(&cluster, operation).done - before;
            assert!(expected.contains(&done), "{done}, not {expected:?}");
        }
        let steer = |to| envelope(SteerOperation { operation, to }.into());
        submit_all(&leader, [Steer::Pause, Steer::Resume].map(steer)).await;
    }
}

/// Five executions are waiting when the operation starts, and become ready before it reaches them.
#[tokio::test(start_paused = true)]
async fn a_state_filter_matches_the_states_at_the_start() {
    use ExecutionState::{Ready, Waiting};
    for (states, expected) in [(&[Ready][..], 0), (&[Waiting, Ready][..], 5)] {
        let cluster = FakeCluster::one(9).await;
        let leader = cluster.leader().await;
        submit(&leader, "work", leader.now().plus(Millis::secs(2)), 5).await;
        // The operation handles these newer executions first, which gives the others time to become ready.
        submit(&leader, "work", leader.now(), 4).await;
        let id = begin_in(&leader, OperationAction::Cancel, 1, Millis::ZERO, states).await;
        cluster.pass(15_000).await;
        let ended = row(&cluster, id);
        assert!(matches!(ended.state, OperationState::Done { .. }));
        assert_eq!(ended.done, 4 + expected, "{states:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_is_shorter_where_payloads_are_large() {
    let cluster = FakeCluster::one(10).await;
    let leader = cluster.leader().await;
    let template = JobTemplate {
        payload: vec![b'1'; 200_000],
        ..template()
    };
    let one = |_| submission(&queue("work"), leader.now(), template.clone());
    submit_all(&leader, (0..10).map(one)).await;
    let id = begin(&leader, OperationAction::Cancel, 1_000, Millis::ZERO).await;
    cluster.pass(5_000).await;
    let ended = row(&cluster, id);
    assert_eq!(ended.done, 10);
    assert!(ended.steps >= 5, "{} steps", ended.steps);
}

/// Cancels 4,000 executions per second, enough for 200,000 in 50 seconds. Time is simulated, with commits that take up
/// to 20 ms.
#[tokio::test(start_paused = true)]
async fn a_cancellation_keeps_up_with_4000_a_second() {
    let cluster = FakeCluster::one(31).await;
    let leader = cluster.leader().await;
    submit(&leader, "work", leader.now().plus(Millis::days(1)), 4_000).await;
    cluster.commit_within(20);
    let id = begin(&leader, OperationAction::Cancel, 4_000, Millis::ZERO).await;
    cluster.pass(2_000).await;
    let row = row(&cluster, id);
    let took = row.ended_at().expect("done").since(row.created_at);
    assert_eq!((row.done, row.steps), (4_000, 16));
    assert!(took < Millis(1_300), "{took:?}");
}
