//! Tests the options of typed tasks, and the results that job handles return.

use serde_json::{Value, json};

use super::*;
use crate::task::{ResultError, Task};
use punctual_wire::{OnConflict, RunIf};

const INVOICE: Task<u32, Option<Value>> = Task::new("invoice");
const SECOND: Duration = Duration::from_secs(1);

fn body(script: &ScriptedTransport, index: usize) -> Value {
    serde_json::from_slice(script.seen.lock()[index].1.body.as_ref().unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_unique_key_of_another_task_is_an_error_unless_the_caller_chose() {
    let held = |kind| {
        answer(
            200,
            &json!({"execution_id": "holder", "kind": kind}).to_string(),
        )
    };
    let (client, script) = client("a:1", ["invoice", "welcome", "welcome"].map(held));
    let job = || INVOICE.with(&1).unique_key("user-42");
    assert_eq!(job().enqueue(&client).await.unwrap().id(), "holder");
    assert_eq!(body(&script, 0)["unique"]["on_conflict"], "return_existing");
    let error = job().enqueue(&client).await.err().unwrap().to_string();
    assert!(
        ["invoice", "welcome", "user-42", "on_conflict"]
            .iter()
            .all(|word| error.contains(word)),
        "{error}"
    );
    let chosen = job().on_conflict(OnConflict::ReturnExisting);
    assert_eq!(chosen.enqueue(&client).await.unwrap().id(), "holder");
    assert!(
        INVOICE
            .with(&1)
            .on_conflict(OnConflict::Reject)
            .into_submission()
            .is_err()
    );
}

#[test]
fn the_unique_key_ignores_field_order_but_keeps_every_digit() {
    let key = |text: &str| {
        let job = Task::<wire::Json>::new("t")
            .unique_by_args()
            .with(&wire::Json::from_text(text.into()).unwrap());
        job.into_submission().unwrap().unique.unwrap().key
    };
    assert_eq!(
        key(r#"{"b": [{"y": 1, "x": 2}], "a": null}"#),
        key(r#"{"a":null,"b":[{"x":2,"y":1}]}"#)
    );
    assert_ne!(
        key("[100000000000000000000001]"),
        key("[100000000000000000000002]")
    );
    assert_eq!(
        key("{}"),
        "t:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"
    );
}

#[tokio::test(start_paused = true)]
async fn a_key_that_a_manifest_manages_still_gets_its_jobs() {
    const LIMITED: Task<u32> = Task::new("t").key_limit(2);
    let key = answer(200, r#"{"key":"k","max_leased":1}"#);
    let managed = problem(409, "managed_by_manifest", None);
    let responses = [key, managed, created_response(), created_response()];
    let (client, script) = client("a:1", responses);
    for _ in 0..2 {
        let job = LIMITED.with(&1).concurrency_key("k");
        job.enqueue(&client).await.unwrap();
    }
    assert_eq!(script.seen.lock().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_key_limit_is_stored_once_and_keeps_the_rate() {
    const LIMITED: Task<u32> = Task::new("t").key_limit(2).expires_after(SECOND);
    let key = || answer(200, r#"{"key":"k","rate":{"count":5,"per":"1s"}}"#);
    let (client, script) = client(
        "a:1",
        [key(), key(), created_response(), created_response()],
    );
    for _ in 0..2 {
        let job = LIMITED
            .with(&1)
            .concurrency_key("k")
            .after(["parent"])
            .run_if(RunIf::Failed);
        job.enqueue(&client).await.unwrap();
    }
    let (limits, job) = (body(&script, 1), body(&script, 3));
    assert_eq!(
        json!([limits["max_leased"], limits["rate"]["per"]]),
        json!([2, "1s"])
    );
    assert_eq!(
        json!([
            job["timeouts"]["start"],
            job["after"],
            job["run_if"],
            job["concurrency_key"]
        ]),
        json!(["1s", ["parent"], "failed", "k"])
    );
    assert!(LIMITED.enqueue(&client, &1).await.is_err(), "it has no key");
    assert!(
        LIMITED
            .with(&1)
            .concurrency_key("k")
            .into_submission()
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_result_keeps_its_timeout_while_the_server_is_down() {
    let (client, _) = client("a:1", [created_response()]);
    let job = INVOICE.enqueue(&client, &1).await.unwrap();
    let began = Instant::now();
    assert!(matches!(
        job.result(SECOND).await,
        Err(ResultError::Client(Error::Unavailable { .. }))
    ));
    assert!(began.elapsed() <= 3 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_hidden_or_was_left_out_is_an_error() {
    let ends = [
        r#"{"state":"succeeded","payload":null,"result":null}"#,
        r#"{"state":"succeeded","result":null}"#,
        r#"{"state":"succeeded","payload":1,"result":{"result_left_out":true,"reason":"why"}}"#,
        r#"{"state":"succeeded","payload":1,"result":[null],"result_types":{"rust":{"problem":"NaN"}}}"#,
    ];
    let (client, _) = client(
        "a:1",
        [created_response()]
            .into_iter()
            .chain(ends.map(|end| answer(200, end))),
    );
    let job = INVOICE.enqueue(&client, &1).await.unwrap();
    assert_eq!(job.result(SECOND).await.unwrap(), None);
    for cause in ["--payloads", "did not store it: why", "NaN; get_execution"] {
        let error = job.result(SECOND).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_enqueue_hook_gets_the_new_members_of_a_batch() {
    let results = json!({"items": [
        {"execution_id": "old", "outcome": "existing", "result": {"status": 200}},
        {"result": {"status": 422}},
        {"execution_id": "new", "outcome": "created", "result": {"status": 201}},
    ]});
    let (client, _) = client("a:1", [answer(200, &results.to_string())]);
    let (sender, seen) = std::sync::mpsc::channel();
    let client = client
        .on_enqueued(move |id, job| sender.send(format!("{id} {}", job.payload.text())).unwrap());
    let jobs = [1, 2, 3].map(|n| INVOICE.with(&n).into_submission().unwrap());
    client.add_to_batch("b", &jobs, None).await.unwrap();
    assert_eq!(Vec::from_iter(seen.try_iter()), ["new 3"]);
}

#[test]
fn a_sequence_survives_later_changes_to_the_required_labels() {
    let job = INVOICE
        .with(&1)
        .sequence("account:42")
        .sequence_on_failure(wire::OnFailure::Continue)
        .configure(|body| body.requires = Some([("gpu".into(), "yes".into())].into()));
    let sent = serde_json::to_value(job.into_submission().unwrap()).unwrap();
    let sequence = json!({"key": "account:42", "on_failure": "continue"});
    assert_eq!(sent["sequence"], sequence);
    assert_eq!(sent["requires"], json!({"gpu": "yes"}));
}

#[tokio::test(start_paused = true)]
async fn debouncing_sends_its_longest_wait_and_rejects_incomplete_options() {
    let (client, script) = client("a:1", [created_response()]);
    let job = || INVOICE.with(&1).delay(SECOND).max_wait(SECOND * 60);
    let whole = || job().unique_key("k").keep_latest();
    whole().enqueue(&client).await.unwrap();
    assert!(urls(&script)[0].ends_with("/executions?keep_latest=true&max_wait=60000ms"));
    assert_eq!(body(&script, 0)["unique"]["on_conflict"], "buffer_one");
    for (job, fix) in [
        (job().unique_key("k"), "set keep_latest"),
        (job().keep_latest(), "set unique_key"),
        (whole().on_conflict(OnConflict::Reject), "omit on_conflict"),
    ] {
        let error = job.enqueue(&client).await.err().unwrap().to_string();
        assert!(error.contains(fix), "{error}");
    }
    assert!(whole().into_submission().is_err());
}
