//! Tests everyday command-line workflows against a real node.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

mod job_files;
mod suggested_commands;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use crate::processes::{PATIENT, Process, TIMEOUT, free_address, punctual};

/// The prefix of every secret in these tests, used to detect leaks.
const PLANTED: &str = "5ec2e75ec2e7";

/// A node with authentication, trace logging, and a recognisable value for every kind of secret.
struct Node {
    _process: Process,
    dir: tempfile::TempDir,
    url: String,
}

impl Node {
    fn start() -> Self {
        let (dir, listen) = (tempfile::tempdir().expect("a directory"), free_address());
        fs::create_dir(dir.path().join("secrets")).expect("a directory");
        let config = format!(
            "node_id = 1\ndata_dir = \"data\"\nlisten = \"{listen}\"\nadmin_token_file = \"token\"\n\
             peer_secret = \"{PLANTED:1<64}\"\n[log]\nlevel = \"trace,openraft=info\"\n\
             [http_calls]\nprivate_networks = true\nsecrets = \"secrets\"\n"
        );
        for (name, text) in [
            ("node.toml", config),
            ("token", format!("punctual_{PLANTED:2<64}")),
            ("secrets/filed", format!("{PLANTED:3<32}")),
        ] {
            fs::write(dir.path().join(name), text).expect("a file");
        }
        let log = File::create(dir.path().join("log")).expect("a log");
        let mut serve = punctual(&["serve", "--config", "node.toml"]);
        serve.env("PUNCTUAL_SECRET_SET", format!("{PLANTED:4<32}"));
        serve.stdout(log.try_clone().expect("the log")).stderr(log);
        let process = serve.current_dir(&dir).spawn().expect("the binary starts");
        let node = Self {
            _process: Process(process),
            dir,
            url: format!("http://{listen}"),
        };
        node.shell("until punctual status; do sleep 0.1; done");
        node
    }

    /// Runs shell commands that must all succeed, and returns their combined output.
    fn shell(&self, lines: &str) -> String {
        let place = Path::new(env!("CARGO_BIN_EXE_punctual"))
            .parent()
            .expect("its directory");
        let script = format!(
            "exec 2>&1; set -e; PATH='{}':$PATH; export PUNCTUAL_TOKEN=$(cat token)\n{lines}",
            place.display()
        );
        let mut shell = Command::new("timeout");
        shell.args([&TIMEOUT.as_secs().to_string(), "bash", "-c", &script]);
        let out = shell
            .envs(PATIENT)
            .env("PUNCTUAL_SERVER", &self.url)
            .current_dir(&self.dir)
            .output()
            .expect("a shell");
        let said = String::from_utf8_lossy(&out.stdout).into_owned();
        assert!(out.status.success(), "{lines}\n{said}");
        said
    }

    fn assert_prints(&self, lines: &str, words: &str) {
        let said = self.shell(lines);
        assert!(said.contains(words), "{lines}\n{said}");
    }
}

#[test]
fn an_unknown_api_path_names_the_nearest_endpoint() {
    let node = Node::start();
    for (guess, expected) in [
        ("GET /v1/schedules", "GET /v1/tenants/{tenant}/schedules?"),
        ("POST /api/v1/jobs", "POST /v1/tenants/{tenant}/schedules?"),
        ("GET /v1/jobs/backup", "/schedules/{schedule}?"),
        ("GET /v1/jobs/backup/executions", "{schedule}/occurrences?"),
        ("POST /v1/tenants/a/schedules/b/pause", "{schedule}:pause?"),
        ("POST /v1/runs/a/kill", "{execution}:cancel?"),
        ("GET /v1/tenants/a/schedules/b/logs", "{execution}/logs?"),
        ("GET /v1/tenants/a/shedules/", "{tenant}/schedules?"),
        ("GET /v1/tenants/a/queues", "GET /v1/queues?"),
        ("GET /health", "GET /healthz?"),
        ("GET /v1/xyzzy", "/v1/xyzzy; see /docs"),
    ] {
        let request = guess.replace(' ', " $PUNCTUAL_SERVER");
        node.assert_prints(&format!("curl -sS -X {request}"), expected);
    }
}

#[test]
fn a_job_is_run_read_and_stopped_by_the_name_of_its_schedule() {
    let node = Node::start();
    node.assert_prints(
        r#"
        punctual worker -q q --label host=a --lease 6s -- sh -c 'echo begun; exec sleep 60' >/dev/null 2>&1 &
        trap "kill -KILL $!" EXIT
        has() { punctual execution list --schedule $1 --state $2 | grep " $2 "; }
        until punctual hosts ls | grep '^a '; do sleep 0.1; done
        punctual job put one --at 2090-01-01T00:00:00Z --queue q
        punctual job put each --at 2090-01-01T00:00:00Z --queue q --each host
        for name in one each; do
          punctual run $name
          until punctual logs $name | grep begun; do sleep 0.1; done
          punctual kill $name
          until has $name cancelled; do sleep 0.1; done
        done
        punctual schedule stop one
        "#,
        "schedule one has no running job",
    );
    node.assert_prints(
        "punctual schedule set one --queue idle --timeout 1h",
        "--attempt-timeout",
    );
    node.assert_prints("punctual run one; punctual kill one", "not started: 1");
    node.assert_prints("punctual kill one --all", "is cancelled");
    node.assert_prints(
        "punctual execution submit --kind k --id job-1 --attempt-timeout 7m -o json",
        r#""attempt":"7m""#,
    );
    node.assert_prints(
        "punctual logs job-1; punctual kill job-1",
        "job-1 is cancelled",
    );
    node.assert_prints("! punctual kill other", "schedule_not_found");
    node.assert_prints("! punctual execution cancel one", "punctual kill NAME");
}

#[test]
fn text_from_users_cannot_reverse_the_direction_of_a_line() {
    let printed = Node::start().shell(
        r#"
        TEXT=$(printf 'שלום\342\200\256end')
        punctual worker -q q -- sh -c 'printf "שלום\342\200\256end\n" >&2; exit 1' >/dev/null 2>&1 &
        trap "kill -KILL $!" EXIT
        punctual job put one --at 2090-01-01T00:00:00Z --queue q --max-attempts 1
        punctual run one
        until punctual execution list --state dead_lettered | grep ' dead_lettered '; do sleep 0.1; done
        punctual schedule pause one --reason "$TEXT"
        for command in 'logs one' 'schedule get one' 'audit list'; do
          punctual $command --color always | grep 'שלום�end'
          punctual $command -o json | grep -F 'שלום\u202eend'
        done
        punctual schedule get one | grep 'שלום�end'
        test "$(punctual logs one)" = "$TEXT"
        python3 -c 'import pty; pty.spawn(["punctual", "logs", "one", "--color", "never"])' </dev/null | grep 'שלום�end'
        punctual status
        ! punctual "$TEXT"
        ! punctual schedule put two --file "$TEXT"
        "#,
    );
    assert!(!printed.contains('\u{202e}'), "{printed:?}");
}

#[test]
fn the_pages_on_feed_and_history_do_what_they_say() {
    let node = Node::start();
    let run = |page: &str| {
        let blocks = page.split("```sh\n").skip(1);
        let blocks = blocks.filter_map(|block| block.split_once("```"));
        blocks.map(|(code, _)| node.shell(code)).collect::<String>()
    };
    let said = run(include_str!("../docs/reference/change-feed.md"))
        + &run(include_str!("../docs/reference/history.md"));
    for words in [
        "execution.created  default  welcome-17",
        "invoice-4711  cancelled",
        "audit.jsonl: intact",
        "acme is disabled",
    ] {
        assert!(said.contains(words), "{words}\n{said}");
    }
    for (edit, words) in [
        (
            "s/duplicate/duplicata/",
            "(execution.cancel acme/invoice-4711",
        ),
        ("2d", "entry 3 does not refer"),
        ("$d", "no entry has the hash"),
    ] {
        let head = "$(punctual audit verify -f audit.jsonl | sed 's/.*head //')";
        node.assert_prints(&format!("sed '{edit}' audit.jsonl > forged; ! punctual audit verify -f forged --expect {head}"), words);
    }
    let closed = crate::port::Port::reserve().expect("a port");
    let servers = format!("http://{},{}", closed.address, node.url);
    // The closed port uses up the whole timeout, so a longer one is tried only if the live node was too slow.
    let is_intact = |timeout| {
        let command = format!("! punctual --server {servers} --timeout {timeout} audit verify");
        node.shell(&command).contains(": intact")
    };
    assert!(is_intact("3s") || is_intact("2m"));
}

#[test]
fn the_page_about_calendars_does_what_it_shows() {
    let (node, mut said) = (Node::start(), String::new());
    for block in include_str!("../docs/reference/calendars.md")
        .split("```console\n")
        .skip(1)
    {
        for line in block.lines().take_while(|line| *line != "```") {
            match line.strip_prefix("$ ") {
                Some(command) => said = node.shell(command),
                None => assert!(said.contains(line), "{line}\n{said}"),
            }
        }
    }
    assert!(said.contains("payroll"));
}

#[test]
fn failed_jobs_are_listed_and_run_again() {
    let node = Node::start();
    node.shell(
        "punctual worker run --queue mail -- false >/dev/null 2>&1 &
         for id in a b c; do punctual execution submit --id $id --kind k --queue mail --max-attempts 1 --wait || true; done
         kill $!; wait",
    );
    node.assert_prints("punctual status", "3 dead letters in mail");
    node.assert_prints("punctual execution list --since 1h | wc -l", "4");
    node.assert_prints("punctual execution list --until 1h | wc -l", "1");
    node.assert_prints("punctual execution retry a", "a runs again as");
    let retry = "punctual execution retry --state dead_lettered --since 1h --queue mail";
    node.assert_prints(&format!("{retry} --dry-run"), "2 would be affected");
    node.assert_prints(&format!("{retry} --wait"), "2 created");
    node.assert_prints(&format!("{retry} --dry-run"), "0 would be affected\n");
    node.assert_prints(
        &format!("! {retry} --until 2h"),
        "is later than the end of the range",
    );
    node.assert_prints(
        "! punctual execution retry --state ready",
        "in other states, pass their ids",
    );
    node.assert_prints("! punctual execution retry", "required");
    node.assert_prints(
        "punctual cluster pause --reason drill; punctual cluster status",
        "drill",
    );
}

#[test]
fn the_shell_completes_names_errors_name_flags_and_reads_can_be_watched() {
    let node = Node::start();
    node.shell("punctual schedule put billing.close --every 1d --queue books");
    for (line, offered) in [
        ("schedule get bi", "billing.close"),
        ("execution list --queue bo", "books"),
        ("queue stats ''", "books default"),
        ("sche", "schedule"),
    ] {
        let typed = format!(
            "source <(punctual completions bash); COMP_WORDS=(punctual {line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
             _punctual_names punctual \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; echo \"[${{COMPREPLY[*]}}]\""
        );
        node.assert_prints(&typed, &format!("[{offered}]"));
    }
    node.assert_prints("! punctual schedule put x --cron '61 * * * *'", "--cron: ");
    node.assert_prints(
        "punctual schedule list --watch | head -4 | grep -c billing.close",
        "2",
    );
    node.assert_prints(
        "! punctual schedule trigger billing.close --watch",
        "only with read-only commands",
    );
}

/// Starts a server that echoes each request's headers, with the status code given in the path. Returns its URL.
fn echo() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("its address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines
                .take_while(|line| !line.is_empty())
                .collect::<Vec<_>>()
                .join(" ");
            let (status, length) = (head.get(5..8).unwrap_or("400"), head.len());
            let _hung_up = write!(
                stream,
                "HTTP/1.1 {status} X\r\nlocation: /{head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{head}"
            );
        }
    });
    url
}

#[test]
fn no_secret_is_in_any_log_page_metric_or_error() {
    let (node, echo) = (Node::start(), echo());
    let said = node.shell(&format!(
        r#"get() {{ curl -sS -i --oauth2-bearer "$PUNCTUAL_TOKEN" "$PUNCTUAL_SERVER$1"; }}
        for status in 200 302 500; do
          punctual execution submit --id e$status --get {echo}/$status --header 'x-a: ${{filed}}' --header 'x-b: ${{SET}}' \
            --sign filed --max-attempts 1 --wait || true
          get /t/default/executions/e$status
        done
        for wrong in punctual_{PLANTED:5<64} {PLANTED}; do
          PUNCTUAL_TOKEN=$wrong punctual status || true
          PUNCTUAL_TOKEN=$wrong get /v1/queues
          curl -sS -i -H "Origin: $PUNCTUAL_SERVER" -d token=$wrong $PUNCTUAL_SERVER/sign-in
        done
        curl -sS -i -H "Origin: $PUNCTUAL_SERVER" -d token=$PUNCTUAL_TOKEN $PUNCTUAL_SERVER/sign-in
        for path in / /audit /cluster /t/default/dead-letters /metrics /v1/cluster /v1/tokens /v1/audit \
          '/v1/tenants/default/executions?view=full'; do get "$path"; done
        punctual config dump --config node.toml
        sed 's/^peer_secret = "/peer_secret = /' node.toml > broken.toml
        punctual config check --config broken.toml || true
        punctual --help; cat log; grep -rao {PLANTED} data || true"#
    ));
    assert!(
        said.contains("x-a: ") && said.contains("x-b: "),
        "the calls were made: {said:.2000}"
    );
    let leaks: Vec<_> = said.lines().filter(|line| line.contains(PLANTED)).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

/// Runs every command in the troubleshooting guide, including inline ones, on objects that exist.
#[test]
fn the_troubleshooting_commands_work() {
    let node = Node::start();
    node.shell(
        "punctual schedule put billing --every 1d --queue billing; punctual queue put mail
         for id in dead other more; do punctual execution submit --id $id --kind k --queue mail; done
         punctual execution submit --id later --kind k --delay 1d
         punctual worker --queue mail -- sh -c 'exit 65' >/dev/null 2>&1 &
         trap \"kill $!\" EXIT
         for id in dead other more; do until punctual execution get $id | grep -q dead_lettered; do sleep 0.1; done; done",
    );
    let groups = node.shell("punctual execution dead-letters");
    let group = groups
        .split_whitespace()
        .find(|word| word.len() == 16 && word.chars().all(|c| c.is_ascii_hexdigit()));
    let page = include_str!("../docs/guides/troubleshooting.md");
    let blocks = page.split("```sh\n").skip(1);
    let blocks = blocks.filter_map(|block| Some(block.split_once("```")?.0));
    let in_sentences = page
        .split('`')
        .filter(|text| text.starts_with("punctual ") && *text != "punctual worker");
    let commands: Vec<_> = blocks.chain(in_sentences).collect();
    assert!(commands.len() > 25, "{commands:?}");
    for command in commands {
        let id = match command.split(' ').nth(2) {
            Some("rerun") => {
                "$(punctual problem list | grep -om1 'rerun [0-9a-f]*' | cut -c7-) --dry-run"
            }
            _ if command.contains(" schedule ") => "billing",
            Some("retry") => "later",
            Some("discard") => "other",
            _ => "dead",
        };
        let names = [
            ("ID …", id),
            ("ID", id),
            ("06f3k…", "later"),
            ("QUEUE", "mail"),
            ("GROUP", group.expect(&groups)),
        ];
        node.shell(
            &names
                .iter()
                .fold(command.to_owned(), |text, (name, value)| {
                    text.replace(name, value)
                }),
        );
    }
}

/// A script that starts a worker whose jobs record their environment variables. A job of the kind `split` adds another
/// job to its batch.
const WORKER: &str = r#"
cat >job <<'END'
echo "$PUNCTUAL_KIND on [$PUNCTUAL_HOST] after [$PUNCTUAL_PARENTS] of [$PUNCTUAL_ENDED_BATCH]" >>ran
[ "$PUNCTUAL_KIND" != split ] || punctual batch add "$PUNCTUAL_BATCH_ID" --kind part --token-file token
echo "output of $PUNCTUAL_KIND"
END
punctual worker --queue default --label "host=$(uname -n)" -- sh -e job >worker.log 2>&1 &
trap "kill $!; wait" EXIT
"#;

#[test]
fn a_batch_grows_from_inside_and_runs_its_follow_up() {
    let node = Node::start();
    let said = node.shell(&format!(
        "batch=$(punctual batch create --on-success publish)
        seq 2 | punctual batch add $batch --kind split --payload-lines -
        punctual batch seal $batch
        {WORKER}
        punctual batch get $batch --watch
        until grep '^publish' ran; do sleep 0.1; done"
    ));
    assert!(said.contains("4 of 4 finished: 4 succeeded"), "{said}");
    assert!(said.contains(r#""state":"succeeded""#), "{said}");
}

#[test]
fn a_schedule_runs_on_the_workers_host_and_passes_results_down_a_chain() {
    let node = Node::start();
    let said = node.shell(&format!(
        r#"{WORKER}
        until punctual host list | grep -F "$(uname -n) "; do sleep 0.1; done
        punctual schedule put rotate --at 2099-01-01T00:00:00Z --each host
        punctual schedule put extract --after-schedule rotate
        punctual schedule put report --after-schedule extract
        punctual schedule trigger rotate --follow
        until grep '^report' ran; do sleep 0.1; done
        grep -F "rotate on [$(uname -n)]" ran
        punctual schedule chain report"#
    ));
    assert!(said.contains(" (succeeded)"), "{said}");
    assert!(said.contains("output of extract"), "{said}");
    assert!(said.contains("triggered manually"), "{said}");
}

#[test]
fn a_name_may_follow_two_dashes() {
    Node::start().shell(
        r#"punctual schedule put --every 24h --overlap allow --payload 1 -- nightly
        punctual schedule set --description later -- nightly
        punctual schedule trigger --payload 2 -- nightly
        punctual run -- nightly
        punctual batch add --kind k -- "$(punctual batch create)"
        punctual schedule put before --every 24h -- ls -l
        punctual schedule put --every 24h -- after ls -l
        for name in before after; do punctual schedule get $name -o json | grep -F '"argv":["ls","-l"]'; done
        for wrong in '--' '-- ls -l' 'name ls' 'name ls -- x' 'name --command ls -- ls'; do
          code=0; punctual schedule put --every 24h $wrong || code=$?; test $code = 2
        done"#,
    );
}

#[test]
fn a_schedule_shows_its_jitter() {
    Node::start().shell(
        "punctual schedule put spread --every 24h --jitter 50s
        punctual schedule get spread | grep '^jitter  *50s$'",
    );
}

#[test]
fn a_file_of_jobs_is_listed_and_explained_in_the_order_of_its_sequence() {
    let node = Node::start();
    node.assert_prints(
        r#"
        printf '{"execution_id": "event-%s"}\n' 8 9 10 11 |
            punctual execution submit --kind apply --sequence account:42 --lines -
        punctual execution submit --kind apply --id event-other --sequence account:43
        punctual execution list --sequence account:42 | grep -o '^event-[a-z0-9]*' | paste -sd ' ' -
        "#,
        "\nevent-8 event-9 event-10 event-11\n",
    );
    node.assert_prints("punctual execution explain event-11", "event-8");
    node.assert_prints(
        "punctual execution get event-11",
        "account:42 (on failure: hold)",
    );
}
