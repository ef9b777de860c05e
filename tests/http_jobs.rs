//! Tests HTTP jobs, both on a development node without a separate worker, and in a cluster that requires tokens.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

/// Starts a development node that listens at `listen`.
fn serve(listen: &str, data: &tempfile::TempDir) -> Process {
    let place = data.path().to_str().expect("a path");
    let serve = ["serve", "--dev", "--listen", listen, "--data-dir", place];
    Process(punctual(&serve).spawn().expect("the binary starts"))
}

/// Reads one request and responds with 200. Returns the request's header lines and body.
pub(crate) fn serve_request(stream: &TcpStream) -> Option<(Vec<String>, String)> {
    let request = read_request(stream)?;
    let thanks = b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nthanks";
    (&mut &*stream).write_all(thanks).expect("an answer");
    Some(request)
}

/// Reads one request, and returns its header lines and body.
fn read_request(stream: &TcpStream) -> Option<(Vec<String>, String)> {
    let mut reader = BufReader::new(stream);
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        reader
            .read_line(&mut line)
            .ok()
            .filter(|length| *length > 0)?;
        match line.trim_end() {
            "" => break,
            line => head.push(line.to_owned()),
        }
    }
    let length = head.iter().find_map(|l| l.strip_prefix("content-length: "));
    let length = length.map_or(0, |text| text.parse().expect("a number"));
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("the body");
    Some((head, String::from_utf8(body).expect("text")))
}

/// Accepts one connection and serves one request. Returns the request line and the body.
fn accept_one(target: &TcpListener) -> (String, String) {
    let (stream, _) = target.accept().expect("a call");
    let (mut head, body) = serve_request(&stream).expect("a request");
    (head.swap_remove(0), body)
}

/// Submits an HTTP job, and waits until it has succeeded.
fn submit(server: &str, words: &[&str]) {
    let submit = ["execution", "submit", "--timeout", "60s", "--wait=60s"];
    let mut submit = punctual(&[&submit, words].concat());
    let submitted = submit.env("PUNCTUAL_SERVER", server).status();
    assert!(submitted.expect("the binary starts").success(), "{words:?}");
}

#[test]
fn an_http_job_runs_on_a_node_or_a_separate_worker() {
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/hook", target.local_addr().expect("its address"));
    let calls = std::thread::spawn(move || [accept_one(&target), accept_one(&target)]);

    let listen = free_address().to_string();
    let data = tempfile::tempdir().expect("a directory");
    let node = serve(&listen, &data);
    let server = format!("http://{listen}");
    submit(&server, &["--post", &url, "--body", r#"{"a": 1.50}"#]);
    drop(node);

    let file = data.path().join("node.toml");
    std::fs::write(&file, "[http_calls]\nenabled = false\n").expect("a file");
    let file = file.to_str().expect("a path");
    let place = data.path().to_str().expect("a path");
    let words = [
        "serve",
        "--dev",
        "--config",
        file,
        "--data-dir",
        place,
        "--listen",
        &listen,
    ];
    let _node = Process(punctual(&words).spawn().expect("the binary starts"));
    let put = ["schedule", "put", "s", "--every", "1d", "--get", &url];
    let put = [&put[..], &["--timeout", "60s", "--server", &server]].concat();
    let warned = punctual(&put).stderr(std::process::Stdio::piped()).output();
    let warning = String::from_utf8(warned.expect("the binary starts").stderr).expect("text");
    let suggested = warning.split('`').nth(1).expect(&warning);
    let words = suggested.split(' ').skip(1).map(|it| it.trim_matches('\''));
    let worker = Vec::from_iter(words.chain(["--server", &server]));
    let _worker = Process(punctual(&worker).spawn().expect("the binary starts"));
    submit(&server, &["--get", &url, "--queue", "hooks"]);

    let [first, second] = calls.join().expect("two calls");
    assert_eq!(
        first,
        ("POST /hook HTTP/1.1".into(), r#"{"a": 1.50}"#.into())
    );
    assert_eq!(second, ("GET /hook HTTP/1.1".into(), String::new()));
}

#[test]
fn the_built_in_worker_starts_again_after_a_drain() {
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/hook", target.local_addr().expect("its address"));
    let calls = std::thread::spawn(move || [accept_one(&target), accept_one(&target)]);
    let listen = free_address().to_string();
    let data = tempfile::tempdir().expect("a directory");
    let _node = serve(&listen, &data);
    let server = format!("http://{listen}");
    submit(&server, &["--post", &url]);

    let worker = |words: &[&str]| {
        let words = [&["worker"], words, &["--server", &server, "-o", "json"]].concat();
        let done = punctual(&words)
            .stdout(std::process::Stdio::piped())
            .output();
        let done = done.expect("the binary starts");
        assert!(done.status.success(), "{words:?}");
        serde_json::from_slice::<serde_json::Value>(&done.stdout).expect("JSON")
    };
    let listed = worker(&["list"]);
    worker(&[
        "drain",
        listed["items"][0]["worker_id"].as_str().expect("a worker"),
    ]);
    submit(&server, &["--post", &url]);
    calls.join().expect("two calls");
}

#[test]
fn a_list_shows_a_state_that_only_a_newer_server_knows() {
    let newer = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = format!("http://{}", newer.local_addr().expect("its address"));
    std::thread::spawn(move || {
        let page =
            r#"{"items":[{"execution_id":"e1","state":"frozen","new":1}],"next_cursor":null}"#;
        for stream in newer.incoming().flatten() {
            read_request(&stream).expect("a request");
            let response = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{page}",
                page.len()
            );
            (&mut &stream)
                .write_all(response.as_bytes())
                .expect("a response");
        }
    });
    let words = [
        "execution",
        "list",
        "--tenant",
        "default",
        "--server",
        &server,
    ];
    let listed = punctual(&words)
        .stdout(std::process::Stdio::piped())
        .output();
    let listed = listed.expect("the binary starts");
    let table = String::from_utf8_lossy(&listed.stdout);
    assert!(
        listed.status.success() && table.contains("frozen"),
        "{table}"
    );
}

/// Runs a server that rejects jobs' requests and accepts Slack notifications. Returns a receiver for the notifications'
/// bodies.
fn rejecting_server(target: TcpListener) -> std::sync::mpsc::Receiver<String> {
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in target.incoming().flatten() {
            let (head, body) = read_request(&stream).expect("a request");
            let is_notice = head.first().is_some_and(|line| line.contains("/slack"));
            let status = if is_notice { "200 OK" } else { "422 No" };
            let answer =
                format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            (&mut &stream)
                .write_all(answer.as_bytes())
                .expect("an answer");
            if is_notice {
                // The test may already have dropped the receiver.
                let _heard = tell.send(body);
            }
        }
    });
    told
}

/// Runs the example command from the notifications guide, with a local URL.
#[test]
fn slack_is_notified_when_billing_fails() {
    let docs = std::fs::read_to_string("docs/guides/notifications.md").expect("the docs");
    let line = docs
        .lines()
        .find(|line| line.starts_with("punctual schedule set billing"));
    let line = line.expect("the example");
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let place = format!("http://{}", target.local_addr().expect("its address"));
    let told = rejecting_server(target);

    let listen = free_address().to_string();
    let data = tempfile::tempdir().expect("a directory");
    let _node = serve(&listen, &data);
    let server = format!("http://{listen}");
    let run = |words: &[&str]| {
        let mut command = punctual(&[&["--timeout", "60s"], words].concat());
        let done = command.env("PUNCTUAL_SERVER", &server).status();
        assert!(done.expect("the binary starts").success(), "{words:?}");
    };
    let url = format!("{place}/billing");
    run(&[
        "schedule", "put", "billing", "--every", "1d", "--post", &url,
    ]);
    let slack = format!("{place}/slack");
    let words = line.split(' ').skip(1);
    let words = words.map(|word| {
        if word.starts_with("https://") {
            &slack
        } else {
            word
        }
    });
    run(&words.collect::<Vec<_>>());
    run(&["schedule", "trigger", "billing"]);

    let body = told.recv_timeout(TIMEOUT).expect("a notice");
    let event: serde_json::Value = serde_json::from_str(&body).expect("JSON");
    assert_eq!(event["event"], "dead_lettered");
    let text = "billing failed for good after 1 attempt: 422 Unprocessable Entity";
    assert_eq!(event["text"], text);
}

/// Starts three nodes, of which only the third runs HTTP jobs. `secret` is the first admin token.
fn cluster(dir: &Path, secret: &str) -> (Vec<Process>, String) {
    std::fs::write(dir.join("admin-token"), secret).expect("a file");
    let places: Vec<_> = (1..=3)
        .map(|node| (node, free_address(), free_address()))
        .collect();
    let peers = places.iter().map(|(node, api, peer)| {
        format!("[[peers]]\nid = {node}\npeer_addr = \"{peer}\"\napi_url = \"http://{api}\"\n")
    });
    let peers: String = peers.collect();
    // Use a unique peer secret, because other tests' nodes may have used the same ports.
    let pid = std::process::id();
    let start = |(node, api, peer): &(u32, SocketAddr, SocketAddr)| {
        let text = format!(
            "node_id = {node}\ndata_dir = \"data-{node}\"\nlisten = \"{api}\"\npeer_listen = \"{peer}\"\n\
             admin_token_file = \"admin-token\"\npeer_secret = \"{pid:040}\"\n\
             [http_calls]\nenabled = {}\nprivate_networks = true\n{peers}",
            *node == 3
        );
        let file = format!("node-{node}.toml");
        std::fs::write(dir.join(&file), text).expect("a file");
        let mut serve = punctual(&["serve", "--config", &file]);
        Process(serve.current_dir(dir).spawn().expect("the binary starts"))
    };
    let nodes = places.iter().map(start).collect();
    (nodes, format!("http://{}", places[0].1))
}

#[test]
fn a_follower_runs_http_jobs_without_a_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = format!("punctual_{}", "5a".repeat(32));
    let (mut nodes, server) = cluster(dir.path(), &secret);
    let run = |words: &[&str]| {
        let mut command = punctual(words);
        command
            .env("PUNCTUAL_SERVER", &server)
            .env("PUNCTUAL_TOKEN", &secret);
        command.status().expect("the binary starts").success()
    };
    let began = Instant::now();
    while !run(&["cluster", "transfer", "--to", "1"]) {
        assert!(began.elapsed() < TIMEOUT, "nobody leads");
        std::thread::sleep(Duration::from_millis(100));
    }
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/hook", target.local_addr().expect("its address"));
    let call = std::thread::spawn(move || accept_one(&target));
    let words = ["execution", "submit", "--timeout", "60s", "--wait=60s"];
    let queue = ["--queue", "hooks", "--get", &url];
    assert!(run(&[&words[..], &queue].concat()));
    assert_eq!(call.join().expect("a call").0, "GET /hook HTTP/1.1");
    // A transfer to a node that has died must not look like a success.
    drop(nodes.remove(1));
    assert!(!run(&["cluster", "transfer", "--to", "2"]));
}

/// Submits 1,000 HTTP jobs that are due at the same instant. Each must send its request exactly once.
#[test]
fn a_thousand_simultaneous_http_jobs_run_once_each() {
    const CALLS: usize = 1_000;
    let listen = free_address().to_string();
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/hook", target.local_addr().expect("its address"));
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in target.incoming().flatten() {
            let tell = tell.clone();
            std::thread::spawn(move || {
                while let Some((head, _)) = serve_request(&stream) {
                    let id = |line: &String| {
                        Some(line.strip_prefix("punctual-execution-id: ")?.to_owned())
                    };
                    // The test may already have dropped the receiver.
                    let _heard = tell.send(head.iter().find_map(id).expect("an id"));
                }
            });
        }
    });

    let data = tempfile::tempdir().expect("a directory");
    let mut node = serve(&listen, &data);
    let at = std::time::SystemTime::now() + Duration::from_secs(3);
    let at = at
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970")
        .as_secs();
    let due = jiff::Timestamp::from_second(i64::try_from(at).expect("a time")).expect("a time");
    let one = format!(
        r#"{{"kind":"http-call","requires":{{"runs":"http-calls"}},"due_at":"{due}","payload":{{"http":{{"url":"{url}"}}}}}}"#
    );
    let body = format!(r#"{{"items":[{}]}}"#, vec![one; CALLS].join(","));
    submit_batch(&listen, &body);

    let mut seen = BTreeSet::new();
    while seen.len() < CALLS {
        let id = told.recv_timeout(TIMEOUT).expect("a call");
        assert!(seen.insert(id), "called twice");
    }
    assert!(
        told.recv_timeout(Duration::from_millis(300)).is_err(),
        "called twice"
    );
    assert!(
        node.0.try_wait().is_ok_and(|ended| ended.is_none()),
        "the node ended"
    );
}

/// Submits a batch, retrying while the node starts. The idempotency key prevents duplicates.
fn submit_batch(listen: &str, body: &str) {
    let head = format!(
        "POST /v1/tenants/default/executions:batch HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Idempotency-Key: all\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let request = head + body;
    let ask = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(listen)?;
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let began = Instant::now();
    loop {
        match ask() {
            Ok(answer) if answer.starts_with("HTTP/1.1 200") => return,
            told => assert!(began.elapsed() < TIMEOUT, "{told:.300?}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
