//! Encodes and decodes the command batches in Raft log entries. Every released encoding must stay readable.
//!
//! A batch is a header followed by one frame per command. Each frame has an explicit kind, version and length. So its
//! size is checked before decoding, and an unknown command stops the node instead of being skipped.
//!
//! The header is `format u8, proposed_at i64, term u64, count u32`, and a frame is
//! `kind u16, version u8, len u32, body`, all little-endian. The body is (origin, command struct), encoded as a
//! [record](punctual_base::record) in the header's format. Command structs can gain fields; a new version is needed
//! only when existing fields change their meaning.

use std::borrow::{Borrow, Cow};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::command::purge::PurgeRecord;
use crate::command::{Actor, Command, CommandBatch, Envelope, Idempotency};
#[allow(clippy::wildcard_imports, reason = "the table names them all")]
use crate::command::{
    admin::*, control::*, executions::*, leases::*, operations::*, provider::*, schedules::*,
};
use crate::log::{DeleteLogs, PutLogLimit};
use crate::problem::{AcknowledgeProblem, ReviewProblems};
use crate::restore::{AcknowledgeRestore, ContinueRestore, StepRestore};
use punctual_base::fault::Fault;
use punctual_base::ids::Revision;
use punctual_base::record::{self, Format};
use punctual_base::time::Timestamp;

/// Largest encoded command, in bytes.
pub const COMMAND_MAX: usize = 320 * 1024;
/// Maximum number of commands in a batch, so that each has its own revision. The leader's batches are much smaller.
pub const COMMANDS_MAX: usize = Revision::PLACES as usize;
/// Bytes of a batch's header.
pub const HEADER_LEN: usize = 1 + 8 + 8 + 4;
const FRAME_HEADER_LEN: usize = 2 + 1 + 4;

/// Why a command cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The encoded command is larger than [`COMMAND_MAX`].
    #[error("the write takes {len} bytes in the Raft log; the maximum is {COMMAND_MAX}")]
    TooLarge { len: usize },
    /// Serialization failed.
    #[error("the command cannot be encoded: {0}")]
    Invalid(String),
}

#[derive(Serialize, Deserialize)]
struct Origin<'a> {
    actor: Cow<'a, Actor>,
    reason: Cow<'a, Option<String>>,
    request_id: Cow<'a, Option<String>>,
    received_at: Option<Timestamp>,
    idempotency: Option<Idempotency>,
}

/// One encoded command: a frame, ready to be put into a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    bytes: Vec<u8>,
    level: u16,
}

impl Frame {
    /// Encodes `envelope`.
    ///
    /// # Errors
    /// [`EncodeError::TooLarge`] over [`COMMAND_MAX`] bytes.
    pub fn encode(envelope: &Envelope) -> Result<Self, EncodeError> {
        let origin = Origin {
            actor: Cow::Borrowed(&envelope.actor),
            reason: Cow::Borrowed(&envelope.reason),
            request_id: Cow::Borrowed(&envelope.request_id),
            received_at: envelope.received_at,
            idempotency: envelope.idempotency,
        };
        encode_command(&origin, &envelope.command)
    }

    /// The frame's size in bytes, including its header.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Always false, because a frame has a header.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The data version (feature level) that a node must support to decode this command (see [`record`]).
    #[must_use]
    pub const fn level(&self) -> u16 {
        self.level
    }
}

/// Joins encoded commands into a batch.
#[must_use]
pub fn join<F: Borrow<Frame>>(proposed_at: Timestamp, term: u64, frames: &[F]) -> Bytes {
    let size: usize = frames.iter().map(|frame| frame.borrow().len()).sum();
    let mut out = Vec::with_capacity(HEADER_LEN + size);
    out.push(record::FORMAT);
    out.extend_from_slice(&proposed_at.millis().to_le_bytes());
    out.extend_from_slice(&term.to_le_bytes());
    out.extend_from_slice(
        &u32::try_from(frames.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes(),
    );
    for frame in frames {
        out.extend_from_slice(&frame.borrow().bytes);
    }
    Bytes::from(out)
}

/// Encodes a whole batch.
///
/// # Errors
/// As [`Frame::encode`].
pub fn encode(batch: &CommandBatch) -> Result<Bytes, EncodeError> {
    let frames: Result<Vec<_>, _> = batch.commands.iter().map(Frame::encode).collect();
    Ok(join(batch.proposed_at, batch.term, &frames?))
}

/// Decodes a batch.
///
/// # Errors
/// [`Fault::UnknownFormat`] for a format, kind or version of a newer build; [`Fault::Corrupt`] for anything else.
pub fn decode(bytes: &[u8]) -> Result<CommandBatch, Fault> {
    let mut reader = ByteReader(bytes);
    let format = Format::from_byte(reader.array::<1>()?[0], "batch")?;
    let proposed_at = Timestamp::from_millis(i64::from_le_bytes(reader.array()?));
    let term = u64::from_le_bytes(reader.array()?);
    let count = u32::from_le_bytes(reader.array()?) as usize;
    if count > COMMANDS_MAX.min(bytes.len() / FRAME_HEADER_LEN) {
        return Err(Fault::corrupt(format!(
            "a Raft log entry of {} bytes is too short for the {count} commands that it declares",
            bytes.len()
        )));
    }
    let mut commands = Vec::with_capacity(count);
    for _ in 0..count {
        let kind = u16::from_le_bytes(reader.array()?);
        let version = reader.array::<1>()?[0];
        let len = u32::from_le_bytes(reader.array()?) as usize;
        let body = reader.take(len)?;
        commands.push(decode_command(kind, version, format, body)?);
    }
    if !reader.0.is_empty() {
        return Err(Fault::corrupt(format!(
            "a Raft log entry has {} unexpected bytes after its last command",
            reader.0.len()
        )));
    }
    Ok(CommandBatch {
        proposed_at,
        term,
        commands,
    })
}

struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        let (head, rest) = self
            .0
            .split_at_checked(len)
            .ok_or_else(|| Fault::corrupt("a Raft log entry ends in the middle of a command"))?;
        self.0 = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        self.take(N)?
            .try_into()
            .map_err(|_| Fault::corrupt("a Raft log entry ends in the middle of a command"))
    }
}

fn write_frame<T: Serialize>(
    kind: u16,
    version: u8,
    origin: &Origin<'_>,
    body: &T,
) -> Result<Frame, EncodeError> {
    let mut out = Vec::with_capacity(256);
    out.extend_from_slice(&kind.to_le_bytes());
    out.push(version);
    out.extend_from_slice(&[0; 4]);
    let level = record::encode(&(origin, body), &mut out)
        .map_err(|e| EncodeError::Invalid(e.to_string()))?;
    if out.len() > COMMAND_MAX {
        return Err(EncodeError::TooLarge { len: out.len() });
    }
    let len = u32::try_from(out.len() - FRAME_HEADER_LEN).unwrap_or(u32::MAX);
    out[3..FRAME_HEADER_LEN].copy_from_slice(&len.to_le_bytes());
    Ok(Frame { bytes: out, level })
}

fn read_body<T: DeserializeOwned>(
    format: Format,
    body: &[u8],
    kind: u16,
) -> Result<(Origin<'static>, T), Fault> {
    record::decode(format, body).map_err(|e| e.into_fault(&format!("command kind {kind}")))
}

/// The table of all commands, for code that dispatches over them. `commands!(with)` calls the macro `with` with one
/// line per command.
///
/// A line has the command's kind number and version, which never change, followed by its enum variant and struct.
#[macro_export]
macro_rules! commands {
    ($with:ident) => {
        $with! {
            1, 1: Admin(AdminCommand::TakeOffice(TakeOffice));
            130, 1: Admin(AdminCommand::CorrectClock(CorrectClock));
            2, 1: Admin(AdminCommand::AdvanceWatermarks(AdvanceWatermarks));
            3, 1: Admin(AdminCommand::AdvanceRetention(AdvanceRetention));
            4, 1: Admin(AdminCommand::PutTenant(PutTenant));
            110, 1: Admin(AdminCommand::DeleteTenant(DeleteTenant));
            111, 1: Admin(AdminCommand::PutFeed(PutFeed));
            5, 1: Admin(AdminCommand::PutQueue(PutQueue));
            6, 1: Admin(AdminCommand::DeleteQueue(DeleteQueue));
            150, 1: Admin(AdminCommand::PutDeadLetterLimit(PutDeadLetterLimit));
            151, 1: Admin(AdminCommand::MaintainDeadLetters(MaintainDeadLetters));
            240, 1: Admin(AdminCommand::PutLogLimit(PutLogLimit));
            241, 1: Admin(AdminCommand::DeleteLogs(DeleteLogs));
            230, 1: Admin(AdminCommand::PutIndexedLabels(PutIndexedLabels));
            231, 1: Admin(AdminCommand::AdvanceLabelIndex(AdvanceLabelIndex));
            7, 1: Admin(AdminCommand::PutKey(PutKey));
            120, 1: Admin(AdminCommand::PromoteParked(PromoteParked));
            121, 1: Admin(AdminCommand::PutThrottle(PutThrottle));
            8, 1: Admin(AdminCommand::SetPause(SetPause));
            9, 1: Admin(AdminCommand::PutSettings(PutSettings));
            10, 1: Admin(AdminCommand::RaiseLevel(RaiseLevel));
            12, 1: Admin(AdminCommand::PutToken(PutToken));
            13, 1: Admin(AdminCommand::RevokeToken(RevokeToken));
            14, 1: Admin(AdminCommand::NoteAccess(NoteAccess));
            190, 1: Admin(AdminCommand::RecordMembers(RecordMembers));
            281, 1: Admin(AdminCommand::PermitRepair(PermitRepair));
            191, 1: Admin(AdminCommand::RecordBackup(RecordBackup));
            199, 1: Admin(AdminCommand::ExpectBackups(ExpectBackups));
            284, 1: Admin(AdminCommand::ContinueRestore(ContinueRestore));
            285, 1: Admin(AdminCommand::StepRestore(StepRestore));
            291, 1: Admin(AdminCommand::AcknowledgeRestore(AcknowledgeRestore));
            289, 1: Admin(AdminCommand::RequestBackup(RequestBackup));
            290, 1: Admin(AdminCommand::ConfirmUploadsOff(ConfirmUploadsOff));
            192, 1: Admin(AdminCommand::PutStateLimits(PutStateLimits));
            193, 1: Admin(AdminCommand::PurgeRecord(PurgeRecord));
            194, 1: Admin(AdminCommand::StartWriteEpoch(StartWriteEpoch));
            18, 1: Admin(AdminCommand::PutBrake(PutBrake));
            180, 1: Admin(AdminCommand::PutChannel(PutChannel));
            181, 1: Admin(AdminCommand::PutSubscription(PutSubscription));
            252, 1: Admin(AdminCommand::SetMute(SetMute));
            20, 1: Schedule(ScheduleCommand::Put(PutSchedule));
            280, 1: Schedule(ScheduleCommand::Create(CreateSchedules));
            21, 1: Schedule(ScheduleCommand::Delete(DeleteSchedule));
            22, 1: Schedule(ScheduleCommand::Pause(PauseSchedule));
            23, 1: Schedule(ScheduleCommand::Resume(ResumeSchedule));
            131, 1: Schedule(ScheduleCommand::Retime(RetimeSchedule));
            24, 1: Schedule(ScheduleCommand::Trigger(TriggerSchedule));
            25, 1: Schedule(ScheduleCommand::Fire(FireOccurrences));
            26, 1: Schedule(ScheduleCommand::Remove(RemoveSchedule));
            100, 1: Schedule(ScheduleCommand::PutCalendar(PutCalendar));
            101, 1: Schedule(ScheduleCommand::PutZones(PutZones));
            102, 1: Schedule(ScheduleCommand::Replan(ReplanSchedules));
            40, 1: Execution(ExecutionCommand::Submit(SubmitExecution));
            41, 1: Execution(ExecutionCommand::Cancel(CancelExecution));
            42, 1: Execution(ExecutionCommand::Delete(DeleteExecution));
            43, 1: Execution(ExecutionCommand::ProcessDue(ProcessDue));
            44, 1: Execution(ExecutionCommand::Replay(ReplayExecution));
            45, 1: Execution(ExecutionCommand::Reschedule(RescheduleExecution));
            46, 1: Execution(ExecutionCommand::CreateBatch(CreateBatch));
            47, 1: Execution(ExecutionCommand::SteerBatch(SteerBatch));
            250, 1: Admin(AdminCommand::NoteHosts(NoteHosts));
            251, 1: Admin(AdminCommand::RetireHost(RetireHost));
            203, 1: Admin(AdminCommand::RestrictQueue(RestrictQueue));
            270, 1: Admin(AdminCommand::AcknowledgeProblem(AcknowledgeProblem));
            271, 1: Admin(AdminCommand::ReviewProblems(ReviewProblems));
            60, 1: Lease(LeaseCommand::Grant(GrantLeases));
            61, 1: Lease(LeaseCommand::Report(ReportLeases));
            62, 1: Lease(LeaseCommand::Expire(ExpireLeases));
            63, 1: Lease(LeaseCommand::Revoke(RevokeLeases));
            140, 1: Control(ControlCommand::PutPlan(PutPlan));
            141, 1: Control(ControlCommand::PutPart(PutPlanPart));
            142, 1: Control(ControlCommand::Review(ReviewPlan));
            143, 1: Control(ControlCommand::Step(StepPlan));
            144, 1: Control(ControlCommand::Force(ForceWrite));
            145, 1: Admin(AdminCommand::EndHolds(EndHolds));
            146, 1: Control(ControlCommand::ReportStep(ReportStep));
            147, 1: Control(ControlCommand::RecordScan(RecordScan));
            148, 1: Control(ControlCommand::Steer(SteerResource));
            80, 1: Operation(OperationCommand::Create(CreateOperation));
            81, 1: Operation(OperationCommand::Steer(SteerOperation));
            82, 1: Operation(OperationCommand::Step(StepOperation));
        }
    };
}

macro_rules! kinds {
    ($($kind:literal, $version:literal: $area:ident($enum:ident::$variant:ident($body:ident));)*) => {
        /// The kind numbers of all commands.
        pub const KINDS: &[u16] = &[$($kind),*];

        fn encode_command(origin: &Origin<'_>, command: &Command) -> Result<Frame, EncodeError> {
            match command {
                $(Command::$area($enum::$variant(body)) => write_frame($kind, $version, origin, body),)*
            }
        }

        fn decode_command(
            kind: u16,
            version: u8,
            format: Format,
            body: &[u8],
        ) -> Result<Envelope, Fault> {
            match (kind, version) {
                $(($kind, $version) => {
                    let (origin, body) = read_body::<$body>(format, body, kind)?;
                    Ok(envelope(origin, body.into()))
                })*
                _ => Err(Fault::UnknownFormat(format!("command kind {kind} version {version}"))),
            }
        }

        /// Generates a command of `kind` with random content; `None` for an unknown kind.
        #[cfg(feature = "testing")]
        pub fn sample(kind: u16, sampler: &mut record::testing::Sampler) -> Option<Envelope> {
            match kind {
                $($kind => {
                    let (origin, body): (_, $body) = sampler.value().ok()?;
                    Some(envelope(origin, body.into()))
                })*
                _ => None,
            }
        }

        $(impl From<$body> for Command {
            fn from(body: $body) -> Self {
                Self::$area($enum::$variant(body.into()))
            }
        })*
    };
}

commands!(kinds);

fn envelope(origin: Origin<'_>, command: Command) -> Envelope {
    Envelope {
        actor: origin.actor.into_owned(),
        reason: origin.reason.into_owned(),
        request_id: origin.request_id.into_owned(),
        received_at: origin.received_at,
        idempotency: origin.idempotency,
        command,
    }
}
