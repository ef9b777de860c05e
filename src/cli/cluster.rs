//! `punctual cluster …`

use clap::Subcommand;

use super::args::{PauseArgs, ResumeArgs};
use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use super::progress::Progress;
use punctual_client::Client;
use punctual_wire::{AddMember, Cluster, TransferLeadership};

/// Verbs of `cluster`.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Who leads, who belongs to it, how far each has come.
    Status,
    /// Add an empty node that was started with --join.
    AddMember {
        /// Its node_id; never one that was used before.
        #[arg(long, value_name = "N")]
        node: u64,
        /// host:port of its peer listener.
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
        /// URL of its API.
        #[arg(long, value_name = "URL")]
        api: String,
        /// Leave it without a vote.
        #[arg(long)]
        learner: bool,
    },
    /// Remove a node, dead or alive.
    RemoveMember {
        /// Its number in `cluster status`.
        node: u64,
    },
    /// Give the vote of a dead node to the one that waits under its node_id (auto_replace = false).
    Replace {
        /// The node_id of both.
        node: u64,
    },
    /// Hand leadership to another node.
    Transfer {
        /// To whom (default: the one that is furthest).
        #[arg(long, value_name = "N")]
        to: Option<u64>,
    },
    /// Fire and grant nothing until resumed; running work goes on.
    Pause(PauseArgs),
    /// Fire and grant again.
    Resume {
        #[command(flatten)]
        resume: ResumeArgs,
    },
    /// Shorten the log of the node that answers by a snapshot. For a backup: punctual backup create.
    Snapshot,
    /// Vouch for the leader's wall clock as it is now, when nobody else confirms it.
    AcceptClock,
}

pub(super) async fn run(verb: Verb, client: &Client, output: &Output) -> Result<Code, Failure> {
    match verb {
        Verb::Status => {
            let answer = client.cluster().await?;
            output.answer(&answer, |c| show(c, output));
        }
        Verb::AddMember {
            node,
            peer,
            api,
            learner,
        } => {
            let body = AddMember {
                node,
                peer,
                api,
                voter: learner.then_some(false),
            };
            add(&body, client, output).await?;
        }
        Verb::RemoveMember { node } => {
            // Removing twice does no harm, but a mistyped number should not look like a success.
            let known = client.cluster().await?.value.members;
            let answer = client.remove_member(node).await?;
            output.answer(&answer, |_| {
                output.line(&match known.iter().any(|m| m.node == node) {
                    true => format!("node {node} is removed"),
                    false => format!("node {node} is not a member; nothing was changed"),
                });
            });
        }
        Verb::Replace { node } => replace(node, client, output).await?,
        Verb::Transfer { to } => {
            let answer = client
                .transfer_leadership(&TransferLeadership { to })
                .await?;
            output.answer(&answer, |t| {
                let leader = t
                    .leader
                    .map_or_else(|| "nobody yet".into(), |n| format!("node {n}"));
                output.line(&format!("{leader} leads"));
            });
        }
        Verb::Pause(pause) => {
            let answer = client.pause_cluster(true, &pause.body()).await?;
            output.answer(&answer, |_| output.line("paused the cluster"));
        }
        Verb::Resume { resume } => {
            let answer = client.pause_cluster(false, &resume.body()).await?;
            output.answer(&answer, |_| output.line("resumed the cluster"));
        }
        Verb::AcceptClock => {
            let answer = client.accept_clock().await?;
            output.answer(&answer, |_| {
                output.line("time follows the leader's wall clock");
            });
        }
        Verb::Snapshot => {
            let look = async || (None, "writing the snapshot".to_owned());
            let answer = Progress::new(output)
                .during(client.snapshot(), look)
                .await?;
            output.answer(&answer, |_| output.line("snapshot taken"));
        }
    }
    Ok(Code::Ok)
}

async fn replace(name: u64, client: &Client, output: &Output) -> Result<(), Failure> {
    let members = client.cluster().await?.value.members;
    let Some(new) = members
        .into_iter()
        .find(|m| m.name == name && m.node != name && !m.voter)
    else {
        return Err(Failure::other(format!(
            "no node waits to replace node {name}: start one with that node_id and an empty data directory"
        )));
    };
    let body = AddMember {
        node: new.node,
        peer: new.peer,
        api: new.api,
        voter: None,
    };
    add(&body, client, output).await
}

async fn add(body: &AddMember, client: &Client, output: &Output) -> Result<(), Failure> {
    let node = body.node;
    let look = async || {
        joining(node, client)
            .await
            .unwrap_or_else(|| (None, format!("node {node} catches up")))
    };
    let answer = Progress::new(output)
        .during(client.add_member(body), look)
        .await?;
    output.answer(&answer, |m| {
        let role = if m.voter { "voter" } else { "learner" };
        output.line(&format!("node {} is a {role}", m.node));
    });
    Ok(())
}

/// How far a new member is, if the node that answers leads.
async fn joining(node: u64, client: &Client) -> Option<(Option<(u64, u64)>, String)> {
    let cluster = client.cluster().await.ok()?.value;
    let held = cluster
        .members
        .iter()
        .find(|m| m.node == node)?
        .replicated_index?;
    let all = cluster.last_log_index?;
    Some((
        Some((held, all)),
        format!("node {node} has {held} of {all} entries"),
    ))
}

fn show(cluster: &Cluster, output: &Output) {
    let number = |n: Option<u64>| n.map(|n| n.to_string()).unwrap_or_default();
    let leader = cluster
        .leader
        .map_or_else(|| "none known".into(), |n| format!("node {n}"));
    let in_office = match cluster.in_office {
        Some(true) => "yes",
        Some(false) => "not yet",
        None => "",
    };
    let paused = cluster.paused.as_ref().map(|p| {
        format!(
            "by {} since {} {}",
            p.by,
            p.since,
            p.reason.as_deref().unwrap_or_default()
        )
    });
    let totals = &cluster.totals;
    output.record(&[
        (
            "answered by",
            format!("node {} ({})", cluster.node, cluster.version),
        ),
        ("feature level", cluster.feature_level.to_string()),
        ("leader", leader),
        ("in office", in_office.to_owned()),
        ("paused", paused.unwrap_or_default()),
        ("term", cluster.term.to_string()),
        ("applied", number(cluster.applied_index)),
        ("snapshot", number(cluster.snapshot_index)),
        ("log time", super::occurrence::shown(cluster.log_time)),
        ("clock", clock_shown(cluster)),
        ("zone data", cluster.tzdata.clone().unwrap_or_default()),
        ("schedules", totals.schedules.to_string()),
        ("open executions", totals.open_executions.to_string()),
        ("leased", totals.leased.to_string()),
    ]);
    show_members(cluster, output);
    let leads = cluster.members.iter().find(|m| m.leader);
    if let Some(leader) = leads.filter(|m| m.node != cluster.node) {
        let api = &leader.api;
        output.note(&format!(
            "how far each is, the leader knows: punctual --server {api} cluster status"
        ));
    }
    if cluster.joint {
        output.note("a change of members is under way");
    }
}

/// Empty on a node that does not lead.
fn clock_shown(cluster: &Cluster) -> String {
    let Some(clock) = &cluster.clock else {
        return String::new();
    };
    match clock.confirmed {
        true if clock.ahead_ms < -1_000 => format!(
            "confirmed; {} ms behind the cluster's time, which goes at half speed until they meet",
            clock.ahead_ms.unsigned_abs()
        ),
        true => match clock.corrected_at {
            Some(at) => format!(
                "confirmed; last set at {at} ({:+} ms in all)",
                clock.corrected_ms
            ),
            None => "confirmed".to_owned(),
        },
        false => format!(
            "NOT CONFIRMED: the leader's wall clock is {:+} ms from the cluster's time. Set it right, or accept it: \
             punctual cluster accept-clock",
            clock.ahead_ms
        ),
    }
}

fn show_members(cluster: &Cluster, output: &Output) {
    let number = |n: Option<u64>| n.map(|n| n.to_string()).unwrap_or_default();
    let rows: Vec<_> = cluster
        .members
        .iter()
        .map(|m| {
            let role = match (m.leader, m.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "learner",
            };
            vec![
                m.node.to_string(),
                role.to_owned(),
                m.api.clone(),
                m.peer.clone(),
                number(m.replicated_index),
                m.clock_ahead_ms
                    .map(|ms| format!("{ms:+} ms"))
                    .unwrap_or_default(),
                m.feature_level.map(|n| n.to_string()).unwrap_or_default(),
            ]
        })
        .collect();
    output.table(
        &[
            "NODE",
            "ROLE",
            "API",
            "PEER",
            "REPLICATED",
            "CLOCK",
            "LEVEL",
        ],
        &rows,
    );
}
