//! Defines the causes of problems. The API and the metrics show their strings.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::words::{Values, words};

words! {
    /// Why something needs attention. Managed resources and plans use their own state as the cause.
    enum ProblemCause {
        /// A job failed permanently.
        Failed: "failed",
        /// A job keeps failing, and has attempts left.
        Retrying: "retrying",
        /// An attempt takes much longer than usual.
        Hung: "hung",
        /// A run did not start within its start timeout.
        Expired: "expired",
        /// A user cancelled a scheduled run.
        Cancelled: "cancelled",
        /// A host did not start its job of a run on every host.
        MissedHost: "missed_host",
        /// A run was rescheduled or given back, and is late.
        Postponed: "postponed",
        /// No connected worker can run a job.
        NoWorker: "no_worker",
        /// The workers do not keep up with a queue.
        Backlog: "backlog",
        /// A limit stops jobs, or lets them fall behind.
        Limit: "limit",
        /// A circuit breaker holds jobs back.
        Breaker: "brake",
        /// A pause without an end time holds work back.
        Paused: "paused",
        /// The tenant may not use the queue.
        NotAllowed: "not_allowed",
        /// A full quota made a schedule skip a run.
        Quota: "quota",
        /// The misfire policy dropped a run.
        Misfire: "misfire",
        /// A parent schedule did not succeed.
        Parent: "parent",
        /// The overlap policy keeps dropping runs.
        Overlap: "overlap",
        /// Calendars leave a schedule no time to run.
        Calendar: "calendar",
        /// A schedule reached `pause_after_failures`.
        PausedItself: "paused_itself",
        /// A schedule reached `not_succeeded_within`, or the leader fires late.
        Late: "late",
        /// A completed schedule was removed while it had a problem.
        Removed: "removed",
        /// A part of the memory budget is used up.
        Memory: "memory",
        /// There are more problems than can be listed.
        TooMany: "too_many",
        /// A channel cannot deliver.
        Channel: "channel",
        /// A batch cannot submit its next job.
        Blocked: "blocked",
        /// Several machines use one host name.
        Host: "host",
        /// No other node confirms the leader's clock.
        Clock: "clock",
        /// The latest scheduled backup failed.
        Backup: "backup",
        /// A node's disk is nearly full.
        Disk: "disk",
        /// A node's certificate expires soon.
        Certificate: "certificate",
        /// The leader's disk is behind with compaction.
        Compaction: "compaction",
        /// A node does not respond.
        Away: "away",
        /// A node lacks many log entries.
        Behind: "behind",
        /// The cluster has no address at which other machines can reach a member.
        Address: "address",
        /// The active time zone data is older than the leader's bundled data, or over a year old.
        Tzdata: "tzdata",
        /// A token that is in use expires soon, or has just expired.
        Token: "token",
        /// A calendar's list of dates ends soon, or has ended.
        Holidays: "holidays",
        /// A sequence is blocked: its later executions wait until a dead letter is replayed or discarded.
        SequenceHeld: "sequence_held",
        /// Another copy of the cluster is running.
        OtherCopy: "other_copy",
    }
}
