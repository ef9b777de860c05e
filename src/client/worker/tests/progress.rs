//! Tests that progress reaches the server promptly, and before the job's outcome.

use super::*;

fn sent(fake: &FakeServer) -> Vec<String> {
    let items = fake
        .renewals()
        .into_iter()
        .flat_map(|renewal| renewal.leases);
    items.map(|item| item.progress.text().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn frequent_progress_is_coalesced_and_the_last_value_precedes_the_report() {
    let fake = FakeServer::with_work(1);
    until_idle(&fake, settings(), async |work: Work| {
        for step in 0..10 {
            work.try_set_progress(&step).unwrap();
            sleep(Duration::from_millis(120)).await;
        }
        work.try_set_progress(&10).unwrap();
        Outcome::fail("Smtp", "greylisted")
    })
    .await;
    assert_eq!(sent(&fake), ["4", "9", "10"]);
    assert_eq!(fake.reported().1, Duration::from_millis(1_200));
}

#[tokio::test(start_paused = true)]
async fn a_report_waits_only_a_few_seconds_for_progress_that_cannot_be_sent() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.renewals_fail = true);
    until_idle(&fake, settings(), async |work: Work| {
        work.try_set_progress(&1).unwrap();
        Outcome::success()
    })
    .await;
    assert!((2..10).contains(&sent(&fake).len()), "{:?}", sent(&fake));
    assert_eq!(fake.reported().1, secs(5));
}

#[tokio::test(start_paused = true)]
async fn progress_that_was_not_stored_is_sent_again_and_does_not_delay_the_report() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.drops_progress = true);
    until_idle(&fake, settings(), async |work: Work| {
        work.try_set_progress(&1).unwrap();
        sleep(secs(7)).await;
        Outcome::success()
    })
    .await;
    assert_eq!(sent(&fake), ["1"; 3]);
    assert_eq!(fake.reported().1, secs(7));
}
