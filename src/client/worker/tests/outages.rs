//! Tests jobs that outlast an outage of the server, or the replacement of their worker.

use super::*;

type Running = tokio::task::JoinHandle<Result<Summary, Error>>;

/// Starts a worker with one job that takes `minutes`.
async fn start(minutes: u64) -> (FakeServer, Shutdown, Running) {
    let fake = FakeServer::with_work(0);
    let handler = move |work: Work| async move {
        tokio::select! {
            () = sleep(secs(minutes * 60)) => Outcome::success(),
            why = work.stopped() => Outcome::fail("Stopped", why.to_string()),
        }
    };
    let settings = Settings {
        drain_timeout: Some(secs(600)),
        ..settings()
    };
    // Jobs must also run if the lease file cannot be written.
    let worker = Worker::new(settings, fake.clone(), handler)
        .survive_outage(secs(1_800), "/dev/null/none".into());
    let (shutdown, drain) = shutdown();
    let running = tokio::spawn(worker.run(drain));
    sleep(secs(1)).await;
    let asked = fake.claims()[0].lease_ms.unwrap();
    fake.set(|s| (s.ready, s.lease_ms) = (1, asked));
    sleep(secs(9)).await;
    (fake, shutdown, running)
}

fn set_down(fake: &FakeServer, is_down: bool) {
    let failures = if is_down { u32::MAX } else { 0 };
    fake.set(|s| {
        (s.renewals_fail, s.failing_claims, s.failing_reports) = (is_down, failures, failures)
    });
}

#[tokio::test(start_paused = true)]
async fn a_job_survives_the_chosen_outage_but_not_its_lease() {
    for (job, outage, action) in [
        (1, 1_800, ReportAction::Complete),
        (40, 1_800, ReportAction::Complete),
        (40, 1_880, ReportAction::Fail),
    ] {
        let (fake, _shutdown, _running) = start(job).await;
        set_down(&fake, true);
        sleep(secs(outage)).await;
        set_down(&fake, false);
        sleep(secs(700)).await;
        assert_eq!(fake.reported().0.action, Some(action));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_long_lease_is_cancelled_promptly() {
    let (fake, _shutdown, _running) = start(40).await;
    fake.set(|s| s.cancel = true);
    sleep(secs(10)).await;
    assert_eq!(fake.reported().0.action, Some(ReportAction::Fail));
}

#[tokio::test(start_paused = true)]
async fn a_stop_during_an_outage_does_not_wait_for_the_lease() {
    let (fake, shutdown, running) = start(1).await;
    set_down(&fake, true);
    shutdown.drain();
    let ended = tokio::time::timeout(secs(640), running).await;
    assert_eq!(ended.unwrap().unwrap().unwrap().lost, 1);
    assert_ne!(fake.last(), Some(RecordedRequest::SignOff));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_worker_has_no_drain_timeout_until_it_is_stopped() {
    let (fake, shutdown, running) = start(100).await;
    shutdown.hand_over();
    sleep(secs(3_000)).await;
    shutdown.drain();
    assert_eq!(running.await.unwrap().unwrap().failed, 1);
    assert_eq!(fake.reported().1, secs(3_610));
}
