//! Tests callers that give up on their writes, against a fake server that enforces epochs. Tokio's clock is paused.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::*;
use crate::{Call, Client, Error, Method, Options, Request, Transport};

const MS: Duration = Duration::from_millis(1);

/// The text `lost` in a request delays it for ever, and `slow` delays it for 300 ms. Others take 10 ms.
#[derive(Default)]
struct FakeServer {
    epochs: Mutex<BTreeMap<u128, u64>>,
    /// The epoch of each request, and its URL and body.
    seen: Mutex<Vec<(Epoch, String)>>,
}

impl FakeServer {
    fn epochs_of(&self, word: &str) -> Vec<Epoch> {
        let seen = self.seen.lock();
        let matching = seen.iter().filter(|(_, text)| text.contains(word));
        matching.map(|(epoch, _)| epoch.clone()).collect()
    }

    fn rejects(&self, epoch: &Epoch) -> bool {
        self.epochs.lock().get(&epoch.client) > Some(&epoch.number)
    }

    /// Checks that the server would reject every lost request if it arrived now.
    fn assert_fenced(&self) {
        let lost = self.epochs_of("lost");
        assert!(!lost.is_empty());
        assert!(lost.iter().all(|epoch| self.rejects(epoch)), "{lost:?}");
    }
}

impl Transport for FakeServer {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(async move {
            let header = request.headers.iter().find(|it| it.0 == "x-write-epoch");
            let epoch = Epoch::parse(&header.unwrap().1).unwrap();
            let body = String::from_utf8(request.body.unwrap_or_default()).unwrap();
            let text = format!("{} {body}", request.url);
            self.seen.lock().push((epoch.clone(), text.clone()));
            if text.contains("lost") {
                std::future::pending::<()>().await;
            }
            sleep(MS * if text.contains("slow") { 300 } else { 10 }).await;
            let (status, body) = if self.rejects(&epoch) {
                (409, json!({"status": 409, "code": "stale_epoch"}))
            } else {
                self.epochs.lock().insert(epoch.client, epoch.number);
                let body: Value = body.parse().unwrap_or_default();
                let made = json!({"execution_id": "e"});
                let item = |_| json!({"result": {"status": 201}, "execution": made});
                let items = body["items"].as_array();
                let items = items.map(|items| items.iter().map(item).collect::<Vec<_>>());
                (200, items.map_or(made, |items| json!({"items": items})))
            };
            Ok(Response {
                status,
                headers: Vec::new(),
                body: body.to_string().into_bytes(),
            })
        })
    }
}

struct Fixture {
    server: Arc<FakeServer>,
    directory: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let directory = std::env::temp_dir().join(format!("punctual-{}", random_id()));
        std::fs::create_dir(&directory).unwrap();
        let server = Arc::default();
        Self { server, directory }
    }

    fn client(&self) -> Client {
        let server = Arc::clone(&self.server);
        Client::with_transport("a:1".parse().unwrap(), server, Options::default())
    }

    /// A client like that of a new CLI process.
    fn command(&self) -> Client {
        let directory = self.directory.clone();
        let find = Box::new(move || Ok(directory.clone()));
        self.client().with_epoch_directory(Some(find))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _may_be_gone = std::fs::remove_dir_all(&self.directory);
    }
}

fn deletion(name: &str) -> Call {
    Call::new(Method::Delete, format!("/v1/queues/{name}"))
}

async fn write(client: &Client, name: &str) -> Result<(), Error> {
    client.call::<Value>(deletion(name)).await.map(drop)
}

async fn submit(client: &Client, kind: &str) -> Result<(), Error> {
    let job = json!({"kind": kind});
    client.submit_execution(&job, false).await.map(drop)
}

async fn give_up(after_ms: u32, write: impl Future<Output = Result<(), Error>>) {
    assert!(timeout(MS * after_ms, write).await.is_err());
}

/// Runs `patient` while other callers give up and write every few milliseconds.
async fn among_impatient<T>(client: impl Fn() -> Client, patient: impl Future<Output = T>) -> T {
    let impatient = async |after_ms: u32| loop {
        give_up(after_ms, write(&client(), "lost")).await;
        let _may_wait = timeout(MS * 20, write(&client(), "next")).await;
    };
    tokio::select! {
        done = patient => done,
        _ = join_all([3, 7, 11].map(impatient)) => unreachable!(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_write_ends_its_epoch_and_a_finished_one_does_not() {
    let fixture = Fixture::new();
    let client = fixture.client();
    write(&client, "first").await.unwrap();
    join_all([5, 6].map(|ms| give_up(ms, write(&client, "lost")))).await;
    write(&client.clone(), "later").await.unwrap();
    fixture.server.assert_fenced();
    let numbers = fixture.server.epochs_of("").into_iter().map(|it| it.number);
    assert_eq!(numbers.collect::<Vec<_>>(), [0, 0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn leaving_a_batch_in_flight_ends_its_epoch_at_once() {
    let fixture = Fixture::new();
    let client = fixture.client();
    let leaves = async {
        give_up(50, submit(&client, "lost")).await;
        write(&client, "later").await.unwrap();
        fixture.server.assert_fenced();
    };
    let (a, b) = (submit(&client, "a"), submit(&client, "b"));
    let (a, b, (), stays) = tokio::join!(biased; a, b, leaves, submit(&client, "stays"));
    a.and(b).and(stays).unwrap();
    assert_eq!(fixture.server.epochs_of("lost").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_batch_lacks_the_items_whose_callers_left() {
    let fixture = Fixture::new();
    let client = fixture.client();
    let leaves = async {
        give_up(50, submit(&client, "left")).await;
        write(&client, "later").await.unwrap();
    };
    let (a, b, slow) = (
        submit(&client, "a"),
        submit(&client, "b"),
        submit(&client, "slow"),
    );
    let unsent = give_up(5, submit(&client, "unsent"));
    let (a, b, (), (), slow) = tokio::join!(biased; a, b, leaves, unsent, slow);
    a.and(b).and(slow).unwrap();
    let numbers = |word| -> Vec<u64> {
        let epochs = fixture.server.epochs_of(word);
        epochs.iter().map(|it| it.number).collect()
    };
    assert_eq!(
        ["unsent", "left", "slow"].map(numbers),
        [vec![], vec![0], vec![0, 1]]
    );
}

#[tokio::test(start_paused = true)]
async fn callers_that_keep_giving_up_cost_others_one_repeat() {
    let fixture = Fixture::new();
    let client = fixture.client();
    let patient = async {
        let names: Vec<_> = (0..20).map(|n| format!("slow-{n}-")).collect();
        let once = client.call_once::<Value>(deletion("slow-once"));
        let submissions = join_all(names.iter().map(|name| submit(&client, name)));
        let (plain, once, submitted) = tokio::join!(write(&client, "slow-q"), once, submissions);
        plain.and(once).unwrap();
        submitted.into_iter().for_each(Result::unwrap);
        for name in names.iter().map(String::as_str).chain(["-q", "-once"]) {
            assert!(fixture.server.epochs_of(name).len() <= 2, "{name}");
        }
    };
    among_impatient(|| client.clone(), patient).await;
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_hangs_delays_later_epochs_only_briefly() {
    let fixture = Fixture::new();
    for client in [fixture.client(), fixture.command()] {
        let deadline = Instant::now() + MS * 30_000;
        let rejection = Rejection {
            epoch: Epoch::of_new_client(),
            priority: PRIORITY_MIN,
        };
        let _repeat = client.epoch.begin(Some(&rejection), deadline).await;
        drop(client.epoch.begin(None, deadline).await);
        let began = Instant::now();
        write(&client, "later").await.unwrap();
        assert!((1_000..1_100).contains(&began.elapsed().as_millis()));
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_that_a_copy_of_the_client_uses_is_replaced() {
    let fixture = Fixture::new();
    for (client, name) in [(fixture.client(), "own"), (fixture.command(), "shared")] {
        write(&client, name).await.unwrap();
        let id = fixture.server.epochs_of(name)[0].client;
        fixture.server.epochs.lock().insert(id, 9);
        write(&client, name).await.unwrap();
        assert_ne!(fixture.server.epochs_of(name)[2].client, id);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_command_ends_the_epoch_of_an_abandoned_one() {
    let fixture = Fixture::new();
    let commands = [fixture.command(), fixture.command()];
    join_all(commands.iter().map(|it| give_up(5, write(it, "lost")))).await;
    for _ in 0..2 {
        write(&fixture.command(), "later").await.unwrap();
    }
    fixture.server.assert_fenced();
    assert_eq!(fixture.server.epochs_of("later")[1].number, 1);
    assert_eq!(std::fs::read_dir(&fixture.directory).unwrap().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn commands_that_keep_giving_up_cost_another_one_repeat() {
    let fixture = Fixture::new();
    let patient = fixture.command();
    let done = among_impatient(|| fixture.command(), write(&patient, "slow"));
    done.await.unwrap();
    assert_eq!(fixture.server.epochs_of("slow").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_locked_or_missing_directory_stops_no_write() {
    let fixture = Fixture::new();
    let path = fixture.directory.join("epoch");
    let last = format!("{:032x}.{}", 7, u64::MAX);
    for content in [b"".as_slice(), &[0xff; 999], b"1.2", last.as_bytes()] {
        std::fs::write(&path, content).unwrap();
        give_up(5, write(&fixture.command(), "lost")).await;
        write(&fixture.command(), "later").await.unwrap();
    }
    let fixture = Fixture::new();
    let client = fixture.command();
    give_up(5, write(&client, "lost")).await;
    let suspended = std::fs::File::open(fixture.directory.join("epoch")).unwrap();
    suspended.lock().unwrap();
    write(&client, "later").await.unwrap();
    fixture.server.assert_fenced();
    std::fs::remove_dir_all(&fixture.directory).unwrap();
    give_up(5, write(&client, "lost")).await;
    write(&client, "later").await.unwrap();
    fixture.server.assert_fenced();
}
