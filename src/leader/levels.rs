//! When the cluster may use what a new version brings: its feature level ([`punctual_base::record`]).
//!
//! Callers: the office, which raises the level and turns away what needs a higher one; `api`, before a dry run.
//! Invariants:
//! 1. The level is raised only when every member, voter or learner, has said within [`HEARD`] that it reads the new one.
//! 2. No call is written that needs more than the level of the cluster. What the leader makes of itself uses a new field
//!    only when the state has its level, as apply does.

use crate::Unavailable;
use crate::proposer::Parcel;
use punctual_base::canary::planted;
use punctual_base::rt::Runtime;
use punctual_base::time::Millis;
use punctual_model::command::admin::{AdminCommand, RaiseLevel};
use punctual_model::command::{Command, Envelope};
use punctual_raft::Consensus;

/// Whoever was silent for longer may come back with another version.
const HEARD: Millis = Millis::secs(5);

/// The highest level that all members read; `None` while one of them is silent. `now` is the monotonic clock.
fn common(consensus: &dyn Consensus, now: Millis) -> Option<u16> {
    let status = consensus.status();
    let said = consensus.peer_clocks();
    let reads = |node: &u64| {
        let said = said.iter().find(|said| said.node == *node)?;
        (said.age(now) <= HEARD).then_some(said.reads)
    };
    let members = &status.members;
    let others = members.voters.keys().chain(members.learners.keys());
    others
        .filter(|node| **node != status.id && !planted("level_raised_early"))
        .try_fold(consensus.reads(), |level, node| {
            Some(level.min(reads(node)?))
        })
}

/// The command that raises the cluster above `level`, if all members read more. With it the cluster gets a number of its
/// own, if it has none.
pub(super) fn raise(
    consensus: &dyn Consensus,
    runtime: &dyn Runtime,
    level: u16,
) -> Option<Parcel> {
    if level >= consensus.reads() {
        return None;
    }
    let now = runtime.clock().monotonic();
    let to = common(consensus, now).filter(|to| *to > level)?;
    let command = Command::Admin(AdminCommand::RaiseLevel(RaiseLevel {
        to,
        // Zero says that there is none.
        cluster_id: runtime.random_u64().max(1),
    }));
    match Parcel::pack(&Envelope::leader(command)) {
        Ok(parcel) => {
            tracing::info!(
                from = level,
                to,
                "every node supports a higher feature level; raising the cluster's level"
            );
            Some(parcel)
        }
        Err(why) => {
            tracing::error!("cannot enable the features of the new version: {why}");
            None
        }
    }
}

/// Whether a cluster of `level` may write a command that needs `needed`.
///
/// # Errors
/// [`Unavailable::TooNew`].
pub fn check(needed: u16, level: u16) -> Result<(), Unavailable> {
    match needed > level {
        true => Err(Unavailable::TooNew),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use punctual_base::record;

    const READS: u16 = record::LEVEL;

    #[tokio::test(start_paused = true)]
    async fn the_level_waits_for_every_member_and_never_falls() {
        let cluster = Cluster::new(1, 1);
        cluster.others_read(&[READS, record::FIRST_LEVEL]);
        cluster.elect(0);
        cluster.leader().await;
        let level = || cluster.replica().resident().cluster.level();
        cluster.pass(10_000).await;
        assert_eq!(level(), record::FIRST_LEVEL);
        cluster.others_read(&[READS, READS]);
        cluster.pass(2_000).await;
        assert_eq!(level(), READS);
        let id = cluster.replica().resident().cluster.id;
        assert_ne!(id, 0, "the cluster has drawn its number");
        cluster.others_read(&[READS, READS - 1]);
        cluster.pass(10_000).await;
        assert_eq!(level(), READS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_of_one_version_has_its_level_from_the_start() {
        let cluster = Cluster::one(1).await;
        assert_eq!(cluster.replica().resident().cluster.level(), READS);
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_member_cannot_read_is_turned_away_and_not_written() {
        let cluster = Cluster::new(1, 1);
        cluster.others_read(&[record::FIRST_LEVEL]);
        cluster.elect(0);
        let leader = cluster.leader().await;
        let newer = || {
            let raise = AdminCommand::RaiseLevel(RaiseLevel {
                to: READS,
                cluster_id: 0,
            });
            vec![Envelope::leader(Command::Admin(raise))]
        };
        let before = cluster.witness(|seen| seen.commands);
        assert_eq!(leader.submit(newer()).await, Err(Unavailable::TooNew));
        assert_eq!(cluster.witness(|seen| seen.commands), before);
        cluster.others_read(&[READS]);
        cluster.pass(2_000).await;
        assert!(leader.submit(newer()).await.is_ok());
    }
}
