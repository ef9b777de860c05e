//! Short jobs are prefetched; slow ones are never held back from other workers.

use super::*;

/// Claims take 10 ms.
fn distant(jobs: u32) -> Fake {
    let fake = Fake::with_work(jobs);
    fake.set(|s| s.claims_take = Duration::from_millis(10));
    fake
}

fn largest_claim(fake: &Fake) -> u32 {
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
