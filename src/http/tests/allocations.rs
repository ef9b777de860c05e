//! Tests the number of heap allocations of the most frequent requests, from the socket through the state machine and
//! back.

use super::*;

const REQUESTS: u64 = 100;

/// The mean number of allocations per request. The counter sees only this thread, which runs the whole node.
fn allocations(
    runtime: &tokio::runtime::Runtime,
    server: &TestServer,
    path: &str,
    body: &str,
) -> u64 {
    let length = body.len();
    let post = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let requests = post.repeat(REQUESTS as usize) + &get("/healthz", "");
    let mut responses = String::new();
    let counted =
        allocation_counter::measure(|| responses = runtime.block_on(raw(server, &requests)));
    assert_eq!(
        responses.matches("\"execution_id\"").count() as u64,
        REQUESTS,
        "{responses}"
    );
    counted.count_total / REQUESTS
}

#[test]
fn submitting_and_claiming_stay_within_their_allocations() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let node = runtime.block_on(async { TestNode::leading() });
    runtime.block_on(node.settled());
    let server = runtime.block_on(running(&node, ServerConfig::default()));
    let counts = [
        (
            "/v1/tenants/default/executions",
            r#"{"kind":"mail","payload":{"to":"a"}}"#,
        ),
        (
            "/v1/queues/default/leases:claim",
            r#"{"worker_id":"w","max":1,"wait_ms":10000}"#,
        ),
    ]
    .map(|(path, body)| allocations(&runtime, &server, path, body));
    // The counts include one log entry per request. The limits have a 10 % margin for background tasks and other build
    // profiles.
    assert!(counts[0] <= 172 && counts[1] <= 144, "{counts:?}");
}
