//! Tests that short jobs are prefetched, and that slow jobs are never kept from other workers.

use super::*;

/// Creates a fake server whose claims take 10 ms.
fn distant(jobs: u32) -> FakeServer {
    let fake = FakeServer::with_work(jobs);
    fake.set(|s| s.claim_delay = Duration::from_millis(10));
    fake
}

fn largest_claim(fake: &FakeServer) -> u32 {
    fake.claims().iter().filter_map(|c| c.max).max().unwrap()
}

/// The first 50 jobs are instant, and the others take 3 s.
async fn turning_slow(work: Work) -> Outcome {
    if work.lease().fencing_token > 150 {
        sleep(secs(3)).await;
    }
    Outcome::success()
}

#[tokio::test(start_paused = true)]
async fn only_short_jobs_with_attempts_to_spare_are_prefetched() {
    for (took_ms, max_attempts, largest) in [(1, 15, 5), (100, 15, 1), (1, 1, 1)] {
        let fake = distant(200);
        fake.set(|s| s.max_attempts = max_attempts);
        let summary = until_idle(&fake, settings(), move |_: Work| async move {
            sleep(Duration::from_millis(took_ms)).await;
            Outcome::success()
        })
        .await;
        assert_eq!(summary.succeeded, 200);
        assert!(
            (largest.min(2)..=largest).contains(&largest_claim(&fake)),
            "{took_ms} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_behind_a_slow_one_are_released_unspent() {
    for is_draining in [false, true] {
        let fake = distant(1_000);
        let (shutdown, drain) = shutdown();
        let worker = tokio::spawn(Worker::new(settings(), fake.clone(), turning_slow).run(drain));
        while fake.reports().len() < 50 {
            sleep(Duration::from_millis(1)).await;
        }
        if is_draining {
            shutdown.drain();
        }
        sleep(secs(1)).await;
        let reports = fake.reports();
        let released = reports
            .iter()
            .filter(|r| r.action == Some(ReportAction::Release));
        let released = released.count() as u64;
        shutdown.drain();
        let summary = worker.await.unwrap().unwrap();
        assert!(released > 0);
        assert_eq!(summary.claimed, summary.succeeded + released);
        assert!(summary.succeeded <= 51);
    }
}

/// A renewal confirms that a prefetched job is starting. Without one, the server requeues the job without using up an
/// attempt.
#[tokio::test(start_paused = true)]
async fn prefetched_jobs_are_confirmed_before_they_start_and_waiting_last_attempts_never() {
    // Claims differ in size, so vary the position at which jobs on their last attempt start to appear.
    let mut released = 0;
    for token in 140..145 {
        released += released_when_last_attempts_follow(token).await;
    }
    assert!(released > 0);
}

async fn released_when_last_attempts_follow(token: u64) -> usize {
    let fake = distant(60);
    let server = fake.clone();
    until_idle(&fake, settings(), move |work: Work| {
        let lease = work.lease();
        if lease.fencing_token == token {
            server.set(|s| s.max_attempts = 1);
        }
        let is_right = is_renewed(&server, &lease.execution_id) == work.held.needs_confirmation;
        async move { Outcome::success_with(&is_right) }
    })
    .await;
    let claims = fake.claims();
    assert_eq!(claims[0].start_confirmation_ms, None);
    assert!(
        claims
            .iter()
            .all(|it| it.max == Some(1) || it.start_confirmation_ms.is_some())
    );
    let (released, run): (Vec<_>, Vec<_>) = fake
        .reports()
        .into_iter()
        .partition(|it| it.action == Some(ReportAction::Release));
    assert!(run.iter().all(|it| it.result.text() == "true"));
    assert!(
        !released
            .iter()
            .any(|it| is_renewed(&fake, &it.execution_id))
    );
    released.len()
}

fn is_renewed(fake: &FakeServer, execution: &str) -> bool {
    let mut items = fake.renewals().into_iter().flat_map(|it| it.leases);
    items.any(|item| item.execution_id == execution)
}
