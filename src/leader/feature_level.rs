//! Raises and checks the cluster's feature level ([`punctual_base::record`]), which decides when a new version's
//! features may be used.
//!
//! Invariants:
//! 1. The level rises only if every voter and learner has reported within [`REPORT_AGE_MAX`] that it supports the new
//!    level.
//! 2. No request that needs a higher level is written to the log. Like the state machine, the leader uses a new field
//!    in its own commands only once the cluster has that field's level.

use crate::Unavailable;
use crate::command_queues::EncodedCommand;
use punctual_base::canary::planted;
use punctual_base::rt::Runtime;
use punctual_base::time::Millis;
use punctual_model::command::admin::{AdminCommand, RaiseLevel};
use punctual_model::command::{Command, Envelope};
use punctual_raft::Consensus;

/// Maximum age of a node's report of the feature level that it supports. A node that is silent for longer may return
/// with another version.
const REPORT_AGE_MAX: Millis = Millis::secs(5);

/// The highest feature level that all members support, or `None` if one has not reported recently. `now` is monotonic
/// time.
fn common_level(consensus: &dyn Consensus, now: Millis) -> Option<u16> {
    let status = consensus.status();
    let said = consensus.peer_clocks();
    let reads = |node: &u64| {
        let said = said.iter().find(|said| said.node == *node)?;
        (said.age(now) <= REPORT_AGE_MAX).then_some(said.supported_level)
    };
    let members = &status.members;
    let others = members.voters.keys().chain(members.learners.keys());
    others
        .filter(|node| **node != status.id && !planted("level_raised_early"))
        .try_fold(consensus.supported_level(), |level, node| {
            Some(level.min(reads(node)?))
        })
}

/// Returns a command that raises the feature level above `level`, if all members support that. The command also gives
/// the cluster a random id if it has none.
pub(super) fn raise(
    consensus: &dyn Consensus,
    runtime: &dyn Runtime,
    level: u16,
) -> Option<EncodedCommand> {
    if level >= consensus.supported_level() {
        return None;
    }
    let now = runtime.clock().monotonic();
    let to = common_level(consensus, now).filter(|to| *to > level)?;
    let command = Command::Admin(AdminCommand::RaiseLevel(RaiseLevel {
        to,
        // Zero is reserved for "no id".
        cluster_id: runtime.random_u64().max(1),
    }));
    match EncodedCommand::encode(&Envelope::leader(command)) {
        Ok(encoded) => {
            tracing::info!(
                from = level,
                to,
                "every node supports a higher feature level; raising the cluster's level"
            );
            Some(encoded)
        }
        Err(why) => {
            tracing::error!("cannot enable the features of the new version: {why}");
            None
        }
    }
}

/// Checks that a cluster at feature level `level` may write a command that requires level `needed`.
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
    use crate::testing::FakeCluster;
    use punctual_base::record;

    const READS: u16 = record::LEVEL;

    #[tokio::test(start_paused = true)]
    async fn the_level_waits_for_every_member_and_never_falls() {
        let cluster = FakeCluster::new(1, 1);
        cluster.set_peer_levels(&[READS, record::FIRST_LEVEL]);
        cluster.elect(0);
        cluster.leader().await;
        let level = || cluster.replica().memory().cluster.level();
        cluster.pass(10_000).await;
        assert_eq!(level(), record::FIRST_LEVEL);
        cluster.set_peer_levels(&[READS, READS]);
        cluster.pass(2_000).await;
        assert_eq!(level(), READS);
        let id = cluster.replica().memory().cluster.id;
        assert_ne!(id, 0, "the cluster has drawn its number");
        cluster.set_peer_levels(&[READS, READS - 1]);
        cluster.pass(10_000).await;
        assert_eq!(level(), READS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_of_one_version_has_its_level_from_the_start() {
        let cluster = FakeCluster::one(1).await;
        assert_eq!(cluster.replica().memory().cluster.level(), READS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_a_member_cannot_read_is_rejected() {
        let cluster = FakeCluster::new(1, 1);
        cluster.set_peer_levels(&[record::FIRST_LEVEL]);
        cluster.elect(0);
        let leader = cluster.leader().await;
        let newer = || {
            let raise = AdminCommand::RaiseLevel(RaiseLevel {
                to: READS,
                cluster_id: 0,
            });
            vec![Envelope::leader(Command::Admin(raise))]
        };
        let before = cluster.inspect_log(|seen| seen.commands);
        assert_eq!(leader.submit(newer()).await, Err(Unavailable::TooNew));
        assert_eq!(cluster.inspect_log(|seen| seen.commands), before);
        cluster.set_peer_levels(&[READS]);
        cluster.pass(2_000).await;
        assert!(leader.submit(newer()).await.is_ok());
    }
}
