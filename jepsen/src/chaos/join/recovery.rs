//! Implements `scripts/chaos recovery`. A cluster from the deploy guide replaces two nodes and then loses all three. One
//! command brings it back, held, from a half-day-old backup and the recovery key, and nobody touches the hosts. It
//! continues by skipping, and a ledger shows that no finished job ran again.
//!
//! The backups and the jobs are daily, so the scenario moves all clocks from one event to the next.

use std::fs;
use std::path::{Path, PathBuf};

use axum::routing::post;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::machine::Machine;
use super::{add_host, expect_known, expect_voters, invite, say};
use crate::chaos::{ChaosResult, JsonFields, require, shell, wait_for};

pub(super) const MACHINE_COUNT: usize = 9;
const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
/// The router's address towards the first machine. It exists only in the run's own network.
const ROUTER: &str = "10.77.1.1";
/// Three jobs that the backup records as unfinished, but that finish before the nodes are lost: one running, one created
/// by a schedule and one delayed.
const FINISHED: [&str; 3] = ["running", "invoices", "delayed"];

/// Everything that survives the loss of the nodes.
struct Outside {
    /// Holds the uploaded backups, the recovery key and the jobs' records.
    directory: PathBuf,
    channel_url: String,
    messages: UnboundedReceiver<String>,
}

impl Outside {
    async fn new(scratch: &Path) -> ChaosResult<Self> {
        let directory = scratch.join("outside");
        fs::create_dir(&directory)?;
        let listener = TcpListener::bind((ROUTER, 0)).await?;
        let channel_url = format!("http://{}/", listener.local_addr()?);
        let (sender, messages) = unbounded_channel();
        let receive = move |body: String| {
            let _run_has_ended = sender.send(body);
            std::future::ready(())
        };
        let routes = axum::Router::new().route("/", post(receive));
        crate::spawn(axum::serve(listener, routes).into_future());
        Ok(Self {
            directory,
            channel_url,
            messages,
        })
    }

    /// A command that adds `name` to the ledger.
    fn record(&self, name: &str) -> String {
        format!("echo {name} >>{}/ledger", self.directory.display())
    }

    /// Waits until the ledger has exactly these lines.
    async fn expect_ledger(&self, names: &[&str]) -> ChaosResult {
        wait_for(&format!("the ledger {names:?}"), async || {
            let ledger = fs::read_to_string(self.directory.join("ledger"))?;
            require(ledger.lines().eq(names.iter().copied()), &ledger)
        })
        .await
    }

    /// Waits for the upload of backup number `count`, and returns its path.
    async fn expect_backup(&self, count: usize) -> ChaosResult<String> {
        wait_for(&format!("the upload of backup {count}"), async || {
            let listed = shell(&format!("ls {}/*.tar", self.directory.display())).await?;
            Ok(listed
                .lines()
                .nth(count - 1)
                .ok_or(listed.clone())?
                .to_owned())
        })
        .await
    }

    /// Waits until the nightly job of `host` has run exactly `count` times, and none of the runs is open.
    async fn expect_runs(
        &self,
        node: &Machine<'_>,
        host: &Machine<'_>,
        count: usize,
    ) -> ChaosResult {
        wait_for(&format!("run {count} on {}", host.address), async || {
            let runs = fs::read_to_string(self.directory.join(&host.address))?;
            let words = ["execution", "list", "--schedule", &host.address];
            let listed = node.cli(&words).await?;
            let listed = listed.list("items");
            let have_ended = listed.iter().all(|it| it["state"] == "succeeded");
            require(
                runs.lines().count() == count && listed.len() == count && have_ended,
                &format!("the host recorded {runs:?}, and the cluster {listed:?}"),
            )
        })
        .await
    }
}

/// Sets every clock to `seconds` after the Unix epoch.
fn set_clocks(machines: &[&Machine<'_>], seconds: i64) -> ChaosResult {
    let ahead = seconds - jiff::Timestamp::now().as_second();
    machines.iter().try_for_each(|it| it.set_clock_ahead(ahead))
}

async fn run(node: &Machine<'_>, words: &[&str]) -> ChaosResult {
    wait_for(&words.join(" "), async || node.cli(words).await.map(drop)).await
}

async fn add_node(member: &Machine<'_>, node: &Machine<'_>) -> ChaosResult {
    let invitation = invite(member, &["node"]).await?;
    node.set_up(&["join", &invitation, "--address", &node.address])
        .await
}

async fn destroy(node: &Machine<'_>) -> ChaosResult {
    shell(&format!("ip route add blackhole {}", node.address)).await?;
    node.kill().await?;
    Ok(fs::remove_dir_all(&node.home)?)
}

/// Runs `init`, saves the key, and edits the settings that the guides name: the upload, and access to a private channel.
async fn found(node: &Machine<'_>, outside: &Outside) -> ChaosResult {
    let words = ["init", "--address", &node.address, "--backups"];
    let printed = node.prepare(&words).await?;
    fs::write(outside.directory.join("key"), printed.text("recovery_key"))?;
    let file = node.home.join("punctual/punctual.toml");
    let text = fs::read_to_string(&file)?;
    fs::write(
        file,
        text.replace("[http_calls]\n", "[http_calls]\nprivate_networks = true\n"),
    )?;
    let file = node.home.join("punctual/backup-defaults.toml");
    let text = fs::read_to_string(&file)?;
    let upload = format!(
        "cd {} && cat >{{name}} && mv {{name}} {{name}}.tar",
        outside.directory.display()
    );
    fs::write(
        file,
        format!("{text}command = [\"sh\", \"-c\", {upload:?}]\n"),
    )?;
    node.start()
}

async fn add_jobs(node: &Machine<'_>, hosts: [&Machine<'_>; 2], outside: &Outside) -> ChaosResult {
    let directory = outside.directory.display();
    let nightly = async |id: &str, host: &Machine<'_>, command: &str| {
        let when = ["schedule", "put", id, "--cron", "0 2 * * *"];
        let what = ["--host", &host.address, "--command", command];
        run(node, &[&when[..], &what].concat()).await
    };
    for host in hosts {
        let record = format!("echo ran >>{directory}/{}", host.address);
        nightly(&host.address, host, &record).await?;
    }
    nightly(
        "fragile",
        hosts[0],
        &format!("test ! -e {directory}/broken"),
    )
    .await?;
    let channel = format!("channel put ops --type slack --url {}", outside.channel_url);
    let alerts = "tenant notify default --channel ops --problems --recommended --cluster";
    for line in [channel.as_str(), alerts] {
        run(node, &Vec::from_iter(line.split(' '))).await?;
    }
    Ok(())
}

async fn submit(
    node: &Machine<'_>,
    host: &Machine<'_>,
    id: &str,
    command: &str,
    more: &[&str],
) -> ChaosResult {
    let words = [
        "execution",
        "submit",
        "--id",
        id,
        "--host",
        &host.address,
        "--command",
        command,
    ];
    run(node, &[&words[..], more].concat()).await
}

async fn expect_state(node: &Machine<'_>, id: &str, state: &str) -> ChaosResult {
    wait_for(&format!("the job {id} to be {state}"), async || {
        let job = node.cli(&["execution", "get", id]).await?;
        require(job["state"] == state, &job.to_string())
    })
    .await
}

/// Takes a backup in which the jobs of [`FINISHED`] are unfinished, and returns its path. The delayed job starts at
/// `due`.
async fn back_up_open_work(
    node: &Machine<'_>,
    host: &Machine<'_>,
    outside: &Outside,
    due: &str,
) -> ChaosResult<String> {
    let [running, invoices, delayed] = FINISHED;
    let when = ["schedule", "put", invoices, "--cron", "0 4 * * *"];
    let what = [
        "--host",
        &host.address,
        "--command",
        &outside.record(invoices),
    ];
    run(node, &[&when[..], &what].concat()).await?;
    submit(
        node,
        host,
        delayed,
        &outside.record(delayed),
        &["--due-at", due],
    )
    .await?;
    let signal = outside.directory.join("backed-up");
    let waiting = format!(
        "until test -e {}; do sleep 0.1; done; {}",
        signal.display(),
        outside.record(running)
    );
    submit(node, host, running, &waiting, &["--max-attempts", "3"]).await?;
    expect_state(node, running, "leased").await?;
    node.cli(&["backup", "now"]).await?;
    fs::write(signal, "")?;
    expect_state(node, running, "succeeded").await?;
    outside.expect_backup(3).await
}

/// Checks that the held cluster lists the old work and does nothing, although `host` is back. Then skips that work.
async fn look_and_skip(
    node: &Machine<'_>,
    host: &Machine<'_>,
    outside: &mut Outside,
) -> ChaosResult {
    submit(node, host, "new", &outside.record("new"), &[]).await?;
    wait_for("the host's return", async || {
        let workers = node.cli(&["worker", "list"]).await?.to_string();
        require(workers.contains(&host.address), &workers)
    })
    .await?;
    let status = node.cli(&["restore", "show"]).await?;
    let (work, [running, invoices, delayed]) = (&status["work"], FINISHED);
    let missed = Vec::from_iter(work.list("schedules").iter().map(|it| it.text("schedule")));
    require(
        status["held"] == true && missed == [invoices] && work["job_count"] == 3,
        &format!("the held cluster lists {status}"),
    )?;
    outside.expect_ledger(&FINISHED).await?;
    require(
        outside.messages.is_empty(),
        "the held cluster sent a message",
    )?;
    let uploads = shell(&format!("ls {}/*.tar", outside.directory.display())).await?;
    require(
        uploads.lines().count() == 3,
        &format!("the held cluster uploaded a backup: {uploads}"),
    )?;

    node.cli(&["restore", "continue", "--skip"]).await?;
    for (id, state) in [
        (running, "cancelled"),
        (delayed, "cancelled"),
        ("new", "succeeded"),
    ] {
        expect_state(node, id, state).await?;
    }
    Ok(())
}

async fn expect_healthy_backups(node: &Machine<'_>) -> ChaosResult {
    wait_for("equal settings and no backup problem", async || {
        let status = node.cli(&["status"]).await?;
        let is_backup = |it: &serde_json::Value| it["condition"] == "backup";
        require(
            !status.list("concerns").iter().any(is_backup)
                && status["differing_settings"].is_null(),
            &status.to_string(),
        )
    })
    .await
}

pub(super) async fn play(machines: &[Machine<'_>], scratch: &Path) -> ChaosResult {
    let [
        first,
        second,
        third,
        fourth,
        fifth,
        db1,
        db2,
        new_second,
        new_third,
    ] = machines
    else {
        return Err("wrong number of machines".into());
    };
    let (mut outside, hosts) = (Outside::new(scratch).await?, [db1, db2]);
    let mut clocks = Vec::from_iter(machines);
    let midnight = (jiff::Timestamp::now().as_second() / DAY + 2) * DAY;
    set_clocks(&clocks, midnight - 12 * HOUR)?;

    say("three nodes and two hosts, with daily backups, nightly jobs and a channel");
    found(first, &outside).await?;
    add_node(first, second).await?;
    expect_voters(&[first, second]).await?;
    add_node(first, third).await?;
    expect_voters(&[first, second, third]).await?;
    for host in hosts {
        add_host(first, host).await?;
    }
    add_jobs(first, hosts, &outside).await?;
    outside.expect_backup(1).await?;

    say("two nodes die in turn, and are replaced");
    for (old, id, nodes) in [
        (first, "1", [second, third, fourth]),
        (second, "2", [third, fourth, fifth]),
    ] {
        for host in hosts {
            expect_known(host, nodes[1]).await?;
        }
        destroy(old).await?;
        add_node(third, nodes[2]).await?;
        run(third, &["cluster", "remove-member", id]).await?;
        expect_voters(&nodes).await?;
    }
    for host in hosts {
        expect_known(host, fifth).await?;
    }

    say("in the night, the jobs run, and a node that joined uploads the backup");
    set_clocks(&clocks, midnight + 2 * HOUR - 5)?;
    for host in hosts {
        outside.expect_runs(third, host, 1).await?;
    }
    set_clocks(&clocks, midnight + 3 * HOUR - 5)?;
    outside.expect_backup(2).await?;
    expect_healthy_backups(third).await?;

    say("three jobs finish after the next backup");
    // Use an absolute due time. The test moves the clocks forward, which would not shorten a relative delay.
    let due = jiff::Timestamp::from_second(midnight + 6 * HOUR)?.to_string();
    let backup = back_up_open_work(third, db1, &outside, &due).await?;
    for (hour, count) in [(4, 2), (6, 3)] {
        set_clocks(&clocks, midnight + hour * HOUR - 5)?;
        outside.expect_ledger(&FINISHED[..count]).await?;
    }

    say(
        "half a day later, all three nodes are lost, and one command restores the cluster on a new machine, held",
    );
    for node in [third, fourth, fifth] {
        destroy(node).await?;
    }
    fs::write(outside.directory.join("broken"), "")?;
    while outside.messages.try_recv().is_ok() {}
    shell(&format!("ip route del blackhole {}", fifth.address)).await?;
    let restored = fifth.successor()?;
    clocks.push(&restored);
    set_clocks(&clocks, midnight + 15 * HOUR)?;
    let key = outside.directory.join("key").display().to_string();
    let restore = ["--restore", &backup, "--recovery-key-file", &key, "--hold"];
    restored
        .set_up(&[&["init", "--address", &restored.address][..], &restore].concat())
        .await?;

    say("it lists those jobs, and continues by skipping them");
    look_and_skip(&restored, db1, &mut outside).await?;

    say("backups go on, and two new nodes join");
    outside.expect_backup(4).await?;
    add_node(&restored, new_second).await?;
    expect_voters(&[&restored, new_second]).await?;
    add_node(&restored, new_third).await?;
    expect_voters(&[&restored, new_second, new_third]).await?;
    expect_healthy_backups(&restored).await?;

    say(
        "in the next night, each host's job runs, a failure reaches the channel, and no job has run twice",
    );
    set_clocks(&clocks, midnight + DAY + 2 * HOUR - 5)?;
    for host in hosts {
        outside.expect_runs(&restored, host, 2).await?;
    }
    wait_for("the alert about the failed job", async || {
        let message = outside.messages.try_recv()?;
        require(
            message.contains("fragile") && message.contains("failed"),
            &message,
        )
    })
    .await?;
    outside
        .expect_ledger(&[&FINISHED[..], &["new"]].concat())
        .await?;
    restored.kill().await
}
