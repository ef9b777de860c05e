//! Queues commands at two priorities and batches them into log entries, which grow with the load.
//!
//! Invariants:
//! 1. Each queue is first in, first out. Urgent commands (firing, leases) go first, but a quarter of every entry is
//!    reserved for waiting API commands, so that neither queue starves.
//! 2. An entry holds at most [`COMMANDS_MAX`] commands, [`BYTES_SOFT`] bytes and [`WEIGHT_MAX`] items of work. A larger
//!    command gets its own entry. A `glued` command always shares the previous command's entry.
//! 3. Entries get their results in the order in which they were proposed.
//! 4. Paced commands (timers and firings of large jobs) join the urgent queue a few at a time, so that grants
//!    and reports do not wait for all of them.

use std::collections::VecDeque;

use crate::batch_delay::BatchDelay;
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
    /// Estimated cost of applying the command, from [`punctual_state::apply::weight`] and [`crate::row_weight`].
    pub weight: usize,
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
            weight: punctual_state::apply::weight(&envelope.command),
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
    paced: VecDeque<QueuedCommand<O>>,
    /// Number of urgent commands up to the last one that came from `paced`.
    until_paced: usize,
    bytes: usize,
    pub(crate) batch_delay: BatchDelay,
}

impl<O> Default for CommandQueues<O> {
    fn default() -> Self {
        Self {
            urgent: VecDeque::new(),
            api: VecDeque::new(),
            paced: VecDeque::new(),
            until_paced: 0,
            bytes: 0,
            batch_delay: BatchDelay::default(),
        }
    }
}

#[derive(Clone, Copy)]
struct LogEntryBudget {
    commands: usize,
    bytes: usize,
    weight: usize,
}

impl<O> CommandQueues<O> {
    /// Queues a command at high priority.
    pub fn push_urgent(&mut self, queued: QueuedCommand<O>) {
        self.bytes += queued.command.frame.len();
        self.urgent.push_back(queued);
    }

    /// Makes the newest urgent command heavier.
    pub(crate) fn add_urgent_weight(&mut self, weight: usize) {
        if let Some(queued) = self.urgent.back_mut() {
            queued.command.weight += weight;
        }
    }

    /// Lets later urgent commands overtake the newest one, unless they are paced too.
    pub(crate) fn pace_newest(&mut self) {
        self.paced.extend(self.urgent.pop_back());
    }

    pub(crate) fn is_pacing(&self) -> bool {
        !self.paced.is_empty()
    }

    fn release_paced(&mut self) {
        if self.until_paced > 0 {
            return;
        }
        let mut weight = 0;
        while weight < WEIGHT_MAX / 2
            && let Some(queued) = self.paced.pop_front()
        {
            weight += queued.command.weight;
            self.urgent.push_back(queued);
            self.until_paced = self.urgent.len();
        }
    }

    /// Queues a command at the lower priority of API requests.
    pub fn push_api(&mut self, queued: QueuedCommand<O>) {
        self.bytes += queued.command.frame.len();
        self.api.push_back(queued);
    }

    /// Puts the commands of an entry that could not be appended back at the front of the queue.
    pub fn put_back(&mut self, entry: Vec<QueuedCommand<O>>) {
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
        self.urgent.len() + self.api.len() + self.paced.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether to propose an entry now, with `under_way` entries already in flight. With none in flight, one command is
    /// enough. Otherwise waits until enough commands are queued, so that each Raft entry carries more under load.
    #[must_use]
    pub fn should_propose(&self, under_way: usize, max: usize) -> bool {
        if self.is_empty() || under_way >= max {
            return false;
        }
        let enough = match under_way {
            0 => return true,
            1 => SECOND_ENTRY_MIN,
            _ => FURTHER_ENTRY_MIN,
        };
        self.len() - self.paced.len() >= enough || self.bytes >= BYTES_SOFT / 2
    }

    /// Takes the commands of the next entry.
    pub fn compose(&mut self) -> Vec<QueuedCommand<O>> {
        self.release_paced();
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
        let used = take(&mut self.urgent, urgent, &mut entry);
        self.until_paced = self
            .until_paced
            .saturating_sub(used.commands)
            .min(self.urgent.len());
        let space_left = LogEntryBudget {
            commands: all.commands.saturating_sub(used.commands),
            bytes: all.bytes.saturating_sub(used.bytes),
            weight: all.weight.saturating_sub(used.weight),
        };
        take(&mut self.api, space_left, &mut entry);
        let bytes: usize = entry.iter().map(|q| q.command.frame.len()).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
        entry
    }

    /// Removes and returns all queued commands, so that they can be rejected.
    pub fn drain(&mut self) -> impl Iterator<Item = QueuedCommand<O>> + use<O> {
        (self.bytes, self.until_paced) = (0, 0);
        self.urgent.append(&mut self.paced);
        let urgent = std::mem::take(&mut self.urgent);
        urgent.into_iter().chain(std::mem::take(&mut self.api))
    }
}

/// Moves as many commands as fit from the front of a queue into `entry`. An entry's first command always fits.
fn take<O>(
    priority: &mut VecDeque<QueuedCommand<O>>,
    space_left: LogEntryBudget,
    entry: &mut Vec<QueuedCommand<O>>,
) -> LogEntryBudget {
    let mut used = LogEntryBudget {
        commands: 0,
        bytes: 0,
        weight: 0,
    };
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
    fn paced_commands_are_overtaken_but_keep_their_order_and_need_no_other_traffic() {
        let mut command_queues = CommandQueues::default();
        for n in 0..7 {
            command_queues.push_urgent(small(n));
            command_queues.add_urgent_weight(200);
            command_queues.pace_newest();
        }
        assert!(command_queues.should_propose(0, 4) && !command_queues.should_propose(1, 4));
        assert_eq!(origins(&command_queues.compose()), [0, 1, 2]);
        command_queues.push_urgent(small(10));
        assert_eq!(origins(&command_queues.compose()), [10, 3, 4, 5]);
        assert_eq!(command_queues.drain().count(), 1);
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
        assert!(!command_queues.should_propose(0, 4));
        command_queues.push_urgent(small(1));
        assert!(command_queues.should_propose(0, 4) && !command_queues.should_propose(1, 4));
        for n in 1..SECOND_ENTRY_MIN as u32 {
            command_queues.push_urgent(small(n));
        }
        assert!(command_queues.should_propose(1, 4) && !command_queues.should_propose(2, 4));
        for n in 0..FURTHER_ENTRY_MIN as u32 {
            command_queues.push_urgent(small(n));
        }
        assert!(command_queues.should_propose(3, 4));
        assert!(!command_queues.should_propose(4, 4));
    }
}
