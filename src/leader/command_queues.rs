//! Queues commands at two priorities and batches them into log entries, which grow with the load.
//!
//! Invariants:
//! 1. Each queue is first in, first out. Urgent commands (firing, leases) go first, but a quarter of every entry is
//!    reserved for waiting API commands, so that neither queue starves. An API command that is too large for that quarter
//!    goes first in the fourth entry.
//! 2. An entry holds at most [`COMMANDS_MAX`] commands, [`BYTES_SOFT`] bytes and [`WEIGHT_MAX`] items of work. A larger
//!    command gets its own entry. A `glued` command always shares the previous command's entry.
//! 3. Entries get their results in the order in which they were proposed.
//! 4. A paced command joins its queue only when the pacer releases it.

use std::collections::VecDeque;

use tokio::time::Instant;

use crate::batch_delay::BatchDelay;
use crate::fair_queue::FairQueue;
use crate::pacing::{Pacer, PacingKey};
use punctual_base::time::Millis;
use punctual_model::command::Envelope;
use punctual_model::command::codec::Frame;

/// Maximum number of commands in a log entry.
pub const COMMANDS_MAX: usize = 256;
/// Soft limit on the size of a log entry.
pub const BYTES_SOFT: usize = 128 * 1024;
/// Maximum number of items (a few rows each) in a log entry. Limits the time needed to apply it.
pub const WEIGHT_MAX: usize = 1_024;
/// When both queues are full, API commands get `1 / API_SHARE` of each entry's limits.
const API_SHARE: usize = 4;
/// The weight that every entry reserves for API commands.
pub const API_WEIGHT: usize = WEIGHT_MAX / API_SHARE;
/// The bytes that every entry reserves for API commands.
pub const API_BYTES: usize = BYTES_SOFT / API_SHARE;
/// Number of queued commands needed to propose a second log entry while one is uncommitted. Fewer commands finish
/// sooner if they wait and share one entry, because each entry wakes about six threads.
const SECOND_ENTRY_MIN: usize = 16;
/// Number of queued commands needed to propose another log entry while two or more are uncommitted.
const FURTHER_ENTRY_MIN: usize = 64;

#[derive(Clone, Debug)]
pub struct EncodedCommand {
    pub frame: Frame,
    /// Estimated cost of applying the command, from [`punctual_state::cost`] and [`crate::row_weight`].
    pub weight: usize,
    /// Set if the command is paced.
    pub(crate) pacing: Option<PacingKey>,
}

impl EncodedCommand {
    /// Encodes a command.
    ///
    /// # Errors
    /// Returns a message if the command exceeds the size limit.
    pub fn encode(envelope: &Envelope) -> Result<Self, String> {
        let frame = Frame::encode(envelope).map_err(|e| e.to_string())?;
        Ok(Self {
            frame,
            weight: punctual_state::cost::weight(&envelope.command),
            pacing: None,
        })
    }
}

/// A queued command and the recipient of its outcome.
#[derive(Debug)]
pub struct QueuedCommand<O> {
    pub command: EncodedCommand,
    pub origin: O,
    /// Whether this command must be in the same log entry as the previous one.
    pub glued: bool,
}

#[derive(Debug)]
pub struct CommandQueues<O> {
    urgent: VecDeque<QueuedCommand<O>>,
    api: VecDeque<QueuedCommand<O>>,
    urgent_pacer: Pacer<O>,
    api_pacer: Pacer<O>,
    /// Number of consecutive entries that had no room for the first API command.
    api_skipped: usize,
    bytes: usize,
    /// The part of `bytes` that the pacers hold back.
    paced_bytes: usize,
    pub(crate) batch_delay: BatchDelay,
}

impl<O> Default for CommandQueues<O> {
    fn default() -> Self {
        Self {
            urgent: VecDeque::new(),
            api: VecDeque::new(),
            urgent_pacer: Pacer::default(),
            api_pacer: Pacer::default(),
            api_skipped: 0,
            bytes: 0,
            paced_bytes: 0,
            batch_delay: BatchDelay::default(),
        }
    }
}

#[derive(Clone, Copy, Default)]
struct LogEntryBudget {
    commands: usize,
    bytes: usize,
    weight: usize,
}

impl<O> CommandQueues<O> {
    /// Queues a command at high priority.
    pub fn push_urgent(&mut self, queued: QueuedCommand<O>) {
        self.add_bytes(&queued.command);
        match queued.command.pacing {
            Some(key) => self.urgent_pacer.waiting.push(key, queued),
            None => self.urgent.push_back(queued),
        }
    }

    /// Queues a command at the lower priority of API requests.
    pub fn push_api(&mut self, queued: QueuedCommand<O>) {
        self.add_bytes(&queued.command);
        match queued.command.pacing {
            Some(key) => self.api_pacer.waiting.push(key, queued),
            None => self.api.push_back(queued),
        }
    }

    fn add_bytes(&mut self, command: &EncodedCommand) {
        self.bytes += command.frame.len();
        self.paced_bytes += command.pacing.map_or(0, |_| command.frame.len());
    }

    /// The urgent commands that are held back.
    pub(crate) const fn paced(&self) -> &FairQueue<QueuedCommand<O>, PacingKey> {
        &self.urgent_pacer.waiting
    }

    pub(crate) fn release_paced(&mut self, delay_per_mib: Millis) {
        self.paced_bytes -= self.urgent_pacer.release(&mut self.urgent, delay_per_mib)
            + self.api_pacer.release(&mut self.api, delay_per_mib);
    }

    /// When [`Self::release_paced`] must be called again.
    pub(crate) fn next_release(&self) -> Option<Instant> {
        let pacers = [&self.urgent_pacer, &self.api_pacer];
        pacers.into_iter().filter_map(Pacer::not_before).min()
    }

    /// Puts the commands of an entry that could not be appended back at the front of the queue.
    pub fn put_back(&mut self, entry: Vec<QueuedCommand<O>>) {
        self.api_skipped = 0;
        for queued in entry.into_iter().rev() {
            self.bytes += queued.command.frame.len();
            self.urgent.push_front(queued);
        }
    }

    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.ready_len() + self.urgent_pacer.waiting.len() + self.api_pacer.waiting.len()
    }

    /// The number of commands that are not held back.
    pub(crate) fn ready_len(&self) -> usize {
        self.urgent.len() + self.api.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether to propose an entry now, with `under_way` entries already in flight. With none in flight, one command is
    /// enough. Otherwise waits until enough commands are queued, so that each Raft entry carries more under load.
    #[must_use]
    pub fn should_propose(&self, under_way: usize) -> bool {
        if self.ready_len() == 0 {
            return false;
        }
        let enough = match under_way {
            0 => return true,
            1 => SECOND_ENTRY_MIN,
            _ => FURTHER_ENTRY_MIN,
        };
        self.ready_len() >= enough || self.bytes - self.paced_bytes >= BYTES_SOFT / 2
    }

    /// Takes the commands of the next entry.
    pub fn compose(&mut self) -> Vec<QueuedCommand<O>> {
        let mut entry = Vec::new();
        let all = LogEntryBudget {
            commands: COMMANDS_MAX,
            bytes: BYTES_SOFT,
            weight: WEIGHT_MAX,
        };
        let keep = if self.api.is_empty() { 0 } else { 1 };
        let urgent = LogEntryBudget {
            commands: all.commands - keep * all.commands / API_SHARE,
            bytes: all.bytes - keep * API_BYTES,
            weight: all.weight - keep * API_WEIGHT,
        };
        let used = match self.api_skipped + 1 < API_SHARE {
            true => take(&mut self.urgent, urgent, &mut entry),
            false => LogEntryBudget::default(),
        };
        self.urgent_pacer.note_proposed(used.commands);
        let space_left = LogEntryBudget {
            commands: all.commands.saturating_sub(used.commands),
            bytes: all.bytes.saturating_sub(used.bytes),
            weight: all.weight.saturating_sub(used.weight),
        };
        let taken = take(&mut self.api, space_left, &mut entry).commands;
        self.api_pacer.note_proposed(taken);
        self.api_skipped = if taken == 0 {
            self.api_skipped + keep
        } else {
            0
        };
        let bytes: usize = entry.iter().map(|q| q.command.frame.len()).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
        entry
    }

    /// Removes and returns all queued commands, so that they can be rejected.
    pub fn drain(&mut self) -> impl Iterator<Item = QueuedCommand<O>> + use<O> {
        let mut all = std::mem::take(self);
        all.urgent.extend(all.urgent_pacer.waiting.take(usize::MAX));
        all.api.extend(all.api_pacer.waiting.take(usize::MAX));
        all.urgent.into_iter().chain(all.api)
    }
}

/// Moves as many commands as fit from the front of a queue into `entry`. An entry's first command always fits.
fn take<O>(
    priority: &mut VecDeque<QueuedCommand<O>>,
    space_left: LogEntryBudget,
    entry: &mut Vec<QueuedCommand<O>>,
) -> LogEntryBudget {
    let mut used = LogEntryBudget::default();
    while let Some(first) = priority.front() {
        let mut group = LogEntryBudget {
            commands: 1,
            bytes: first.command.frame.len(),
            weight: first.command.weight,
        };
        for glued in priority.iter().skip(1).take_while(|q| q.glued) {
            group.commands += 1;
            group.bytes += glued.command.frame.len();
            group.weight += glued.command.weight;
        }
        let fits = used.commands + group.commands <= space_left.commands
            && used.bytes + group.bytes <= space_left.bytes
            && used.weight + group.weight <= space_left.weight;
        if !fits && !entry.is_empty() {
            break;
        }
        for _ in 0..group.commands {
            entry.extend(priority.pop_front());
        }
        used.commands += group.commands;
        used.bytes += group.bytes;
        used.weight += group.weight;
        if !fits {
            break;
        }
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::ids::TenantNo;
    use punctual_base::time::Timestamp;
    use punctual_model::command::admin::TakeOffice;
    use punctual_model::command::executions::ProcessDue;
    use punctual_model::due::{DueEntry, DueKey, DueKind};

    fn small(origin: u32) -> QueuedCommand<u32> {
        let command = TakeOffice { node: 1 }.into();
        QueuedCommand {
            command: EncodedCommand::encode(&Envelope::leader(command)).expect("it is small"),
            origin,
            glued: false,
        }
    }

    fn heavy(origin: u32, items: usize) -> QueuedCommand<u32> {
        let entry = DueEntry {
            key: DueKey::new(Timestamp::EPOCH, Timestamp::EPOCH),
            tenant: TenantNo(1),
            kind: DueKind::Execution,
            id: "e".repeat(100),
        };
        let items = vec![entry; items];
        let command = ProcessDue { items }.into();
        QueuedCommand {
            command: EncodedCommand::encode(&Envelope::leader(command)).expect("it fits"),
            origin,
            glued: false,
        }
    }

    fn origins(entry: &[QueuedCommand<u32>]) -> Vec<u32> {
        entry.iter().map(|q| q.origin).collect()
    }

    #[test]
    fn urgent_goes_first_and_each_queue_keeps_its_order() {
        let mut command_queues = CommandQueues::default();
        command_queues.push_api(small(10));
        command_queues.push_urgent(small(1));
        command_queues.push_api(small(11));
        command_queues.push_urgent(small(2));
        assert_eq!(origins(&command_queues.compose()), [1, 2, 10, 11]);
        assert!(command_queues.is_empty());
    }

    #[test]
    fn api_commands_keep_their_share_of_a_full_entry() {
        let mut command_queues = CommandQueues::default();
        for n in 0..1_000 {
            command_queues.push_urgent(small(n));
            command_queues.push_api(small(10_000 + n));
        }
        let entry = origins(&command_queues.compose());
        assert_eq!(entry.len(), COMMANDS_MAX);
        assert_eq!(entry.iter().filter(|o| **o >= 10_000).count(), 64);
    }

    #[test]
    fn a_command_over_the_soft_limit_gets_its_own_entry() {
        let mut command_queues = CommandQueues::default();
        command_queues.push_urgent(small(1));
        command_queues.push_urgent(heavy(2, 1_500));
        command_queues.push_urgent(small(3));
        assert_eq!(origins(&command_queues.compose()), [1]);
        assert_eq!(origins(&command_queues.compose()), [2]);
        assert_eq!(origins(&command_queues.compose()), [3]);
    }

    #[test]
    fn weight_closes_an_entry_before_bytes_do() {
        let mut command_queues = CommandQueues::default();
        for n in 0..10 {
            command_queues.push_urgent(heavy(n, 200));
        }
        assert_eq!(origins(&command_queues.compose()), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn paced_commands_are_overtaken_and_their_tenants_take_turns() {
        let mut command_queues = CommandQueues::default();
        for n in (0..6).chain(20..22) {
            let mut queued = small(n);
            queued.command.weight = 200;
            queued.command.pacing = Some(PacingKey::Timers(TenantNo(n / 10)));
            command_queues.push_urgent(queued);
        }
        assert!(!command_queues.should_propose(0));
        command_queues.release_paced(Millis(0));
        command_queues.release_paced(Millis(0));
        assert!(command_queues.should_propose(0) && !command_queues.should_propose(1));
        command_queues.push_urgent(small(10));
        assert_eq!(origins(&command_queues.compose()), [0, 20, 1, 10]);
        command_queues.release_paced(Millis(0));
        assert_eq!(origins(&command_queues.compose()), [21, 2, 3]);
        assert_eq!(command_queues.drain().count(), 2);
    }

    #[test]
    fn a_large_api_command_does_not_wait_until_urgent_commands_stop() {
        let mut command_queues = CommandQueues::default();
        command_queues.push_api(heavy(10, 1_500));
        command_queues.push_api(small(11));
        let entries = [0, 1, 2, 3, 4].map(|n| {
            command_queues.push_urgent(small(n));
            origins(&command_queues.compose())
        });
        assert_eq!(entries.concat(), [0, 1, 2, 10, 3, 4, 11]);
    }

    #[test]
    fn glued_commands_share_an_entry() {
        let mut command_queues = CommandQueues::default();
        for n in 0..4 {
            command_queues.push_urgent(heavy(n, 200));
        }
        command_queues.push_urgent(heavy(4, 200));
        command_queues.push_urgent(QueuedCommand {
            glued: true,
            ..heavy(5, 200)
        });
        assert_eq!(origins(&command_queues.compose()), [0, 1, 2, 3]);
        assert_eq!(origins(&command_queues.compose()), [4, 5]);
    }

    #[test]
    fn what_could_not_be_appended_goes_first_again() {
        let mut command_queues = CommandQueues::default();
        command_queues.push_urgent(small(1));
        let entry = command_queues.compose();
        command_queues.push_urgent(small(2));
        command_queues.put_back(entry);
        assert_eq!(origins(&command_queues.compose()), [1, 2]);
    }

    #[test]
    fn entries_grow_with_the_load() {
        let mut command_queues = CommandQueues::default();
        assert!(!command_queues.should_propose(0));
        command_queues.push_urgent(small(1));
        assert!(command_queues.should_propose(0) && !command_queues.should_propose(1));
        for n in 1..SECOND_ENTRY_MIN as u32 {
            command_queues.push_urgent(small(n));
        }
        assert!(command_queues.should_propose(1) && !command_queues.should_propose(2));
        for n in 0..FURTHER_ENTRY_MIN as u32 {
            command_queues.push_urgent(small(n));
        }
        assert!(command_queues.should_propose(3));
    }
}
