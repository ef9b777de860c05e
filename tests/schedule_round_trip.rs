//! Tests that reading a schedule and writing it back with the Rust client keeps its fields, with both the current types
//! and those of earlier releases.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use punctual::client::{Client, Options, PutCondition};
use punctual::wire::{self, v1};
use serde_json::json;

use crate::processes::{Process, TIMEOUT, free_address, punctual};

const NAME: &str = "nightly";
const ANY: &PutCondition = &PutCondition::None;

/// Stores a schedule that runs on every host, and returns it as an earlier release's type, which lacks `each`.
async fn reset(client: &Client) -> wire::Schedule {
    let body = json!({"rule": {"cron": "@daily"}, "description": "old", "each": "host", "max_parallel": 2});
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    let mut read = client.get_schedule(NAME).await.unwrap().value;
    read.description = Some("new".into());
    read
}

async fn assert_edited(client: &Client, keeps_hosts: bool, case: &str) {
    let stored = client.v1().get_schedule(NAME).await.unwrap().value;
    assert_eq!(stored.description.as_deref(), Some("new"), "{case}");
    assert_eq!(
        stored.each.as_deref(),
        keeps_hosts.then_some("host"),
        "{case}"
    );
    assert_eq!(stored.max_parallel, keeps_hosts.then_some(2), "{case}");
}

#[tokio::test]
async fn writing_back_keeps_every_field_and_writing_without_a_revision_replaces() {
    let (listen, data) = (free_address().to_string(), tempfile::tempdir().unwrap());
    let mut serve = punctual(&[
        "serve",
        "--dev",
        "--log-level",
        "error",
        "--listen",
        &listen,
    ]);
    let _node = Process(serve.arg("--data-dir").arg(data.path()).spawn().unwrap());
    let options = Options {
        deadline: TIMEOUT,
        ..Options::default()
    };
    let client = &Client::connect(&listen, options).unwrap();

    reset(client).await;
    let mut flat: v1::Schedule = client.v1().get_schedule(NAME).await.unwrap().value;
    (flat.description, flat.revision) = (Some("new".into()), None);
    client
        .v1()
        .put_schedule(NAME, &flat, ANY, false)
        .await
        .unwrap();
    assert_edited(client, true, "v1").await;

    let body = reset(client).await;
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    assert_edited(client, true, "revision in the body").await;

    let mut stale = body;
    stale.description = Some("stale".into());
    let rejected = client.put_schedule(NAME, &stale, ANY, false).await;
    assert!(matches!(rejected.unwrap_err().status(), Some(409 | 412)));
    assert_edited(client, true, "stale revision").await;

    let mut body = Box::new(reset(client).await);
    let condition = PutCondition::Revision(body.revision.take().unwrap());
    client
        .put_schedule(NAME, &body, &condition, false)
        .await
        .unwrap();
    assert_edited(client, true, "revision in the condition").await;

    let body = reset(client).await;
    client.put_schedules(&[body], false).await.unwrap();
    assert_edited(client, true, "batch").await;

    let mut body = reset(client).await;
    body.revision = None;
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    assert_edited(client, false, "no revision").await;

    // `FullSchedule` and raw JSON can express `each`, so omitting the field removes it.
    let body = wire::FullSchedule::new(reset(client).await, wire::ScheduleAdded::default());
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    assert_edited(client, false, "FullSchedule").await;

    let body = json!(reset(client).await);
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    assert_edited(client, false, "JSON").await;

    let body = v1::Schedule::from(reset(client).await);
    client.put_schedule(NAME, &body, ANY, false).await.unwrap();
    assert_edited(client, false, "v1 through the released method").await;
}
