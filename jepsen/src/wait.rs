//! Polls a condition until it holds or a deadline passes.

use std::future::Future;
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The default timeout for a test's waits. It is generous, because the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The environment variable that gives the CLI as much time.
pub const PATIENT: [(&str, &str); 1] = [("PUNCTUAL_REQUEST_TIMEOUT", "60s")];

/// Polls `condition` until it returns a value. Returns that value and the elapsed time.
///
/// # Errors
/// Returns an error that names `what` when `deadline` passes.
pub async fn until<T, F, Fut>(
    what: &str,
    deadline: Duration,
    mut condition: F,
) -> Result<(T, Duration), String>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Option<T>>,
{
    let started = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return Ok((value, started.elapsed()));
        }
        if started.elapsed() > deadline {
            return Err(format!("not within {deadline:?}: {what}"));
        }
        sleep(Duration::from_millis(20)).await;
    }
}
