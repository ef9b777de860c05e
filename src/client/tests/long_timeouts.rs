//! Tests how a request's timeout is divided among its attempts.

use super::*;

/// The timeout of each attempt, in seconds, when no server ever responds.
async fn attempts(deadline: u64, try_timeout: u64, adjust: fn(&Client) -> Client) -> Vec<u64> {
    let script = Arc::new(ScriptedTransport {
        hangs: true,
        ..ScriptedTransport::default()
    });
    let options = Options {
        deadline: Duration::from_secs(deadline),
        try_timeout: Duration::from_secs(try_timeout),
        ..Options::default()
    };
    // With this many servers, no attempt waits for a backoff.
    let servers = "a:1,b:1,c:1,d:1,e:1".parse().unwrap();
    let client = Client::with_transport(servers, Arc::<ScriptedTransport>::clone(&script), options);
    adjust(&client).get_schedule("s").await.unwrap_err();
    let seen = script.seen.lock();
    seen.iter().map(|(_, it)| it.timeout.as_secs()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_most_of_a_longer_timeout() {
    assert_eq!(attempts(60, 10, Client::clone).await, [10, 45, 5]);
    assert_eq!(attempts(410, 10, Client::clone).await, [10, 300, 90, 10]);
    assert_eq!(
        attempts(30, 10, Client::with_long_retries).await,
        [10, 18, 2]
    );
}

#[tokio::test(start_paused = true)]
async fn the_default_timeout_and_a_chosen_attempt_timeout_give_equal_attempts() {
    assert_eq!(attempts(30, 10, Client::clone).await, [10; 3]);
    assert_eq!(attempts(60, 20, Client::clone).await, [20; 3]);
    assert_eq!(attempts(10, 10, Client::with_long_retries).await, [10]);
}
