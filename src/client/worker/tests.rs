//! Tests the worker against a fake server. Tokio's clock is paused, so all times in these tests are exact.
#![allow(
    clippy::disallowed_methods,
    reason = "tests own their runtime and clock"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::*;
use punctual_wire::{Problem, ReportAction};

mod bulk;
mod fake_server;
mod finished_commands;
mod hooks_and_pools;
mod isolation;
mod outages;
mod prefetch;
mod progress;
mod proxy_and_auth_errors;
mod safety;
mod tasks;
mod time_limits;

use fake_server::{FakeServer, RecordedRequest};

const fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn settings() -> Settings {
    Settings::for_queues(["q"])
}

/// Runs a worker until the fake server has no jobs left, then drains the worker.
async fn until_idle<H: Handler>(fake: &FakeServer, settings: Settings, handler: H) -> Summary {
    let (shutdown, drain) = shutdown();
    let worker = tokio::spawn(Worker::new(settings, fake.clone(), handler).run(drain));
    fake.idle().await;
    shutdown.drain();
    worker.await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_execution_costs_one_claim_that_carries_the_report_before_it() {
    let fake = FakeServer::with_work(3);
    let summary = until_idle(&fake, settings(), async |_: Work| Outcome::success()).await;
    assert_eq!((summary.claimed, summary.succeeded), (3, 3));
    let claims = fake.claims();
    let carried: Vec<_> = claims.iter().map(|c| c.reports.len()).collect();
    assert_eq!(carried[..4], [0, 1, 1, 1]);
    // A claim that carries reports must not long-poll, because a node that stops during the poll would never
    // acknowledge them.
    assert!(
        claims
            .iter()
            .all(|c| c.reports.is_empty() == (c.wait_ms > Some(0)))
    );
    assert_eq!(fake.count(|s| matches!(s, RecordedRequest::Report(_))), 0);
    assert_eq!(fake.last(), Some(RecordedRequest::SignOff));
}

#[tokio::test(start_paused = true)]
async fn no_more_handlers_run_than_there_are_slots() {
    let fake = FakeServer::with_work(20);
    let running = Arc::new(AtomicU32::new(0));
    let most = Arc::new(AtomicU32::new(0));
    let (r, m) = (Arc::clone(&running), Arc::clone(&most));
    let handler = move |_: Work| {
        let (r, m) = (Arc::clone(&r), Arc::clone(&m));
        async move {
            m.fetch_max(r.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            sleep(secs(2)).await;
            r.fetch_sub(1, Ordering::SeqCst);
            Outcome::success()
        }
    };
    let four = Settings {
        slots: 4,
        ..settings()
    };
    let summary = until_idle(&fake, four, handler).await;
    assert_eq!(summary.succeeded, 20);
    assert_eq!(most.load(Ordering::SeqCst), 4);
}

#[tokio::test(start_paused = true)]
async fn leases_are_renewed_every_third_while_the_handler_runs() {
    let fake = FakeServer::with_work(1);
    let summary = until_idle(&fake, settings(), async |_: Work| {
        sleep(secs(35)).await;
        Outcome::success()
    })
    .await;
    assert_eq!(summary.succeeded, 1);
    assert_eq!(
        fake.times(|s| matches!(s, RecordedRequest::Renew(_))),
        [10, 20, 30]
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_told_and_then_dropped_before_a_lease_that_cannot_be_renewed_ends() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.renewals_fail = true);
    let told = Arc::new(Mutex::new(None));
    let dropped = Arc::new(Mutex::new(None));
    let (t, d) = (Arc::clone(&told), Arc::clone(&dropped));
    let began = Instant::now();
    let handler = move |work: Work| {
        let (t, d) = (Arc::clone(&t), Arc::clone(&d));
        async move {
            let _at_drop = DropTimeRecorder(d, began);
            let why = work.stopped().await;
            *t.lock() = Some((began.elapsed(), why));
            std::future::pending::<()>().await;
            Outcome::success()
        }
    };
    let summary = until_idle(&fake, settings(), handler).await;
    assert_eq!(told.lock().take(), Some((secs(22), Stop::LeaseEnding)));
    assert_eq!(dropped.lock().take(), Some(secs(27)));
    assert_eq!((summary.claimed, summary.succeeded), (1, 0));
    let (item, _) = fake.reported();
    assert_eq!(item.action, Some(ReportAction::Fail));
    assert_eq!(item.error.unwrap().kind.as_deref(), Some("Stopped"));
}

struct DropTimeRecorder(Arc<Mutex<Option<Duration>>>, Instant);

impl Drop for DropTimeRecorder {
    fn drop(&mut self) {
        *self.0.lock() = Some(self.1.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_from_when_the_claim_was_sent() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| {
        s.renewals_fail = true;
        s.claim_delay = secs(6);
    });
    let left = Arc::new(Mutex::new(Duration::ZERO));
    let l = Arc::clone(&left);
    until_idle(&fake, settings(), move |work: Work| {
        *l.lock() = work.time_left();
        async { Outcome::success() }
    })
    .await;
    assert_eq!(*left.lock(), secs(21));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_came_late_in_a_poll_is_renewed_before_its_handler_starts() {
    // The lease is shorter than the long poll. Counted from when the claim was sent, it would already have expired.
    let fake = FakeServer::with_work(0);
    fake.set(|s| s.lease_ms = 6_000);
    let f = fake.clone();
    tokio::spawn(async move {
        sleep(secs(15)).await;
        f.set(|s| s.ready = 1);
    });
    let left = Arc::new(Mutex::new(Duration::ZERO));
    let l = Arc::clone(&left);
    let (shutdown, drain) = shutdown();
    let handler = move |work: Work| {
        *l.lock() = work.time_left();
        async { Outcome::success() }
    };
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(drain));
    sleep(secs(18)).await;
    shutdown.drain();
    let summary = worker.await.unwrap().unwrap();
    assert_eq!((summary.succeeded, summary.lost), (1, 0));
    assert_eq!(fake.times(|s| matches!(s, RecordedRequest::Renew(_))), [15]);
    assert_eq!(*left.lock(), Duration::from_millis(5_400));
}

#[tokio::test(start_paused = true)]
async fn a_late_lease_that_cannot_be_confirmed_is_never_worked_on() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| {
        s.claim_delay = secs(11);
        s.renewals_fail = true;
    });
    let (shutdown, drain) = shutdown();
    let handler = async |_: Work| panic!("must not run");
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(drain));
    sleep(secs(50)).await;
    shutdown.drain();
    let summary = worker.await.unwrap().unwrap();
    assert_eq!((summary.claimed, summary.lost), (1, 1));
    assert!(fake.reports().is_empty());
    assert!(fake.count(|s| matches!(s, RecordedRequest::Renew(_))) > 3);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_fails_for_a_while_is_repeated_and_saves_the_lease() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.renewals_fail = true);
    let f = fake.clone();
    tokio::spawn(async move {
        sleep(secs(18)).await;
        f.set(|s| s.renewals_fail = false);
    });
    let summary = until_idle(&fake, settings(), async |_: Work| {
        sleep(secs(60)).await;
        Outcome::success()
    })
    .await;
    assert_eq!(summary.succeeded, 1);
    let times = fake.times(|s| matches!(s, RecordedRequest::Renew(_)));
    assert!(times.len() >= 6 && times[0] == 10, "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cancel_request_reaches_the_handler_with_the_next_renewal() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.cancel = true);
    let summary = until_idle(&fake, settings(), async |work: Work| {
        let began = Instant::now();
        assert_eq!(work.stopped().await, Stop::CancelRequested);
        assert_eq!(began.elapsed(), secs(10));
        // The handler may continue after a cancellation request, and its lease is still renewed.
        sleep(secs(40)).await;
        Outcome::success()
    })
    .await;
    assert_eq!(summary.succeeded, 1);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lease_stops_the_handler_and_is_not_reported() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.lost = Some("revoked".into()));
    let stop = Arc::new(Mutex::new(None));
    let s = Arc::clone(&stop);
    let summary = until_idle(&fake, settings(), move |work: Work| {
        let s = Arc::clone(&s);
        async move {
            *s.lock() = Some(work.stopped().await);
            std::future::pending().await
        }
    })
    .await;
    assert_eq!(stop.lock().take(), Some(Stop::LeaseLost("revoked".into())));
    assert_eq!((summary.lost, summary.failed), (1, 0));
    assert!(fake.reports().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_failed_claim_is_repeated_with_the_same_id_and_its_reports_go_on_their_own() {
    let fake = FakeServer::with_work(2);
    let f = fake.clone();
    let handler = move |_: Work| {
        f.set(|s| s.failing_claims = 3);
        async { Outcome::success() }
    };
    let summary = until_idle(&fake, settings(), handler).await;
    assert_eq!(summary.succeeded, 2);
    let claims = fake.claims();
    let ids: Vec<_> = claims
        .iter()
        .map(|c| c.request_id.clone().unwrap())
        .collect();
    assert!(
        ids[1] == ids[2] && ids[2] == ids[3] && ids[3] == ids[4],
        "{ids:?}"
    );
    assert!(ids[0] != ids[1] && ids[4] != ids[5]);
    // The first job's outcome was reported separately, without waiting for a claim to succeed.
    assert_eq!(claims[1].reports.len(), 1);
    assert_eq!(fake.count(|s| matches!(s, RecordedRequest::Report(_))), 2);
    // The delays are 100 ms, 200 ms and 400 ms. Jitter shortens each by up to half.
    let waits = fake.claim_gaps();
    for (wait, base) in waits[1..4].iter().zip([100u64, 200, 400]) {
        let ms = u64::try_from(wait.as_millis()).unwrap();
        assert!((base / 2..=base + 1).contains(&ms), "{waits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_is_much_shorter_than_the_lease_it_asks_for() {
    let fake = FakeServer::with_work(1);
    let short = Settings {
        lease: secs(9),
        wait: secs(20),
        ..settings()
    };
    until_idle(&fake, short, async |_: Work| Outcome::success()).await;
    assert!(fake.claims().iter().all(|c| c.wait_ms <= Some(3_000)));
}

#[tokio::test(start_paused = true)]
async fn claims_honour_retry_after() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| {
        s.failing_claims = 1;
        s.retry_after = Some(secs(3));
    });
    until_idle(&fake, settings(), async |_: Work| Outcome::success()).await;
    let wait = fake.claim_gaps()[0].as_secs_f64();
    assert!((3.0..=3.4).contains(&wait), "{wait}");
}

#[tokio::test(start_paused = true)]
async fn reports_wait_too_when_the_server_asks_for_it() {
    let fake = FakeServer::with_work(1);
    let f = fake.clone();
    let handler = move |_: Work| {
        f.set(|s| (s.failing_claims, s.retry_after) = (1, Some(secs(3))));
        async { Outcome::success() }
    };
    until_idle(&fake, settings(), handler).await;
    // The claim with the report was rejected at once, and the report was not retried for three seconds.
    let reports = fake.times(|s| matches!(s, RecordedRequest::Report(_)));
    assert!(reports.iter().all(|at| *at >= 3), "{reports:?}");
}

#[tokio::test(start_paused = true)]
async fn during_a_long_poll_reports_are_batched_in_a_separate_request() {
    let fake = FakeServer::with_work(3);
    let eight = Settings {
        slots: 8,
        ..settings()
    };
    let summary = until_idle(&fake, eight, async |_: Work| {
        sleep(secs(2)).await;
        Outcome::fail("Exit", "exit status 1")
    })
    .await;
    assert_eq!(summary.failed, 3);
    assert_eq!(fake.times(|s| matches!(s, RecordedRequest::Report(_))), [2]);
    assert_eq!(fake.reports().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_ended_handler_keeps_its_lease_until_its_report_has_arrived() {
    let fake = FakeServer::with_work(1);
    let f = fake.clone();
    let handler = move |_: Work| {
        f.set(|s| (s.failing_claims, s.failing_reports) = (8, 8));
        async { Outcome::success() }
    };
    let summary = until_idle(&fake, settings(), handler).await;
    assert_eq!((summary.succeeded, summary.lost), (1, 0));
    assert!(fake.count(|s| matches!(s, RecordedRequest::Renew(_))) >= 1);
}

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_running_jobs_and_deregisters() {
    let fake = FakeServer::with_work(5);
    let (shutdown, drain) = shutdown();
    let two = Settings {
        slots: 3,
        ..settings()
    };
    fake.set(|s| s.grant_max = 2);
    let handler = async |_: Work| {
        sleep(secs(50)).await;
        Outcome::success()
    };
    let worker = tokio::spawn(Worker::new(two, fake.clone(), handler).run(drain));
    sleep(secs(5)).await;
    fake.set(|s| s.ready = 0);
    let claims_before = fake.claims().len();
    shutdown.drain();
    sleep(secs(1)).await;
    fake.set(|s| s.ready = 5);
    let summary = worker.await.unwrap().unwrap();
    assert_eq!(fake.claims().len(), claims_before);
    assert_eq!((summary.claimed, summary.succeeded), (3, 3));
    assert_eq!(fake.last(), Some(RecordedRequest::SignOff));
    assert!(fake.count(|s| matches!(s, RecordedRequest::Renew(_))) > 0);
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_handlers_within_the_grace_and_gives_leases_back() {
    let fake = FakeServer::with_work(1);
    let (shutdown, drain) = shutdown();
    let handler = async |work: Work| {
        assert_eq!(work.stopped().await, Stop::Shutdown);
        std::future::pending().await
    };
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(drain));
    sleep(secs(1)).await;
    let began = Instant::now();
    shutdown.drain();
    shutdown.stop();
    let summary = worker.await.unwrap().unwrap();
    assert!(began.elapsed() <= secs(6), "{:?}", began.elapsed());
    assert_eq!(summary.released, 1);
    let (item, _) = fake.reported();
    assert_eq!(item.action, Some(ReportAction::Release));
    assert_eq!(item.reason.as_deref(), Some("shutdown"));
}

#[tokio::test(start_paused = true)]
async fn a_drain_time_out_stops_what_has_not_finished() {
    let fake = FakeServer::with_work(1);
    let (shutdown, drain) = shutdown();
    let bounded = Settings {
        drain_timeout: Some(secs(60)),
        ..settings()
    };
    let handler = async |work: Work| {
        work.stopped().await;
        Outcome::Release {
            delay: Duration::ZERO,
            reason: "told to".into(),
        }
    };
    let worker = tokio::spawn(Worker::new(bounded, fake.clone(), handler).run(drain));
    sleep(secs(1)).await;
    let began = Instant::now();
    shutdown.drain();
    let summary = worker.await.unwrap().unwrap();
    assert_eq!(began.elapsed(), secs(60));
    assert_eq!(summary.released, 1);
}

#[tokio::test(start_paused = true)]
async fn an_operators_drain_ends_the_worker() {
    let fake = FakeServer::with_work(0);
    let f = fake.clone();
    tokio::spawn(async move {
        sleep(secs(7)).await;
        f.set(|s| s.drain = true);
    });
    let (_shutdown, drain) = shutdown();
    let handler = async |_: Work| Outcome::success();
    let summary = Worker::new(settings(), fake.clone(), handler)
        .run(drain)
        .await
        .unwrap();
    assert_eq!(summary, Summary::default());
    assert_eq!(fake.last(), Some(RecordedRequest::SignOff));
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_one_failed_attempt() {
    let fake = FakeServer::with_work(2);
    let first = Arc::new(AtomicU32::new(0));
    let summary = until_idle(&fake, settings(), move |_: Work| {
        let n = first.fetch_add(1, Ordering::SeqCst);
        async move {
            assert!(n > 0, "the first one breaks");
            Outcome::success()
        }
    })
    .await;
    assert_eq!((summary.succeeded, summary.failed), (1, 1));
    let error = fake.reports()[0].error.clone().unwrap();
    assert_eq!(error.kind.as_deref(), Some("Panic"));
    assert!(error.message.unwrap().contains("the first one breaks"));
}

#[tokio::test(start_paused = true)]
async fn a_permanently_rejected_claim_stops_the_worker_with_an_error() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| {
        s.reject_claims = Some(Problem {
            status: 422,
            code: "invalid".into(),
            ..Problem::default()
        });
    });
    let (_shutdown, drain) = shutdown();
    let handler = async |_: Work| Outcome::success();
    let error = Worker::new(settings(), fake.clone(), handler)
        .run(drain)
        .await
        .unwrap_err();
    assert_eq!(error.status(), Some(422));
}

#[tokio::test(start_paused = true)]
async fn one_rejected_report_does_not_block_the_others() {
    let fake = FakeServer::with_work(3);
    fake.set(|s| s.reject_report_of = Some("e2".into()));
    let eight = Settings {
        slots: 8,
        ..settings()
    };
    let summary = until_idle(&fake, eight, async |_: Work| {
        sleep(secs(1)).await;
        Outcome::success()
    })
    .await;
    assert_eq!((summary.succeeded, summary.lost), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn progress_travels_with_the_next_renewal_and_survives_a_failed_one() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.renewals_fail = true);
    let f = fake.clone();
    tokio::spawn(async move {
        sleep(secs(12)).await;
        f.set(|s| s.renewals_fail = false);
    });
    until_idle(&fake, settings(), async |work: Work| {
        work.set_progress(Json::from_text("{\"done\":7}".into()).unwrap());
        sleep(secs(30)).await;
        Outcome::success()
    })
    .await;
    let renewals = fake.renewals();
    let given: Vec<_> = renewals
        .iter()
        .filter(|r| !r.leases[0].progress.is_null())
        .collect();
    assert!(given.len() >= 2, "{renewals:?}");
    assert!(renewals.last().unwrap().leases[0].progress.is_null());
}

#[tokio::test(start_paused = true)]
async fn settings_out_of_range_are_rejected_before_anything_is_sent() {
    for (bad, what) in [
        (
            Settings {
                queues: vec![],
                ..settings()
            },
            "queue",
        ),
        (
            Settings {
                slots: 0,
                ..settings()
            },
            "slots",
        ),
        (
            Settings {
                lease: Duration::from_millis(999),
                ..settings()
            },
            "lease",
        ),
        (
            Settings {
                wait: secs(61),
                ..settings()
            },
            "wait time",
        ),
    ] {
        let fake = FakeServer::with_work(1);
        let (_shutdown, drain) = shutdown();
        let handler = async |_: Work| Outcome::success();
        let error = Worker::new(bad, fake.clone(), handler)
            .run(drain)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(what), "{error}");
        assert!(fake.claims().is_empty());
    }
}

#[test]
fn worker_ids_differ_and_are_valid() {
    let (a, b) = (fresh_worker_id(), fresh_worker_id());
    assert_ne!(a, b);
    assert!(punctual_base::ids::WorkerId::new(&a).is_ok(), "{a}");
}
