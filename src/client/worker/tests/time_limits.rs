//! Tests that a job gets its full time limit, however late in a long poll it arrives.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_attempts_own_time_out_stops_the_handler_though_the_lease_lives() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.attempt_timeout = Some(secs(20)));
    let seen = Arc::new(Mutex::new(None));
    let s = Arc::clone(&seen);
    let began = Instant::now();
    until_idle(&fake, settings(), move |work: Work| {
        let s = Arc::clone(&s);
        async move {
            let why = work.stopped().await;
            *s.lock() = Some((began.elapsed(), why));
            Outcome::fail("Slow", "too slow")
        }
    })
    .await;
    assert_eq!(seen.lock().take(), Some((secs(18), Stop::TimedOut)));
}

/// Runs a job that arrives after `came` and never stops by itself. Returns when its handler was told to stop, the
/// reason, and when it was dropped.
async fn measure_stop(fake: &FakeServer, came: Duration) -> Option<(Duration, Stop, Duration)> {
    let told = Arc::new(Mutex::new(None));
    let dropped = Arc::new(Mutex::new(None));
    let (t, d) = (Arc::clone(&told), Arc::clone(&dropped));
    let handler = move |work: Work| {
        let (t, d) = (Arc::clone(&t), Arc::clone(&d));
        async move {
            let began = Instant::now();
            let _at_drop = DropTimeRecorder(d, began);
            let why = work.stopped().await;
            *t.lock() = Some((began.elapsed(), why));
            std::future::pending().await
        }
    };
    let (shutdown, drain) = shutdown();
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(drain));
    sleep(came).await;
    fake.set(|s| s.ready = 1);
    fake.idle().await;
    shutdown.drain();
    worker.await.unwrap().unwrap();
    let (told, why) = told.lock().take()?;
    let dropped = dropped.lock().take()?;
    Some((told, why, dropped))
}

#[tokio::test(start_paused = true)]
async fn a_limit_shorter_than_the_poll_counts_from_when_the_work_came() {
    for came in [0, 1, 5, 9] {
        let fake = FakeServer::with_work(0);
        fake.set(|s| s.attempt_timeout = Some(secs(6)));
        let (told, why, dropped) = measure_stop(&fake, secs(came)).await.unwrap();
        assert_eq!(why, Stop::TimedOut, "work after {came} s");
        assert_eq!((told.as_millis(), dropped), (5_400, secs(6)));
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_is_shorter_than_its_limit_succeeds_however_late_it_came() {
    let fake = FakeServer::with_work(0);
    fake.set(|s| s.attempt_timeout = Some(secs(6)));
    let f = fake.clone();
    let (shutdown, drain) = shutdown();
    let handler = async |_: Work| {
        sleep(secs(5)).await;
        Outcome::success()
    };
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(drain));
    for _ in 0..6 {
        sleep(secs(17)).await;
        f.set(|s| s.ready = 1);
    }
    fake.idle().await;
    shutdown.drain();
    let summary = worker.await.unwrap().unwrap();
    assert_eq!((summary.claimed, summary.succeeded), (6, 6));
}

/// The worker cannot tell a delayed response from a long poll. So it learns the remaining time limit from the renewal
/// that confirms the lease.
#[tokio::test(start_paused = true)]
async fn a_delayed_response_does_not_extend_the_time_limit() {
    let slow = |limit| {
        let fake = FakeServer::with_work(0);
        fake.set(|s| {
            s.attempt_timeout = Some(secs(limit));
            s.response_delay = secs(11);
        });
        fake
    };
    let (_, why, dropped) = measure_stop(&slow(25), secs(1)).await.unwrap();
    assert_eq!((why, dropped), (Stop::TimedOut, secs(14)));
    let begun = measure_stop(&slow(10), secs(1)).await;
    assert_eq!(begun, None, "it was over before it arrived");
}

#[tokio::test(start_paused = true)]
async fn an_approaching_time_limit_causes_no_extra_renewals() {
    let fake = FakeServer::with_work(0);
    fake.set(|s| s.attempt_timeout = Some(secs(25)));
    measure_stop(&fake, secs(0)).await.unwrap();
    assert_eq!(
        fake.times(|s| matches!(s, RecordedRequest::Renew(_))),
        [10, 20]
    );
}
