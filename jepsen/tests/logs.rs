//! Tests live job logs with `punctual worker` and the CLI, including across a leader crash and through nginx.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use jepsen::api_requests::{EXECUTIONS, put_schedule, stop_and_verify, submit};
use jepsen::cluster::{Cluster, TOKEN, command};
use jepsen::http::Api;
use jepsen::port::Port;
use jepsen::wait::{TIMEOUT, until};
use reqwest::Method;
use serde_json::{Value, json};

/// Defines the shell function `gate NAME`, which waits until the test creates the file `NAME`.
const GATE: &str = "gate() { while [ ! -e \"$1\" ]; do sleep 0.05; done; }; ";

/// A process that is killed when dropped, with its standard output in a file.
struct Process(Child, PathBuf);

impl Process {
    fn start(mut command: Command, dir: &Path, name: &str) -> Self {
        let path = dir.join(name);
        let out = std::fs::File::create(&path).expect("a file");
        let child = command
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(out)
            .spawn();
        Self(child.expect("a process that starts"), path)
    }

    fn punctual(dir: &Path, name: &str, server: &str, words: &[&str]) -> Self {
        let mut punctual = command();
        punctual.env("PUNCTUAL_SERVER", server).args(words);
        Self::start(punctual, dir, name)
    }

    fn worker(dir: &Path, server: &str, script: &str) -> Self {
        let script = format!("{GATE}{script}");
        let words = [
            "worker", "run", "--queue", "default", "--lease", "2m", "--", "sh", "-c", &script,
        ];
        Self::punctual(dir, "worker.out", server, &words)
    }

    fn printed(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.1).expect("its output")).into_owned()
    }

    async fn prints(&self, text: &str) {
        let has = async || self.printed().contains(text).then_some(());
        until(text, TIMEOUT, has).await.expect("in time");
    }

    async fn exit_code(&mut self) -> Option<i32> {
        let ended = || std::future::ready(self.0.try_wait().expect("a child"));
        until("its end", TIMEOUT, ended)
            .await
            .expect("in time")
            .0
            .code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

async fn stores_logs(api: &Api) {
    let claim = json!({"worker_id": "probe", "queues": ["default"], "wait_ms": 0});
    let accepts = async || {
        let answer = api.post("/v1/leases:claim", &claim).await.ok()?;
        (answer.body["accepts_logs"] == true).then_some(())
    };
    until("the cluster stores logs", TIMEOUT, accepts)
        .await
        .expect("in time");
}

async fn open(url: &str) -> reqwest::Response {
    let client = reqwest::Client::builder()
        .no_proxy()
        .timeout(3 * TIMEOUT)
        .build();
    let response = client
        .expect("a client")
        .get(url)
        .bearer_auth(TOKEN)
        .send()
        .await;
    response
        .and_then(reqwest::Response::error_for_status)
        .expect("a response")
}

/// A stream of server-sent events, and the log text received so far.
struct LogEventStream {
    response: reqwest::Response,
    unread: String,
    text: String,
}

impl LogEventStream {
    async fn open(url: &str) -> Self {
        Self {
            response: open(url).await,
            unread: String::new(),
            text: String::new(),
        }
    }

    /// Reads until the text contains `wanted`, or with `None` until the log is finished.
    async fn read_until(&mut self, wanted: Option<&str>) {
        while !wanted.is_some_and(|wanted| self.text.contains(wanted)) {
            let Some((message, rest)) = self.unread.split_once("\n\n") else {
                let chunk = self
                    .response
                    .chunk()
                    .await
                    .expect("a stream")
                    .expect("more events");
                self.unread += &String::from_utf8_lossy(&chunk);
                continue;
            };
            assert!(message.starts_with("id: "), "{message}");
            let data = message
                .split_once("data: ")
                .map_or("null", |(_, data)| data);
            let page: Value = serde_json::from_str(data).expect("a page");
            self.unread = rest.to_owned();
            let entries = page["entries"].as_array().into_iter().flatten();
            self.text
                .extend(entries.filter_map(|entry| entry["text"].as_str()));
            if page["finished"] == true {
                return;
            }
        }
    }
}

fn lines(count: usize) -> String {
    (1..=count)
        .map(|number| format!("line {number}\n"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_followed_log_has_no_gap_or_repeat_across_a_leader_kill() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let (api, dir) = (cluster.api().expect("a client"), cluster.dir().to_owned());
    stores_logs(&api).await;
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    let [first, second, third] = [0, 1, 2].map(|step| cluster.url((leader + step) % 3));
    let servers = format!("{first},{second},{third}");
    // The job prints before, during and after the election.
    let script =
        "i=0; while [ ! -e stop ]; do i=$((i+1)); echo line $i; sleep 0.02; done; echo $i >count";
    let _worker = Process::worker(&dir, &servers, script);
    submit(&api, &json!({"execution_id": "e", "kind": "k"}))
        .await
        .expect("a job");
    let mut cli = Process::punctual(
        &dir,
        "cli.out",
        &servers,
        &["execution", "logs", "e", "--follow"],
    );
    let mut events = LogEventStream::open(&format!("{second}{EXECUTIONS}/e/logs:stream")).await;
    cli.prints("line 20\n").await;
    cluster.kill(leader);
    let later = format!("line {}\n", cli.printed().lines().count() + 100);
    cli.prints(&later).await;
    std::fs::write(dir.join("stop"), "").expect("a file");
    assert_eq!(cli.exit_code().await, Some(0));
    let count = std::fs::read_to_string(dir.join("count")).expect("the count");
    let expected = lines(count.trim().parse().expect("a number"));
    assert_eq!(cli.printed(), expected);
    events.read_until(None).await;
    assert_eq!(events.text, expected);

    cluster.spawn(leader).expect("it starts again");
    let path = format!("{EXECUTIONS}/e/logs");
    let read = async || {
        api.at(leader, Method::GET, &path, None)
            .await
            .ok()?
            .success()
            .ok()
    };
    let (page, _) = until("the restarted node's log", TIMEOUT, read)
        .await
        .expect("in time");
    assert_eq!(page["entries"][0]["text"], expected);
    stop_and_verify(&mut cluster, &[0, 1, 2])
        .await
        .expect("sound stores");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cli_prints_both_streams_of_every_attempt_safely() {
    let cluster = Cluster::start(1, "").await.expect("a node that starts");
    let (api, dir, url) = (
        cluster.api().expect("a client"),
        cluster.dir(),
        cluster.url(0),
    );
    stores_logs(&api).await;
    let retry = json!({"max_attempts": 2, "initial_backoff": "0s"});
    let schedule = json!({"rule": {"cron": "0 0 29 2 *"}, "retry": retry});
    put_schedule(&api, "s", &schedule)
        .await
        .expect("a schedule");
    let script = r"if [ -e tried ]; then printf '\033]0;title\007\033[2J\033[31mred\377' >&2; else touch tried; echo out; fi; exit 1";
    let _worker = Process::worker(dir, &url, script);
    let run = async |words: &[&str]| {
        let mut cli = Process::punctual(dir, "cli.out", &url, words);
        (cli.exit_code().await, cli.printed())
    };
    assert_eq!(run(&["schedule", "logs", "s"]).await.0, Some(3));
    let followed = run(&["schedule", "trigger", "s", "--follow"]).await;
    assert_eq!(followed, (Some(6), "out\nred\u{fffd}\n".to_owned()));
    assert_eq!(
        run(&["schedule", "logs", "s", "--attempt", "1"]).await.1,
        "out\n"
    );
    let coloured = run(&["schedule", "logs", "s", "--color", "always"]).await.1;
    assert_eq!(coloured, "\u{1b}[31mred\u{fffd}\u{1b}[0m\n");
}

/// Starts a single nginx process with default buffering and body limit. Returns `None` if nginx is not installed.
fn nginx(dir: &Path, port: &Port, upstream: &str) -> Option<Process> {
    let program = std::env::split_paths(&std::env::var_os("PATH")?)
        .chain(["/usr/sbin".into()])
        .map(|folder| folder.join("nginx"))
        .find(|path| path.is_file())?;
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {name};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{ access_log off; {} server {{ listen {}; location / {{ proxy_pass {upstream}; }} }} }}",
        temporary.concat(),
        port.address
    );
    std::fs::write(dir.join("nginx.conf"), config).expect("a file");
    let mut nginx = Command::new(program);
    nginx
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(dir);
    Some(Process::start(nginx, dir, "nginx.out"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_passes_nginx_while_the_job_runs() {
    let cluster = Cluster::start(1, "").await.expect("a node that starts");
    let (api, dir) = (cluster.api().expect("a client"), cluster.dir());
    let port = Port::reserve().expect("a port");
    let Some(_nginx) = nginx(dir, &port, &cluster.url(0)) else {
        return jepsen::skip::skip("logs through nginx: nginx is not installed");
    };
    let listens = async || tokio::net::TcpStream::connect(port.address).await.ok();
    until("nginx listens", TIMEOUT, listens)
        .await
        .expect("in time");
    stores_logs(&api).await;
    let url = format!("http://{}", port.address);
    // `seq` prints 900 KB, which in base64 exceeds nginx's limit for one request.
    let script = "echo started; gate more; seq -f 'line %g' 80000; gate end; echo done";
    let _worker = Process::worker(dir, &url, script);
    submit(&api, &json!({"execution_id": "e", "kind": "k"}))
        .await
        .expect("a job");
    let mut cli = Process::punctual(
        dir,
        "cli.out",
        &url,
        &["execution", "logs", "e", "--follow"],
    );
    let mut events = LogEventStream::open(&format!("{url}{EXECUTIONS}/e/logs:stream")).await;
    for (text, condition) in [("started\n", "more"), ("line 80000\n", "end")] {
        events.read_until(Some(text)).await;
        cli.prints(text).await;
        std::fs::write(dir.join(condition), "").expect("a file");
    }
    events.read_until(None).await;
    assert_eq!(cli.exit_code().await, Some(0));
    let download = open(&format!("{url}{EXECUTIONS}/e/logs:download"))
        .await
        .text()
        .await;
    let expected = format!("started\n{}done\n", lines(80_000));
    for text in [cli.printed(), events.text, download.expect("a file")] {
        assert!(
            text == expected,
            "{} bytes instead of {}",
            text.len(),
            expected.len()
        );
    }
}
