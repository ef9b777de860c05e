//! Exports the API objects that gain fields from release to release, each with all its fields.
//!
//! They are `#[non_exhaustive]`: start from `default()` or from a response, and assign the fields that you need. The
//! types with the same names at the crate's root are frozen copies from earlier releases, and lack the newer fields.

pub use crate::activity::{HourActivity, RecentActivity, ScheduleActivity};
pub use crate::audit::AuditRecord;
pub use crate::calendar::{Calendar, CalendarStatus};
pub use crate::cluster::{Cluster, Member};
pub use crate::dead_letters::DeadLetterResults;
pub use crate::deadline::Deadline;
pub use crate::drift::{ControlSummary, ResourceHealth};
pub use crate::execution::Execution;
pub use crate::forecast::{Forecast, ForecastBurst};
pub use crate::keyed_submit::{SubmitBatch, SubmitBatchResult, SubmitResult};
pub use crate::lease::{
    Claim, ClaimResult, CompleteLeases, FailLeases, Lease, ReleaseLeases, ReportLeases,
};
pub use crate::operation::{Backfill, CreateOperation, Operation, ScheduleChanges};
pub use crate::overview::{DifferingSettings, Overview};
pub use crate::plan::Plan;
pub use crate::plan_policy::{PolicyRules, PolicyScope, PolicySpec, PolicyVersion, TestPolicy};
pub use crate::problems::{AcknowledgeProblems, AcknowledgedProblems};
pub use crate::problems::{NextStepPart, OpenProblem, OpenProblems};
pub use crate::provider::{ProviderJob, ScanReport, StepReport};
pub use crate::queue::{Queue, QueueStats};
pub use crate::rerun::{LostRun, RerunProblem, RerunResult};
pub use crate::restore::{
    ContinueRestore, MissedRuns, RestoreStatus, RestoredWork, UnfinishedChange, UnfinishedJobs,
};
pub use crate::schedule::{
    Generation, OccurrenceRecord, ResumeResult, Schedule, ScheduleBatch, ScheduleStatus,
    TriggerSchedule,
};
pub use crate::token::{CreateToken, NewToken, RotateToken, Token, TokenGrant};
pub use crate::worker::Worker;
