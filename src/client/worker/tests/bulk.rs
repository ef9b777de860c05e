//! Tests how bulk tasks group jobs, and that each job gets its own outcome.

use super::*;
use crate::task::{Bulk, Task, TaskError, Tasks};

const TASK: Task<(), usize> = Task::new("");
const BULK: Bulk = Bulk::max_size(3).max_wait(secs(60));

/// Each job's result is the size of its group, but the job `e2` fails.
fn counting() -> Tasks {
    Tasks::new().register_bulk(&TASK, BULK, |jobs| async move {
        let result = |work: &Work| match work.lease().execution_id.as_str() {
            "e2" => Err(TaskError::permanent("Bounce", "no such address")),
            _ => Ok(jobs.len()),
        };
        jobs.iter().map(|((), work)| result(work)).collect()
    })
}

#[tokio::test(start_paused = true)]
async fn groups_start_when_full_or_after_the_wait_and_each_job_has_its_outcome() {
    let (fake, began) = (FakeServer::with_work(5), Instant::now());
    until_idle(&fake, counting().settings(10), counting()).await;
    let mut reports = fake.reports();
    reports.sort_by_key(|report| report.fencing_token);
    let results: Vec<_> = reports.iter().map(|report| report.result.text()).collect();
    assert_eq!(results, ["3", "null", "3", "2", "2"]);
    assert_eq!(reports[1].retryable, Some(false));
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn a_last_attempt_a_timeout_or_a_drain_ends_the_wait() {
    for (max_attempts, timeout, starts_after) in
        [(1, None, 0), (2, Some(secs(20)), 2), (2, None, 7)]
    {
        let fake = FakeServer::with_work(1);
        fake.set(|s| (s.max_attempts, s.attempt_timeout) = (max_attempts, timeout));
        let (shutdown, drain) = shutdown();
        let worker =
            tokio::spawn(Worker::new(counting().settings(10), fake.clone(), counting()).run(drain));
        sleep(secs(7)).await;
        shutdown.drain();
        assert_eq!(worker.await.unwrap().unwrap().succeeded, 1);
        assert_eq!(fake.reported().1.as_secs(), starts_after);
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_or_a_missing_result_fails_every_job_of_the_group() {
    for kind in ["Panic", "BulkResults"] {
        let tasks = Tasks::new().register_bulk(&TASK, BULK, move |_| async move {
            assert_ne!(kind, "Panic", "a planted fault");
            vec![Ok(1)]
        });
        let fake = FakeServer::with_work(3);
        assert_eq!(until_idle(&fake, tasks.settings(3), tasks).await.failed, 3);
        assert!(
            fake.reports()
                .into_iter()
                .all(|it| it.error.unwrap().kind.unwrap() == kind)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_function_is_dropped_when_all_its_leases_have_ended() {
    let (dropped, began) = (Arc::new(Mutex::new(None)), Instant::now());
    let noted = Arc::clone(&dropped);
    let tasks = Tasks::new().register_bulk(&TASK, BULK, move |_| {
        let at_drop = DropTimeRecorder(Arc::clone(&noted), began);
        async move {
            let _at_drop = at_drop;
            std::future::pending().await
        }
    });
    let fake = FakeServer::with_work(3);
    fake.set(|s| s.renewals_fail = true);
    until_idle(&fake, tasks.settings(3), tasks).await;
    assert_eq!(*dropped.lock(), Some(secs(27)));
}
