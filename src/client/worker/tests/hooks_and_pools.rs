//! Tests hooks and slots for each queue. `clients/tests/test_rules.py` tests the hooks against a real server.

use super::*;

async fn run_until_idle<H: Handler>(fake: &FakeServer, worker: Worker<H>) -> Summary {
    let (shutdown, drain) = shutdown();
    let worker = tokio::spawn(worker.run(drain));
    fake.idle().await;
    shutdown.drain();
    worker.await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_hooks_and_a_broken_hook_harms_nothing() {
    let (fake, (heard, results)) = (FakeServer::with_work(2), std::sync::mpsc::channel());
    let worker = Worker::new(settings(), fake.clone(), async |_: Work| {
        Outcome::success_with(&7)
    })
    .on_succeeded(|_, _| async { panic!("a broken hook") })
    .on_succeeded(|_, _| std::future::pending())
    .on_succeeded(move |_, result| {
        let heard = heard.clone();
        async move {
            sleep(secs(20)).await;
            heard.send(result.text().to_owned()).unwrap();
        }
    });
    assert_eq!(run_until_idle(&fake, worker).await.succeeded, 2);
    assert_eq!(Vec::from_iter(results.try_iter()), ["7", "7"]);
}

#[tokio::test(start_paused = true)]
async fn a_queue_with_its_own_slots_is_claimed_apart() {
    let fake = FakeServer::with_work(12);
    let worker = |queue, slots| {
        let handler = async |_: Work| {
            sleep(secs(1)).await;
            Outcome::success()
        };
        Worker::new(Settings::for_queues(["a", "b", "c"]), fake.clone(), handler)
            .queue_slots(queue, slots)
    };
    assert_eq!(run_until_idle(&fake, worker("b", 3)).await.succeeded, 12);
    let mut most = BTreeMap::new();
    for claim in fake.claims() {
        let max: &mut Option<u32> = most.entry(claim.queues.unwrap().concat()).or_default();
        *max = claim.max.max(*max);
    }
    assert_eq!(
        most,
        BTreeMap::from([("ac".to_owned(), Some(1)), ("b".to_owned(), Some(3))])
    );
    assert_eq!(fake.count(|it| *it == RecordedRequest::SignOff), 2);
    for (queue, slots, cause) in [("x", 1, "does not serve"), ("b", 0, "1 to 1,000")] {
        let error = worker(queue, slots).run(shutdown().1).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
