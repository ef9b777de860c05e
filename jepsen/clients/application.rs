//! The Rust application of a deployed chaos run. `src/chaos/deployed/applications.rs` describes its protocol.

#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "it is a user's program, outside the product's runtime"
)]

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use punctual_client::task::{Task, TaskError, Tasks};
use punctual_client::worker::{self, Worker};
use punctual_client::{Call, Client, Error, Method};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Arguments {
    id: String,
}

fn task(queue: &'static str) -> Task<Arguments> {
    Task::checked("work").queue(queue)
}

async fn submit(client: Client, queue: &'static str, name: String) {
    let mut task = task(queue);
    if name.starts_with("timed") {
        task = task.timeout(Duration::from_secs(10));
    }
    let mut job = task.with(&Arguments { id: name.clone() });
    if let Some((key, _)) = name.split_once('.') {
        job = job.sequence(key);
    }
    match job.enqueue(&client).await {
        Ok(job) => println!("accepted {name} {}", job.id()),
        Err(error) => println!("failed {name} {error}"),
    }
}

fn append_to_ledger(name: &str, line: &str) -> std::io::Result<()> {
    let Some((key, _)) = name.split_once('.') else {
        return Ok(());
    };
    let mut ledger = File::options().create(true).append(true).open(key)?;
    ledger.write_all(line.as_bytes())
}

/// Makes one request for `src/chaos/reorder`, and returns its outcome.
async fn request(
    client: &Client,
    [method, path, body, if_none_match]: &[String; 4],
) -> Result<String, Box<dyn std::error::Error>> {
    let body: serde_json::Value = body.parse()?;
    let call = match method.as_str() {
        "DELETE" => Call::new(Method::Delete, path),
        "PATCH" => Call::new(Method::Patch, path).json(&body)?,
        _ => Call::new(Method::Put, path).json(&body)?,
    };
    let call = call.header(
        "if-none-match",
        Some(if_none_match).filter(|it| !it.is_empty()),
    );
    Ok(match client.call::<serde_json::Value>(call).await {
        Ok(_) => "ok".to_owned(),
        Err(Error::Problem(problem)) => problem.status.to_string(),
        Err(error) => error.to_string(),
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let queue: &str = std::env::args().nth(1).ok_or("name a queue")?.leak();
    let client = Client::from_env()?;
    if let Some(arguments) = std::env::args().collect::<Vec<_>>().last_chunk() {
        if let Ok(method) = std::env::var("ABANDONED_METHOD") {
            let body = std::env::var("ABANDONED_BODY")?;
            let [_, path, _, _]: &[String; 4] = arguments;
            let abandoned = [method, path.clone(), body, String::new()];
            let closed = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
            tokio::select! {
                _ = request(&client, &abandoned) => {}
                _ = closed => {}
            }
        }
        println!("{}", request(&client, arguments).await?);
        return Ok(());
    }
    let tasks = Tasks::new().register(&task(queue), |Arguments { id }, work| async move {
        println!("started {id} {}", work.lease().execution_id);
        while Path::new(&id).exists() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let (execution, token) = (&work.lease().execution_id, work.lease().fencing_token);
        append_to_ledger(&id, &format!("{id} {execution} {token}\n"))
            .map_err(|error| TaskError::retryable("Ledger", error.to_string()))?;
        println!("finished {id} {execution}");
        Ok(())
    });
    let worker = Worker::new(tasks.settings(10), client.clone(), tasks);
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            // Use `join_all` to start the submissions in order. Separately spawned tasks would
            // start in any order.
            let submit = |name: &str| submit(client.clone(), queue, name.to_owned());
            runtime.spawn(futures::future::join_all(line.split(' ').map(submit)));
        }
    });
    worker.run(worker::drain_on_signals()?).await?;
    Ok(())
}
