//! Defines the timeouts and limits of a Raft node, and their defaults.
//!
//! Invariant: [`RaftSettings::check`] passes before a node starts.

use std::time::Duration;

use punctual_base::fault::Fault;

/// Raft's timeouts and limits. All durations are in milliseconds of the monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    /// Pause between heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Minimum wait before a node starts another election, after one without a winner.
    pub election_min_ms: u64,
    /// Maximum wait between elections. It is also the leader's lease: a leader that is silent for this long is
    /// replaced.
    pub election_max_ms: u64,
    /// Timeout for sending log entries to a follower. It is generous, because a timeout caused by a slow disk makes the
    /// leader send them again. A slow link extends it.
    pub append_ms: u64,
    /// Idle timeout of a snapshot transfer.
    pub snapshot_idle_ms: u64,
    /// Deadline of the final step of a snapshot transfer (sync, install).
    pub snapshot_install_ms: u64,
    /// Maximum size of one snapshot chunk.
    pub snapshot_piece_bytes: usize,
    /// Size of an append or a snapshot chunk until the link's speed is known.
    pub first_piece_bytes: u64,
    /// A snapshot is built after this many bytes of log since the last one.
    pub snapshot_log_bytes: u64,
    /// A snapshot is also built after this interval, if anything was applied since the last one.
    pub snapshot_interval_ms: u64,
    /// Bytes of already applied log to keep, so that a node that was briefly down can catch up without a snapshot.
    pub log_tail_bytes: u64,
    /// How often to check whether to build a snapshot and purge the log.
    pub upkeep_ms: u64,
    /// Maximum number of entries in one append request.
    pub append_entries_max: u64,
    /// Maximum number of proposals in flight.
    pub proposals_max: usize,
    /// Maximum total size of the proposals in flight.
    pub proposal_bytes_max: usize,
    /// A follower with more unapplied committed entries than this delays its responses to the leader.
    pub apply_lag_max: u64,
    /// How long a read may wait to confirm that this node's state is up to date (the read barrier).
    pub barrier_ms: u64,
    /// A warning is logged if a member's wall clock differs from this node's by more than this.
    pub clock_skew_max_ms: u64,
    /// Whether a node with an empty disk automatically replaces the voter with the same `node_id`.
    pub auto_replace: bool,
    /// Whether a node with damaged data asks the leader for permission to set that data aside and rejoin the cluster.
    pub auto_repair: bool,
    /// Whether the leader automatically adds a node that asks to join with a new `node_id`.
    pub auto_join: bool,
    /// The highest feature level that this node supports. `feature_level_max` and the simulation lower it.
    pub supported_level: u16,
}

/// Maximum size of one proposal.
pub const PROPOSAL_BYTES_MAX: usize = 1024 * 1024;

impl Default for RaftSettings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 250,
            election_max_ms: 400,
            append_ms: 1_500,
            snapshot_idle_ms: 10_000,
            snapshot_install_ms: 120_000,
            snapshot_piece_bytes: 1024 * 1024,
            first_piece_bytes: 32 * 1024,
            snapshot_log_bytes: 512 * 1024 * 1024,
            snapshot_interval_ms: 600_000,
            log_tail_bytes: 1024 * 1024 * 1024,
            upkeep_ms: 5_000,
            append_entries_max: 64,
            proposals_max: 256,
            proposal_bytes_max: 32 * 1024 * 1024,
            apply_lag_max: 4_096,
            barrier_ms: 2_000,
            clock_skew_max_ms: 500,
            auto_replace: true,
            auto_repair: false,
            auto_join: false,
            supported_level: punctual_base::record::level(),
        }
    }
}

impl RaftSettings {
    /// Rejects combinations of settings that cannot work.
    ///
    /// # Errors
    /// [`Fault::Invariant`], naming the settings.
    pub fn check(&self) -> Result<(), Fault> {
        if self.election_min_ms >= self.election_max_ms {
            return Err(Fault::invariant(
                "election_min_ms must be below election_max_ms",
            ));
        }
        if self.heartbeat_ms == 0 || self.heartbeat_ms.saturating_mul(2) >= self.election_min_ms {
            return Err(Fault::invariant(
                "heartbeat_ms must be above 0 and below half of election_min_ms",
            ));
        }
        if self.append_entries_max == 0
            || self.snapshot_piece_bytes == 0
            || self.first_piece_bytes == 0
        {
            return Err(Fault::invariant(
                "append_entries_max, snapshot_piece_bytes and first_piece_bytes must be above 0",
            ));
        }
        Ok(())
    }

    pub(super) fn vote_deadline(&self) -> Duration {
        Duration::from_millis(self.election_min_ms)
    }

    pub(super) fn heartbeat_deadline(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub(super) fn append_deadline(&self) -> Duration {
        Duration::from_millis(self.append_ms)
    }

    pub(super) fn snapshot_idle(&self) -> Duration {
        Duration::from_millis(self.snapshot_idle_ms)
    }

    pub(super) fn snapshot_install(&self) -> Duration {
        Duration::from_millis(self.snapshot_install_ms)
    }

    /// A leader that has been silent for this long can be assumed to have been replaced.
    pub(super) fn leader_silence(&self) -> Duration {
        Duration::from_millis(self.election_max_ms.saturating_mul(4))
    }

    /// A leader that no majority has acknowledged for this long checks whether it still reaches one. By then, the
    /// others have begun to replace it.
    pub(super) fn quorum_doubt(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }

    pub(super) fn retry_pause(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms.saturating_mul(2))
    }

    /// How often a follower checks whether a failed leader has been replaced.
    pub(super) fn succession_step(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms) / 10
    }

    /// Delay between detecting a leader's failure and starting an election, for the follower with this `turn`. It gives
    /// the others time to detect the failure, and each earlier candidate time to win.
    pub(super) fn succession_wait(&self, turn: usize) -> Duration {
        let steps = u32::try_from(1 + 4 * turn).unwrap_or(u32::MAX);
        self.succession_step().saturating_mul(steps)
    }

    /// Minimum interval between elections that skip the usual timeout because the leader's process seems to have
    /// exited.
    pub(super) fn early_election_pause(&self) -> Duration {
        Duration::from_millis(self.election_max_ms.saturating_mul(5))
    }

    pub(super) fn barrier_deadline(&self) -> Duration {
        Duration::from_millis(self.barrier_ms)
    }

    pub(super) fn upkeep_pause(&self) -> Duration {
        Duration::from_millis(self.upkeep_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_contradictions_are_rejected() {
        assert!(RaftSettings::default().check().is_ok());
        let swapped = RaftSettings {
            election_min_ms: 400,
            ..RaftSettings::default()
        };
        assert!(swapped.check().is_err());
        let frantic = RaftSettings {
            heartbeat_ms: 200,
            ..RaftSettings::default()
        };
        assert!(frantic.check().is_err());
    }
}
