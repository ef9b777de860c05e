//! Holds back commands that write large rows, on a node with a memory limit. They join their command queue about one
//! MiB at a time, so small commands never wait for a whole backlog of large ones.
//!
//! Invariants:
//! 1. Commands with the same [`PacingKey`] keep their order, and the keys take turns.
//! 2. Pacing slows down while compaction is behind, but never stops, so work always drains.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::command_queues::QueuedCommand;
use crate::fair_queue::FairQueue;
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_base::width::to_u64;
use punctual_state::cost::rows::rewritten;

const MIB_WEIGHT: usize = rewritten(1 << 20);

/// The source of a paced command. Each has its own queue, so a tenant's timers do not delay its workers either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PacingKey {
    Timers(TenantNo),
    Firings(TenantNo),
    Expiries(TenantNo),
    Reports(TenantNo),
    Requests(Option<TenantNo>),
}

#[derive(Debug)]
pub(crate) struct Pacer<O> {
    pub(crate) waiting: FairQueue<QueuedCommand<O>, PacingKey>,
    /// Number of commands in the command queue, up to the last one that was released.
    unproposed: usize,
    not_before: Option<Instant>,
}

impl<O> Default for Pacer<O> {
    fn default() -> Self {
        Self {
            waiting: FairQueue::default(),
            unproposed: 0,
            not_before: None,
        }
    }
}

impl<O> Pacer<O> {
    /// Appends the next commands to `queue`, once the previous ones have left it. Returns their encoded size.
    pub(crate) fn release(
        &mut self,
        queue: &mut VecDeque<QueuedCommand<O>>,
        delay_per_mib: Millis,
    ) -> usize {
        self.not_before.take_if(|at| *at <= Instant::now());
        if self.unproposed > 0 || self.not_before.is_some() {
            return 0;
        }
        let (mut weight, mut bytes) = (0, 0);
        while weight < MIB_WEIGHT
            && let Some(queued) = self.waiting.take(1).pop()
        {
            weight += queued.command.weight + rewritten(queued.command.frame.len());
            bytes += queued.command.frame.len();
            queue.push_back(queued);
            self.unproposed = queue.len();
        }
        let delay =
            Duration::from_micros(1_000 * delay_per_mib.0 * to_u64(weight) / to_u64(MIB_WEIGHT));
        self.not_before = (!delay.is_zero()).then(|| Instant::now() + delay);
        bytes
    }

    /// Records that `count` commands have left the front of the command queue.
    pub(crate) const fn note_proposed(&mut self, count: usize) {
        self.unproposed = self.unproposed.saturating_sub(count);
    }

    /// When the current delay ends.
    pub(crate) const fn not_before(&self) -> Option<Instant> {
        self.not_before
    }
}
