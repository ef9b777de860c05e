//! Sizes appends and snapshot chunks to suit the speed of the network link to each node. A node can then catch up over
//! any link that is fast enough for the cluster's write load.
//!
//! The leader times its requests. It sends as many bytes at once as the link carries within the usual append timeout,
//! and extends a request's deadline by the time needed to send it. A log entry cannot be split into smaller requests,
//! so after a timeout the next attempt gets a deadline that is several times as long.
//!
//! Invariants:
//! 1. All of this happens on the sender, so the receiver may run any release.
//! 2. No deadline is extended until a large request has been slow or lost. Heartbeats, votes and polls, which reveal a
//!    dead node, keep their deadlines.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::settings::RaftSettings;
use super::transport::PeerError;
use punctual_base::canary::planted;
use punctual_base::time::Millis;

/// A request may take this many times as long as the measured speed predicts.
const MARGIN: u64 = 3;
/// A request may be this many times as large as the largest one that has succeeded. Sizes grow gradually, because a
/// request that times out still keeps the link busy until the kernel has sent all of it.
const GROWTH: u64 = 4;
/// The most time that is added to a request's deadline for a slow link. Sending the largest log entry takes this long
/// at 70 kbit/s.
const LONGEST_EXTENSION: Duration = Duration::from_secs(120);
/// No link is assumed to be slower than this. A lost request looks like a slow link, so without a limit, a few losses in
/// a row would give a small request a deadline of minutes, and the next loss would stop replication for that long.
const SLOWEST_BYTES_PER_SECOND: u64 = 2_000;

/// What is known about the link to one node.
#[derive(Clone, Copy, Debug)]
struct Link {
    piece_bytes: u64,
    bytes_per_second: u64,
}

/// The measured speed of the network link to each other node. The measurements are kept across Raft terms.
pub(super) struct LinkSpeeds {
    links: Mutex<BTreeMap<u64, Link>>,
    unmeasured: Link,
    /// Requests are sized so that sending one takes at most about this many milliseconds.
    step_ms: u64,
}

impl LinkSpeeds {
    pub(super) fn new(settings: &RaftSettings) -> Self {
        Self {
            links: Mutex::default(),
            unmeasured: Link {
                piece_bytes: settings.first_piece_bytes,
                bytes_per_second: u64::MAX,
            },
            step_ms: settings.append_ms,
        }
    }

    fn link(&self, node: u64) -> Link {
        if planted("link_speed_ignored") {
            return Link {
                piece_bytes: u64::MAX,
                ..self.unmeasured
            };
        }
        *self.links.lock().get(&node).unwrap_or(&self.unmeasured)
    }

    /// How many bytes of entries or of a snapshot to send to `node` in one request.
    pub(super) fn piece_bytes(&self, node: u64) -> u64 {
        self.link(node).piece_bytes
    }

    /// The time to add to the deadline of a request of this size.
    pub(super) fn extension(&self, node: u64, bytes: u64) -> Duration {
        let ms = bytes.saturating_mul(MARGIN * 1_000) / self.link(node).bytes_per_second;
        Duration::from_millis(ms).min(LONGEST_EXTENSION)
    }

    /// Updates the estimated speed of the link to `node`, after a request of `bytes` bytes has succeeded or failed.
    pub(super) fn note(&self, node: u64, bytes: u64, took: Duration, error: Option<&PeerError>) {
        let first = self.unmeasured.piece_bytes;
        // Requests below this size are not used to measure the link's speed. Their duration mostly reflects network
        // latency and the receiver's disk.
        let smallest = first.div_ceil(8);
        let took_ms = Millis::from(took).0.max(1);
        let speed = bytes.saturating_mul(1_000) / took_ms;
        let mut links = self.links.lock();
        let link = links.entry(node).or_insert(self.unmeasured);
        let known = link.bytes_per_second;
        let measured = match error {
            _ if bytes < smallest => known,
            Some(PeerError::Unreachable(_)) => known,
            Some(PeerError::Lost(_)) => known.min(speed / 2),
            None if took_ms > self.step_ms / GROWTH => speed,
            // Only a large request can raise the estimate, because traffic shapers let short bursts
            // through at full speed.
            None if bytes >= link.piece_bytes / GROWTH => known.max(speed),
            None => known,
        };
        link.bytes_per_second = measured.max(SLOWEST_BYTES_PER_SECOND);
        let allowed = match error {
            None => link.piece_bytes.max(bytes.saturating_mul(GROWTH)),
            // After an error, go back to small requests, because the node may reconnect over a
            // slower link.
            Some(_) => link.piece_bytes.min(first),
        };
        let in_one_step = measured.saturating_mul(self.step_ms) / 1_000;
        link.piece_bytes = allowed.min(in_one_step).max(smallest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const USUAL: Duration = Duration::from_millis(1_500);

    /// Sends one request over a link with this delay and speed. Returns whether it met its deadline.
    fn send(speeds: &LinkSpeeds, bytes: u64, delay_ms: u64, per_second: u64) -> bool {
        let needs = Duration::from_millis(delay_ms + bytes * 1_000 / per_second);
        let deadline = USUAL + speeds.extension(2, bytes);
        let error = (needs > deadline).then(|| PeerError::Lost(String::new()));
        speeds.note(2, bytes, needs.min(deadline), error.as_ref());
        error.is_none()
    }

    /// Sends full pieces, and returns how many were lost.
    fn send_pieces(speeds: &LinkSpeeds, count: usize, delay_ms: u64, per_second: u64) -> usize {
        let piece = || speeds.piece_bytes(2).min(4 * MIB);
        let lost = (0..count).filter(|_| !send(speeds, piece(), delay_ms, per_second));
        lost.count()
    }

    fn speeds() -> LinkSpeeds {
        LinkSpeeds::new(&RaftSettings::default())
    }

    #[test]
    fn a_fast_link_gets_full_requests_and_the_usual_deadline() {
        let speeds = speeds();
        assert_eq!(send_pieces(&speeds, 4, 2, 100 * MIB), 0);
        assert!(speeds.piece_bytes(2) >= 4 * MIB);
        assert_eq!(speeds.extension(2, 4 * MIB), Duration::ZERO);
    }

    #[test]
    fn a_slow_disk_does_not_keep_requests_small() {
        let speeds = speeds();
        assert_eq!(send_pieces(&speeds, 15, 1_000, 100 * MIB), 0);
        assert!(speeds.piece_bytes(2) >= 4 * MIB);
    }

    #[test]
    fn pieces_follow_a_link_that_slows_down_and_recovers() {
        let speeds = speeds();
        assert_eq!(send_pieces(&speeds, 10, 2, 100 * MIB), 0);
        assert_eq!(send_pieces(&speeds, 10, 20, 125_000), 1);
        assert!((150_000..190_000).contains(&speeds.piece_bytes(2)));
        assert_eq!(send_pieces(&speeds, 4, 2, 100 * MIB), 0);
        assert!(speeds.piece_bytes(2) >= 4 * MIB);
    }

    #[test]
    fn lost_requests_do_not_give_a_small_request_a_long_deadline() {
        let (speeds, bytes) = (speeds(), 4_096);
        for _ in 0..10 {
            assert!(!send(&speeds, bytes, 3_600_000, 100 * MIB));
        }
        assert!(speeds.extension(2, bytes) < Duration::from_secs(7));
    }

    #[test]
    fn the_largest_entry_crosses_a_slow_link_after_a_few_attempts() {
        for (per_second, failures) in [(125_000, 1), (12_500, 3)] {
            let speeds = speeds();
            let attempt = || send(&speeds, MIB, 20, per_second);
            assert_eq!((0..9).position(|_| attempt()), Some(failures));
            assert!(send(&speeds, 4_096, 1, 100 * MIB), "a burst");
            assert!(attempt(), "the speed is remembered");
        }
    }
}
