//! Typed tasks as a worker's handler. The fake's leases have an empty kind and the payload `null`.

use super::*;
use crate::task::{Task, TaskError, Tasks};
use punctual_wire::ReportItem;

async fn report_of(tasks: Tasks) -> ReportItem {
    let fake = Fake::with_work(1);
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
    assert!(
        failed
            .error
            .unwrap()
            .message
            .unwrap()
            .contains("invalid digit")
    );

    let tasks = Tasks::new().register(&COUNT, |_, _| async {
        Err(TaskError::snooze(secs(9), "later"))
    });
    assert_eq!(report_of(tasks).await.delay_ms, Some(9_000));

    let tasks = Tasks::new().register(&Task::<String>::new(""), |_, _| async { Ok(()) });
    assert_eq!(report_of(tasks).await.retryable, Some(false));
}
