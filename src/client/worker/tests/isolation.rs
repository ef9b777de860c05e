//! Tests that one job's invalid values affect only that job, and that a worker that cannot continue returns an error.

use super::*;

fn bad() -> Json {
    Json::from_text(fake_server::BAD.into()).unwrap()
}

fn two_slots() -> Settings {
    Settings {
        slots: 2,
        ..settings()
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_progress_costs_no_lease_and_not_the_neighbours_progress() {
    let fake = FakeServer::with_work(2);
    let summary = until_idle(&fake, two_slots(), async |work: Work| {
        assert!(work.try_set_progress(&"x".repeat(20_000)).is_err());
        match work.lease().execution_id.as_str() {
            "e1" => work.set_progress(bad()),
            _ => work.try_set_progress(&7).unwrap(),
        }
        sleep(secs(100)).await;
        Outcome::success()
    })
    .await;
    assert_eq!(summary.succeeded, 2);
    let accepted = &fake.renewals()[1].leases;
    assert_eq!([0, 1].map(|i| accepted[i].progress.text()), ["null", "7"]);
}

#[tokio::test(start_paused = true)]
async fn finished_work_succeeds_whatever_its_result() {
    let fake = FakeServer::with_work(3);
    let summary = until_idle(&fake, two_slots(), async |work: Work| {
        match work.lease().execution_id.as_str() {
            "e1" => Outcome::Success { result: bad() },
            "e2" => Outcome::success_with(&BTreeMap::from([((1, 2), 3)])),
            _ => Outcome::success_with(&7),
        }
    })
    .await;
    assert_eq!((summary.succeeded, summary.lost), (3, 0));
    for report in fake.reports() {
        let is_left_out = report.result.text().contains("result_left_out");
        assert_eq!(is_left_out, report.execution_id != "e3", "{report:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_renewal_task_ends_the_worker_with_an_error() {
    let fake = FakeServer::with_work(1);
    fake.set(|s| s.renewals_panic = true);
    let (_shutdown, drain) = shutdown();
    let worker = Worker::new(settings(), fake, |_: Work| std::future::pending());
    let ended = tokio::time::timeout(secs(60), worker.run(drain)).await;
    assert!(ended.unwrap().unwrap_err().to_string().contains("renewal"));
}
