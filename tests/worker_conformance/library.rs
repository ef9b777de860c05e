//! Implements the Rust library's test program: the worker for `punctual worker test`, and the driver for
//! `clients/tests/test_rules.py`.

#![allow(
    clippy::disallowed_methods,
    reason = "it is a user's program, which reads its environment and blocks on purpose"
)]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::AsyncBufReadExt as _;

use punctual::client::task::{Task, TaskError, Tasks};
use punctual::client::{Client, Options};
use punctual::worker::{self, Work, Worker};

#[derive(Serialize)]
struct Text {
    text: String,
}

const FIRST: Task<Text> = Task::new("first").queue("rules");
const SECOND: Task<Text> = Task::new("second").queue("rules");

#[derive(Default, Deserialize)]
#[serde(default)]
struct Job {
    work_ms: u64,
    fail: bool,
    progress: Option<Value>,
    block: bool,
    give_back: bool,
}

/// Runs on a single-threaded runtime, which is the worst case for handlers that block.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn main() {
    let command =
        std::env::var("PUNCTUAL_COMMAND").map(|text| serde_json::from_str(&text).expect("JSON"));
    let command: Value = command.unwrap_or_default();
    let timeout = command["timeout_ms"].as_u64().map(Duration::from_millis);
    let client = Client::from_env().expect("a client");
    match command["do"].as_str() {
        Some("entry_points") => say(&json!({"names": ["drain_on_signals", "no_shutdown"]})),
        Some("serve") => serve(&command).await,
        Some("enqueue") => {
            let options = Options {
                deadline: timeout.unwrap_or_else(|| Options::default().deadline),
                ..Options::from_env().expect("options")
            };
            let client = Client::connect(
                &std::env::var("PUNCTUAL_SERVER").expect("a server"),
                options,
            )
            .expect("a client");
            let client = with_hook(client, command["hooks"] == true);
            for job in command["jobs"].as_array().expect("jobs") {
                say(&match (
                    command["fake"].as_bool(),
                    job["options"].get("no_such_option"),
                ) {
                    (Some(true), _) => json!({"skip": "the library has no test fake"}),
                    (_, Some(_)) => json!({"skip": "the compiler rejects unknown options"}),
                    _ => enqueue(&client, job).await,
                });
            }
        }
        Some("enqueue_lines") => enqueue_lines(&client).await,
        Some("result") => {
            let job = FIRST
                .enqueue(&client, &Text { text: "x".into() })
                .await
                .expect("a job");
            say(&json!({"id": job.id()}));
            std::io::stdin()
                .read_line(&mut String::new())
                .expect("a line");
            let error = job
                .result(timeout.expect("a timeout"))
                .await
                .expect_err("no result");
            say(&json!({"error": error.to_string()}));
        }
        _ => {
            let tasks = Tasks::new().register(&Task::new("conformance"), run);
            let slots =
                std::env::var("PUNCTUAL_SLOTS").map_or(1, |text| text.parse().expect("a number"));
            let drain = match command["entry_point"].as_str() {
                Some("no_shutdown") => worker::shutdown().1,
                _ => worker::drain_on_signals().expect("signal handlers"),
            };
            Worker::new(tasks.settings(slots), client, tasks)
                .run(drain)
                .await
                .expect("a clean end");
        }
    }
}

async fn enqueue_lines(client: &Client) {
    let mut lines = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    while let Some(text) = lines.next_line().await.expect("a line") {
        say(&enqueue(client, &json!({"task": "first", "text": text})).await);
    }
}

fn with_hook(client: Client, is_wanted: bool) -> Client {
    match is_wanted {
        true => client.on_enqueued(|id, _| say(&json!({"hook": "enqueued", "id": id}))),
        false => client,
    }
}

async fn serve(command: &Value) {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let tasks = Tasks::new().register(&Task::new("probe"), probe);
    let mut settings = tasks.settings(u32::deserialize(&command["slots"]).expect("a number"));
    settings.queues = vec![command["queue"].as_str().expect("a queue").into()];
    settings.lease = Duration::from_millis(command["lease_ms"].as_u64().expect("a number"));
    let mut worker = Worker::new(settings, Client::from_env().expect("a client"), tasks)
        .on_succeeded(|work, result| async move {
            say(&json!({"hook": "succeeded", "id": work.lease().execution_id, "result": result}));
        })
        .on_failed(|work, failure| async move {
            say(&json!({"hook": "failed", "id": work.lease().execution_id, "final": failure.is_final}));
        });
    if command["confirm"] == "singly" {
        worker = worker.confirm_singly();
    }
    let threads = tokio::runtime::Runtime::new().expect("a runtime");
    let ended = threads
        .spawn(worker.run(worker::drain_on_signals().expect("signal handlers")))
        .await;
    threads.shutdown_background();
    ended.expect("no panic").expect("a clean end");
}

async fn probe(job: Value, _: Work) -> Result<u64, TaskError> {
    let ms = job["ms"].as_u64().expect("a number");
    if ms > 0 {
        tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(ms)));
    }
    match job["act"].as_str() {
        Some("fail") => return Err("the payload asks for a failure".into()),
        Some("kill") => nix::sys::signal::raise(nix::sys::signal::SIGKILL)?,
        _ => {}
    }
    Ok(ms)
}

/// Prints JSON on a new line, because the test harness may have left a line unfinished.
#[allow(clippy::print_stdout, reason = "the suite reads it")]
fn say(line: &Value) {
    println!("\n{line}");
}

async fn enqueue(client: &Client, job: &Value) -> Value {
    let task = if job["task"] == "first" {
        FIRST
    } else {
        SECOND
    };
    let repeat = serde_json::from_value(job["repeat"].clone()).unwrap_or(1);
    let text = job["text"].as_str().expect("text").repeat(repeat);
    let options = &job["options"];
    let priority = serde_json::from_value(options["priority"].clone()).ok();
    let mut new = task
        .with(&Text { text })
        .configure(|body| body.priority = priority);
    if let Some(key) = options["unique_key"].as_str() {
        new = new.unique_key(key);
    }
    if let Ok(choice) = serde_json::from_value(options["on_conflict"].clone()) {
        new = new.on_conflict(choice);
    }
    match new.enqueue(client).await {
        Ok(job) => json!({"id": job.id()}),
        Err(error) => json!({"error": error.to_string()}),
    }
}

async fn run(job: Job, work: Work) -> Result<u64, TaskError> {
    let progress = job.progress.unwrap_or_else(|| "working".into());
    work.set_progress(punctual::wire::Json::from_value(&progress)?);
    let time = Duration::from_millis(job.work_ms);
    if job.block {
        std::thread::sleep(time);
    } else if let Ok(stop) = tokio::time::timeout(time, work.stopped()).await {
        return Err(TaskError::retryable("Stopped", stop.to_string()));
    }
    match (job.fail, job.give_back) {
        (true, _) => Err("the payload asks for a failure".into()),
        (_, true) => Err(TaskError::snooze(Duration::ZERO, "the payload asks for it")),
        _ => Ok(job.work_ms),
    }
}
