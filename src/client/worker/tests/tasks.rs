//! Tests typed tasks as a worker's handler. The fake server's leases have an empty kind and the payload `null`.

use super::*;
use crate::task::{Task, TaskError, Tasks};
use punctual_wire::ReportItem;

async fn report_of(tasks: Tasks) -> ReportItem {
    let fake = FakeServer::with_work(1);
    until_idle(&fake, tasks.settings(1), tasks).await;
    fake.reported().0
}

#[tokio::test(start_paused = true)]
async fn results_errors_and_payloads_of_another_type_are_reported() {
    const COUNT: Task<Option<u32>, u32> = Task::new("").queue("q");
    let tasks = Tasks::new().register(&COUNT, |n, _| async move { Ok(n.unwrap_or(7)) });
    assert_eq!(tasks.settings(1).queues, ["q"]);
    assert_eq!(report_of(tasks).await.result.text(), "7");

    let tasks = Tasks::new().register(&COUNT, |_, _| async { Ok("x".parse::<u32>()?) });
    let failed = report_of(tasks).await;
    assert_eq!(failed.retryable, Some(true));
    let error = failed.error.unwrap();
    assert!(error.message.unwrap().contains("invalid digit"));
    let place = concat!(r#"{"stack":"at "#, file!());
    assert!(
        error.details.text().starts_with(place),
        "{:?}",
        error.details
    );

    let tasks = Tasks::new().register(&COUNT, |_, _| async {
        Err(TaskError::snooze(secs(9), "later"))
    });
    assert_eq!(report_of(tasks).await.delay_ms, Some(9_000));

    let tasks = Tasks::new().register(&Task::<String>::new(""), |_, _| async { Ok(()) });
    assert_eq!(report_of(tasks).await.retryable, Some(false));
}

#[tokio::test(start_paused = true)]
async fn the_queues_of_tasks_take_turns() {
    let tasks = Tasks::new()
        .register(&Task::<()>::new("").queue("a"), |(), _| async { Ok(()) })
        .register(&Task::<()>::new("x").queue("b"), |(), _| async { Ok(()) });
    let fake = FakeServer::with_work(3);
    until_idle(&fake, tasks.settings(1), tasks).await;
    let claims = fake.claims().into_iter().take(3);
    let preferred: Vec<_> = claims.map(|it| it.queues.unwrap().remove(0)).collect();
    assert_eq!(preferred, ["a", "b", "a"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_can_be_retried_and_a_result_that_would_change_is_left_out() {
    let patient = Task::<String>::new("").retry_invalid_arguments();
    let tasks = Tasks::new().register(&patient, |_, _| async { Ok(()) });
    assert_eq!(report_of(tasks).await.retryable, Some(true));

    let tasks = Tasks::new().register(&Task::<(), _>::new(""), |(), _| async {
        Ok([f64::INFINITY])
    });
    let result = report_of(tasks).await.result;
    assert!(
        result.text().contains("`[0]` is NaN or infinite"),
        "{result:?}"
    );
}
