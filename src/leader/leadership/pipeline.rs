//! Combines queued commands into log entries, proposes them to Raft, and returns the results in log order.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::command_queues::{QueuedCommand, WEIGHT_MAX};
use crate::leadership::term::{CommandOrigin, TermContext};
use crate::leadership::{STALL, elapsed_since};
use crate::window::Window;
use punctual_model::command::codec::{self, Frame};
use punctual_raft::{CommittedProposal, ProposeError};
use punctual_state::cost::rows::UNIT_BYTES;

/// When commits are slow, the [window](crate::window) lets more log entries be in flight than usual. It does so only
/// while the entries in flight total less than this many bytes.
const WIDE_BYTES_MAX: usize = 4 << 20;
/// When commits are slow, the leader proposes queued commands this long after the previous log entry, without waiting
/// for that entry to commit. The short delay lets several commands share an entry.
const WIDE_SPACING: Duration = Duration::from_millis(4);

/// An entry that was proposed and is not applied yet.
pub(super) struct Proposal {
    future: BoxFuture<'static, Result<CommittedProposal, ProposeError>>,
    pub(super) entry: Vec<QueuedCommand<CommandOrigin>>,
    since: Instant,
    /// Whether no other entry was in flight when this one was proposed.
    was_alone: bool,
    /// The size of the log entry, plus the size of the large stored rows that its commands refer to.
    bytes: usize,
}

pub(super) struct ProposalPipeline {
    in_flight: VecDeque<Proposal>,
    /// Nothing is proposed before this time, because the log was full.
    hold_until: Option<Instant>,
    last_commit: Instant,
    window: Window,
}

impl ProposalPipeline {
    pub(super) fn new() -> Self {
        Self {
            in_flight: VecDeque::new(),
            hold_until: None,
            last_commit: Instant::now(),
            window: Window::default(),
        }
    }

    /// Proposes log entries for as long as enough commands are queued and the in-flight limit allows.
    pub(super) fn propose(&mut self, term: &mut TermContext) {
        let delay = term.large_write_delay();
        term.commands.release_paced(delay);
        let waiting = term.commands.ready_len();
        term.shared
            .queued_bytes
            .store(term.commands.bytes(), Ordering::Relaxed);
        if term.commands.batch_delay.should_wait(waiting)
            || self.hold_until.is_some_and(|until| Instant::now() < until)
        {
            return;
        }
        self.hold_until = None;
        while term.ended.is_none()
            && self.has_space(term)
            && (term.commands.should_propose(self.in_flight.len())
                || self
                    .next_proposal(term)
                    .is_some_and(|at| at <= Instant::now()))
        {
            let entry = term.commands.compose();
            term.commands.release_paced(delay);
            let frames: Vec<&Frame> = entry.iter().map(|q| &q.command.frame).collect();
            let batch = codec::join(term.timestamp_of(&entry), term.number, &frames);
            let paced = entry.iter().filter(|it| it.command.pacing.is_some());
            let bytes = batch.len()
                + paced
                    .map(|it| it.command.weight * UNIT_BYTES)
                    .sum::<usize>();
            let future = term.shared.consensus.propose(term.number, batch);
            self.in_flight.push_back(Proposal {
                future,
                entry,
                since: Instant::now(),
                was_alone: self.in_flight.is_empty(),
                bytes,
            });
        }
    }

    /// The factor by which the limits on work in flight are multiplied. It exceeds 1 only when commits are slow.
    pub(super) fn scale(&self) -> usize {
        self.window.scale()
    }

    /// Whether another entry may be in flight.
    fn has_space(&self, term: &TermContext) -> bool {
        let (count, base) = (
            self.in_flight.len(),
            term.shared.settings.in_flight_max.max(1),
        );
        let bytes = || self.in_flight.iter().map(|it| it.bytes).sum::<usize>();
        (count < base || (count < base * self.scale() && bytes() < WIDE_BYTES_MAX))
            && !self.has_oversized_entry()
    }

    /// When commits are slow, returns the time at which to propose the queued commands even if the previous log entry
    /// has not committed. Returns `None` if commits are fast, nothing is queued, or no further entry may be in flight.
    pub(super) fn next_proposal(&self, term: &TermContext) -> Option<Instant> {
        let is_waiting = self.scale() > 1 && term.commands.ready_len() > 0 && self.has_space(term);
        let newest = self.in_flight.back().filter(|_| is_waiting)?;
        Some(newest.since + WIDE_SPACING)
    }

    /// Whether a command whose rows exceed a full entry is in flight. Nothing follows it until it is applied, because
    /// entries that commit together are in memory together.
    fn has_oversized_entry(&self) -> bool {
        let mut last = self.in_flight.back().into_iter().flat_map(|it| &it.entry);
        last.any(|it| it.command.pacing.is_some() && it.command.weight >= WEIGHT_MAX)
    }

    /// Waits until the oldest proposal has a result, and leaves the result for `pop_finished`.
    pub(super) async fn first_result(&mut self) {
        let Some(flight) = self.in_flight.front_mut() else {
            return std::future::pending().await;
        };
        let result = (&mut flight.future).await;
        flight.future = Box::pin(std::future::ready(result));
    }

    /// Removes the oldest proposal if Raft has responded to it.
    pub(super) fn pop_finished(
        &mut self,
    ) -> Option<(Proposal, Result<CommittedProposal, ProposeError>)> {
        let result = self.poll_first()?;
        let proposal = self.in_flight.pop_front()?;
        if result.is_ok() {
            self.window
                .record(proposal.since.elapsed(), proposal.bytes, proposal.was_alone);
        }
        Some((proposal, result))
    }

    fn poll_first(&mut self) -> Option<Result<CommittedProposal, ProposeError>> {
        let flight = self.in_flight.front_mut()?;
        let waker = futures::task::noop_waker_ref();
        let mut context = std::task::Context::from_waker(waker);
        match Pin::new(&mut flight.future).poll(&mut context) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Whether this commit was slow enough to count as a stall, which may have kept workers from renewing their leases.
    /// Time counts from the proposal or the previous commit, whichever is later, so a slow but steady stream of commits
    /// is no stall.
    pub(super) fn was_slow(&mut self, proposal: &Proposal) -> bool {
        let since = proposal.since.max(self.last_commit);
        self.last_commit = Instant::now();
        elapsed_since(since) > STALL
    }

    /// Queues the commands again after Raft rejected their entry as overloaded.
    pub(super) fn retry_later(
        &mut self,
        term: &mut TermContext,
        entry: Vec<QueuedCommand<CommandOrigin>>,
    ) {
        term.commands.put_back(entry);
        self.hold_until = Some(Instant::now() + Duration::from_millis(5));
    }

    pub(super) fn abandon(&mut self) -> VecDeque<Proposal> {
        std::mem::take(&mut self.in_flight)
    }

    /// The number of entries that are proposed and not yet applied.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn hold_until(&self) -> Option<Instant> {
        self.hold_until
    }
}
