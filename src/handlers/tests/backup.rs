//! Tests the backup endpoint: the archive's content, the concurrency limit and timeouts.

use std::time::Duration;

use crate::testing::{TestNode, TestResponse};
use punctual_api::reply::Reply;
use punctual_state::backup::archive::{ArchivePart, ArchiveReader};
use punctual_state::backup::manifest::{Manifest, NAME};
use punctual_wire::limits::BACKUPS_AT_ONCE;

const CALL: &str = "/v1/cluster/backup";

/// Reads a streamed body. Returns the bytes received and the announced length.
async fn body(reply: &Reply) -> (Vec<u8>, u64) {
    let pieces = reply.stream.clone().expect("pieces");
    let mut source = pieces.take().expect("taken once");
    let mut bytes = Vec::new();
    while let Some(Ok(piece)) = source.recv().await {
        bytes.extend_from_slice(&piece);
    }
    (bytes, pieces.total.unwrap())
}

#[tokio::test]
async fn a_backup_is_an_archive_of_the_announced_length_that_ends_with_its_manifest() {
    let node = TestNode::leading();
    let put = node.ask("PUT", "/v1/queues/mail", "{}").await.must(201);
    let answer = node.ask("GET", CALL, "").await.must(200);
    assert_eq!(answer.reply.content_type, "application/x-tar");
    let index = |answer: &TestResponse| answer.header("x-log-index").parse::<u64>().unwrap();
    assert!(index(&answer) >= index(&put));
    let (bytes, total) = body(&answer.reply).await;
    assert_eq!(bytes.len() as u64, total);
    assert_eq!(answer.header("content-length"), total.to_string());
    let (mut unpacking, mut rest) = (ArchiveReader::default(), &bytes[..]);
    let (mut last, mut manifest) = (String::new(), Vec::new());
    while let Some(part) = unpacking.next_part(&mut rest).expect("an archive") {
        match part {
            ArchivePart::FileStart { name, .. } => last = name,
            ArchivePart::Content(content) if last == NAME => manifest.extend_from_slice(content),
            ArchivePart::Content(_) => {}
        }
    }
    let manifest = Manifest::parse(&manifest).expect("a manifest");
    assert_eq!((manifest.cluster.as_str(), last.as_str()), ("demo", NAME));
    assert_eq!(manifest.index, index(&answer));
    let head = node.ask("HEAD", CALL, "").await.must(200);
    assert_eq!(head.reply.stream, None);
}

/// Repeats the backup request until it succeeds, which needs an earlier download to free its concurrency slot.
async fn retry_until_free(node: &TestNode) -> TestResponse {
    loop {
        let answer = node.ask("GET", CALL, "").await;
        if answer.status == 200 {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn concurrent_backups_are_limited_and_a_disconnect_frees_a_slot() {
    let node = TestNode::leading();
    let mut held = Vec::new();
    for _ in 0..BACKUPS_AT_ONCE.longest() {
        held.push(node.ask("GET", CALL, "").await.must(200));
    }
    let full = node.ask("GET", CALL, "").await.must(429);
    assert_eq!(
        (full.code(), full.header("retry-after")),
        ("too_many_requests", "30")
    );
    held.pop();
    retry_until_free(&node).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_nobody_reads_is_given_up() {
    let node = TestNode::leading();
    let slow = node.ask("GET", CALL, "").await.must(200);
    tokio::time::sleep(Duration::from_secs(120)).await;
    let (bytes, total) = body(&slow.reply).await;
    assert!((bytes.len() as u64) < total, "{} of {total}", bytes.len());
}
