//! Tests how a worker handles error pages from proxies, and tokens that stop being valid.

use tokio::task::JoinHandle;

use super::*;

/// Starts a worker with one job that takes two seconds. After one second, its claims and reports start failing with
/// `status` and `code`.
async fn interrupted(
    fake: &FakeServer,
    status: u16,
    code: &str,
) -> JoinHandle<Result<Summary, Error>> {
    let handler = async |_: Work| {
        sleep(secs(2)).await;
        Outcome::success_with(&7)
    };
    let worker = tokio::spawn(Worker::new(settings(), fake.clone(), handler).run(shutdown().1));
    sleep(secs(1)).await;
    let problem = Some(Problem {
        status,
        code: code.into(),
        ..Problem::default()
    });
    fake.set(|s| (s.reject_claims, s.reject_reports) = (problem.clone(), problem));
    worker
}

#[tokio::test(start_paused = true)]
async fn neither_the_worker_nor_a_result_is_lost_to_a_proxy_or_a_rotated_token() {
    let pages = [400, 401, 404, 422, 500].map(|status| (status, "not_punctual"));
    for (status, code) in pages.into_iter().chain([
        (302, "redirected"),
        (0, "NotFound"),
        (401, "unauthenticated"),
    ]) {
        let fake = FakeServer::with_work(2);
        fake.set(|s| s.rereads_token = code == "unauthenticated");
        let worker = interrupted(&fake, status, code).await;
        sleep(secs(20)).await;
        fake.set(|s| (s.reject_claims, s.reject_reports) = (None, None));
        sleep(secs(30)).await;
        let results: Vec<_> = fake
            .reports()
            .iter()
            .map(|it| it.result.text().to_owned())
            .collect();
        assert_eq!(results, ["7", "7"], "{status} {code}");
        assert!(!worker.is_finished());
        worker.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_stays_invalid_ends_the_worker() {
    for (rereads_token, ends) in [(false, 0..5), (true, 120..140)] {
        let fake = FakeServer::with_work(1);
        fake.set(|s| s.rereads_token = rereads_token);
        let began = Instant::now();
        let ended = interrupted(&fake, 401, "unauthenticated")
            .await
            .await
            .unwrap();
        assert_eq!(ended.unwrap_err().status(), Some(401));
        assert!(
            ends.contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_never_reached_punctual_exits_on_an_error_page() {
    let fake = FakeServer::with_work(1);
    let page = Problem {
        status: 404,
        code: "not_punctual".into(),
        ..Problem::default()
    };
    fake.set(|s| s.reject_claims = Some(page));
    let worker = Worker::new(settings(), fake, async |_: Work| Outcome::success());
    assert_eq!(
        worker.run(shutdown().1).await.unwrap_err().status(),
        Some(404)
    );
}
