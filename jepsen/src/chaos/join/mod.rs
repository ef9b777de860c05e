//! Implements `scripts/chaos join`, which builds a cluster with `init`, `invite` and `join` alone. The cluster then
//! loses its first machine, gets a replacement, and outlives its certificates.
//!
//! The harness writes no configuration, and only invitations pass from one machine to another.

mod machine;
mod recovery;

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tokio::process::Command;

use self::machine::Machine;
use super::check::Verdict;
use super::network::{self, Network};
use super::nodes::compile_machine_library;
use super::run::fresh_dir;
use super::{ChaosResult, JsonFields, execute, require, shell, wait_for};
use crate::cluster::binary;

const MACHINE_COUNT: usize = 6;
const API_PORT: u16 = 7070;
const PEER_PORT: u16 = 7170;
/// How far the clocks move. The scenario checks that the certificates expire sooner.
const LEAP_SECONDS: i64 = 400 * 86_400;

#[derive(Debug, Args)]
pub struct JoinOptions {
    /// The directory for the logs
    #[arg(long)]
    out: Option<PathBuf>,
    #[arg(long, hide = true)]
    isolated: bool,
}

/// What happens to the machines.
#[derive(Clone, Copy, Debug)]
pub enum Scenario {
    Join,
    Recovery,
}

fn say(step: &str) {
    let _is_closed = writeln!(std::io::stderr(), "{step}");
}

async fn invite(node: &Machine<'_>, purpose: &[&str]) -> ChaosResult<String> {
    let words = [&["invite"], purpose].concat();
    let created = wait_for("an invitation", async || node.cli(&words).await).await?;
    Ok(created.text("secret").to_owned())
}

/// Waits until each of `nodes` reports exactly these members, all of them voters.
async fn expect_voters(nodes: &[&Machine<'_>]) -> ChaosResult {
    for node in nodes {
        wait_for("the expected voters", async || {
            let cluster = node.cli(&["cluster", "status"]).await?;
            let members = cluster.list("members");
            let all_vote = nodes.iter().all(|node| {
                let peer = format!("{}:{PEER_PORT}", node.address);
                members
                    .iter()
                    .any(|it| it["peer"] == peer && it["voter"] == true)
            });
            let is_settled = cluster["joint"] == false && cluster["leader"].is_u64();
            require(
                all_vote && is_settled && members.len() == nodes.len(),
                &cluster["members"].to_string(),
            )
        })
        .await?;
    }
    Ok(())
}

/// Waits until the worker has saved the address of a node that its invitation did not have.
async fn expect_known(host: &Machine<'_>, node: &Machine<'_>) -> ChaosResult {
    wait_for("the host learns of a new node", async || {
        let servers = fs::read_to_string(host.home.join("punctual/servers"))?;
        require(servers.contains(&node.address), &servers)
    })
    .await
}

async fn expect_rejection(machine: &Machine<'_>, invitation: &str, cause: &str) -> ChaosResult {
    let result = machine.cli(&["join", invitation]).await;
    let error = result
        .err()
        .ok_or(format!("`join` succeeded, but should report {cause:?}"))?
        .to_string();
    say(&format!("  {error}"));
    require(
        error.contains(cause),
        &format!("the error does not mention {cause:?}"),
    )
}

/// Waits until OpenSSL gives this verdict, for the time after the leap, on both certificates of a node.
async fn expect_certificates(node: &Machine<'_>, verdict: &str) -> ChaosResult {
    for port in [API_PORT, PEER_PORT] {
        let script = format!(
            "openssl s_client -connect {}:{port} | openssl x509 -noout -checkend {LEAP_SECONDS} || true",
            node.address
        );
        let what = format!("the certificate of {}:{port} {verdict}", node.address);
        wait_for(&what, async || {
            let printed = shell(&script).await?;
            require(printed.contains(verdict), &printed)
        })
        .await?;
    }
    Ok(())
}

/// Starts a job on a host, which is named after its address. The job records its start, and waits for [`finish_job`].
async fn start_job(node: &Machine<'_>, host: &Machine<'_>, id: &str) -> ChaosResult {
    // After a failed run, the job ends when its directory is removed.
    let line =
        format!("echo {id} >>started; while [ -e started ] && [ ! -e {id} ]; do sleep 0.2; done");
    let directory = host.home.to_string_lossy();
    let words = [
        "execution",
        "submit",
        "--id",
        id,
        "--host",
        &host.address,
        "--directory",
        &directory,
        "--command",
        &line,
    ];
    wait_for(&format!("the job {id} is stored"), async || {
        let submitted = node.cli(&words).await;
        node.cli(&["execution", "get", id]).await.or(submitted)
    })
    .await?;
    wait_for(&format!("the job {id} starts"), async || {
        let started = fs::read_to_string(host.home.join("started"))?;
        require(started.contains(id), &started)
    })
    .await
}

async fn finish_job(node: &Machine<'_>, host: &Machine<'_>, id: &str) -> ChaosResult {
    fs::write(host.home.join(id), "")?;
    wait_for(&format!("the job {id} succeeds"), async || {
        let job = node.cli(&["execution", "get", id]).await?;
        require(job["state"] == "succeeded", &job.to_string())
    })
    .await
}

async fn add_host(node: &Machine<'_>, host: &Machine<'_>) -> ChaosResult {
    let invitation = invite(node, &["host", &host.address]).await?;
    host.set_up(&["join", &invitation]).await
}

async fn play(machines: &[Machine<'_>]) -> ChaosResult {
    let [first, second, third, replacement, host, late_host] = machines else {
        return Err("wrong number of machines".into());
    };
    say("the first machine creates the cluster, and a host joins");
    first.set_up(&["init", "--address", &first.address]).await?;
    add_host(first, host).await?;

    say("a closed port and a wrong clock add no member, and keep the invitation valid");
    let invitation = invite(first, &["node"]).await?;
    for closed in [second, first] {
        let firewall = format!(
            "to {} ipproto tcp dport {PEER_PORT} blackhole",
            closed.address
        );
        shell(&format!("ip rule add {firewall}")).await?;
        expect_rejection(second, &invitation, &PEER_PORT.to_string()).await?;
        shell(&format!("ip rule del {firewall}")).await?;
    }
    // With the larger error, the server's certificate seems to have expired.
    for seconds in [600, LEAP_SECONDS] {
        second.set_clock_ahead(seconds)?;
        expect_rejection(second, &invitation, "clock").await?;
    }
    second.set_clock_ahead(0)?;
    expect_voters(&[first]).await?;

    say("two nodes join, and each needs its own invitation");
    second.set_up(&["join", &invitation]).await?;
    expect_rejection(third, &invitation, "been used").await?;
    expect_voters(&[first, second]).await?;
    third
        .set_up(&["join", &invite(first, &["node"]).await?])
        .await?;
    expect_voters(&[first, second, third]).await?;
    expect_known(host, third).await?;

    say("the first machine dies during a job, and a replacement joins");
    start_job(first, host, "during-loss").await?;
    shell(&format!("ip route add blackhole {}", first.address)).await?;
    first.kill().await?;
    fs::remove_dir_all(&first.home)?;
    finish_job(second, host, "during-loss").await?;
    replacement
        .set_up(&["join", &invite(second, &["node"]).await?])
        .await?;
    wait_for("the removal of the first node", async || {
        third.cli(&["cluster", "remove-member", "1"]).await
    })
    .await?;
    let nodes = [second, third, replacement];
    expect_voters(&nodes).await?;
    expect_known(host, replacement).await?;

    say("the certificates expire during a job, while one node is down");
    for node in nodes {
        expect_certificates(node, "will expire").await?;
    }
    start_job(replacement, host, "during-leap").await?;
    third.kill().await?;
    for machine in machines {
        machine.set_clock_ahead(LEAP_SECONDS)?;
    }
    third.start()?;
    for node in nodes {
        expect_certificates(node, "will not expire").await?;
    }
    finish_job(third, host, "during-leap").await?;

    // Open connections outlive their certificates. From here on, every connection is a new one.
    say("another node dies, the worker restarts, and a second host joins");
    second.kill().await?;
    host.kill().await?;
    host.start()?;
    start_job(third, host, "after-leap").await?;
    finish_job(third, host, "after-leap").await?;
    add_host(replacement, late_host).await?;
    start_job(replacement, late_host, "late").await?;
    finish_job(replacement, late_host, "late").await?;

    let started = fs::read_to_string(host.home.join("started"))?;
    require(
        started == "during-loss\nduring-leap\nafter-leap\n",
        &format!("a job ran twice: {started:?}"),
    )
}

/// Runs the scenario. Returns `None` if this machine cannot, after it has said why.
///
/// # Errors
/// Fails if the machines cannot be prepared, or the run is interrupted.
pub async fn join(
    scenario: Scenario,
    options: &JoinOptions,
) -> ChaosResult<Option<(Verdict, String)>> {
    let (name, count) = match scenario {
        Scenario::Join => ("join", MACHINE_COUNT),
        Scenario::Recovery => ("recovery", recovery::MACHINE_COUNT),
    };
    if !options.isolated {
        if matches!(scenario, Scenario::Recovery) || shell("openssl version").await.is_ok() {
            network::isolate(false);
        }
        crate::skip::skip(&format!(
            "the {name} scenario, because it needs network namespaces, iproute2 and openssl"
        ));
        return Ok(None);
    }
    let found = execute(Command::new(binary()).arg("--version")).await;
    found.map_err(|error| format!("{error} (build it, or set PUNCTUAL_BIN)"))?;
    let scratch = tempfile::Builder::new()
        .prefix("punctual-chaos-")
        .tempdir()?;
    let logs = options.out.clone().unwrap_or_else(fresh_dir);
    fs::create_dir_all(&logs)?;
    compile_machine_library(scratch.path()).await?;
    let network = Network::create(count, true, scratch.path()).await?;
    let machines = (0..count)
        .map(|place| Machine::new(&network, place, scratch.path(), &logs))
        .collect::<ChaosResult<Vec<_>>>()?;
    let playing = async {
        match scenario {
            Scenario::Join => play(&machines).await,
            Scenario::Recovery => recovery::play(&machines, scratch.path()).await,
        }
    };
    let played = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => None,
        played = Box::pin(playing) => Some(played),
    };
    for machine in &machines {
        machine.kill().await?;
    }
    let (verdict, text) = match played.ok_or("interrupted")? {
        Ok(()) => (Verdict::Valid, "valid".to_owned()),
        Err(error) => (Verdict::Invalid, format!("invalid: {error}")),
    };
    let summary = json!({"command": format!("scripts/chaos {name}"), "verdict": verdict.name(), "network": "namespaces"});
    fs::write(logs.join("summary.json"), summary.to_string())?;
    Ok(Some((verdict, format!("{text}\nlogs: {}", logs.display()))))
}
