"""The endpoints of the API for asyncio. Written by clients/generate: do not edit."""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Optional

from .calls import (
    AddMember,
    AdvanceClock,
    AppendLogs,
    AppendLogsResult,
    AuditLinkPage,
    AuditRecordPage,
    Backfill,
    BackupStatus,
    Brake,
    BrakePage,
    Calendar,
    CalendarPage,
    Cancel,
    CancelResult,
    Channel,
    ChannelPage,
    ChannelTest,
    Claim,
    ClaimResult,
    ClockNow,
    Cluster,
    CompleteLeases,
    ControlSummary,
    CreateOperation,
    CreatePlan,
    CreateRollback,
    CreateToken,
    DeadLetterChoice,
    DeadLetterGroups,
    DeadLetterLimit,
    DeadLetterResults,
    ExchangeJwt,
    Execution,
    ExecutionPage,
    Explanation,
    FailLeases,
    Feed,
    FeedEvents,
    FixDrift,
    Forecast,
    GenerationPage,
    IndexedLabels,
    KeyLimits,
    KeyLimitsPage,
    KindPause,
    KindPausePage,
    LeaderClock,
    Limits,
    LogLimit,
    LogPage,
    Member,
    NewToken,
    NextOccurrences,
    Notify,
    OccurrenceRecordPage,
    Operation,
    OperationPage,
    OperationRecordPage,
    Overview,
    Pause,
    PauseSchedule,
    Plan,
    PlanChangePage,
    PlanDecision,
    PlanPage,
    PolicyVersionPage,
    Preview,
    PreviewResult,
    ProviderInstancePage,
    ProviderJobPage,
    PutTzdata,
    Queue,
    QueuePage,
    QueueStats,
    RedeemCode,
    ReleaseLeases,
    RenewLeases,
    Replay,
    ReportLeases,
    ReportResults,
    Reschedule,
    ResourceHealth,
    ResourceHealthPage,
    ResourceSpec,
    ResourceSpecPage,
    ResumeResult,
    ResumeSchedule,
    RetryNow,
    RetryPreview,
    RetryPreviewResult,
    RevokeLeases,
    RevokeResult,
    RotateToken,
    ScanAnswer,
    ScanReport,
    Schedule,
    ScheduleBatch,
    ScheduleBatchResult,
    ScheduleDays,
    SchedulePage,
    SchedulePatch,
    SignedOff,
    SsoProvider,
    SteerOperation,
    SteerResource,
    StepAnswer,
    StepReport,
    SubmitBatch,
    SubmitBatchResult,
    SubmitExecution,
    Tenant,
    TenantPage,
    TenantUsage,
    TestPolicy,
    TestedPlans,
    Throttle,
    ThrottlePage,
    Token,
    TokenPage,
    TransferLeadership,
    Transferred,
    TriggerResult,
    TriggerSchedule,
    Tzdata,
    UpcomingOccurrences,
    Worker,
    WorkerPage,
    _part,
)


class AsyncCalls:
    """Every endpoint of the API. `AsyncClient` sends the requests."""

    async def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
    ) -> Any:
        raise NotImplementedError

    async def list_audit(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        tenant: str | None = None,
        object: str | None = None,
        id: str | None = None,
        since: str | None = None,
        until: str | None = None,
    ) -> AuditRecordPage:
        """Lists audit records, newest first. Records are kept for 90 days."""
        return await self.call(
            "GET",
            "/v1/audit",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "tenant": tenant,
                "object": object,
                "id": id,
                "since": since,
                "until": until,
            },
        )

    async def list_audit_chain(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> AuditLinkPage:
        """Lists the audit log's hash chain with its records, oldest link first. The responding node verifies it."""
        return await self.call(
            "GET",
            "/v1/audit/chain",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_brakes(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> BrakePage:
        """Lists the circuit breakers that are not off."""
        return await self.call(
            "GET",
            "/v1/brakes",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def get_cluster(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Cluster:
        """Shows the cluster's status as the responding node sees it."""
        return await self.call("GET", "/v1/cluster", query={"consistency": consistency, "min_index": min_index})

    async def get_backup_status(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> BackupStatus:
        """Shows the last good scheduled backup, and why the latest attempt failed."""
        return await self.call(
            "GET",
            "/v1/cluster/backup/status",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def add_member(self, body: AddMember, *, dry_run: bool | None = None) -> Member:
        """Adds an empty node to the cluster, and responds when it has become a voter."""
        return await self.call("POST", "/v1/cluster/members", body, query={"dry_run": dry_run})

    async def remove_member(self, node: str, *, dry_run: bool | None = None) -> None:
        """Removes a node, dead or alive; its id is never used again."""
        return await self.call("POST", f"/v1/cluster/members/{_part(node)}:remove", query={"dry_run": dry_run})

    async def get_cluster_throttle(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return await self.call(
            "GET",
            "/v1/cluster/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_cluster_throttle(
        self,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return await self.call(
            "PUT",
            "/v1/cluster/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def accept_clock(self, *, dry_run: bool | None = None) -> LeaderClock:
        """Accepts the leader's current wall clock, and responds when cluster time follows it."""
        return await self.call("POST", "/v1/cluster:accept-clock", query={"dry_run": dry_run})

    async def pause_cluster(
        self,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Cluster:
        """Pauses the cluster: no schedule fires and no lease is granted until it is resumed."""
        return await self.call(
            "POST",
            "/v1/cluster:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_cluster(
        self,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Cluster:
        """Resumes firing schedules and granting leases."""
        return await self.call(
            "POST",
            "/v1/cluster:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def take_snapshot(self, *, dry_run: bool | None = None) -> None:
        """Takes a snapshot on the responding node and purges its log."""
        return await self.call("POST", "/v1/cluster:snapshot", query={"dry_run": dry_run})

    async def transfer_leadership(
        self,
        body: TransferLeadership | None = None,
        *,
        dry_run: bool | None = None,
    ) -> Transferred:
        """Hands leadership to another voter."""
        return await self.call("POST", "/v1/cluster:transfer-leadership", body, query={"dry_run": dry_run})

    async def advance_clock(self, body: AdvanceClock, *, dry_run: bool | None = None) -> ClockNow:
        """Advances the clock of `serve --dev --clock manual`. Responds when everything that became due has been
        processed, or after 10 s (50 s with `until_idle`).
        """
        return await self.call("POST", "/v1/dev/clock:advance", body, query={"dry_run": dry_run})

    async def list_drift(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
        provider: str | None = None,
        sync: str | None = None,
    ) -> ResourceHealthPage:
        """Lists the health of resources."""
        return await self.call(
            "GET",
            "/v1/drift",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
                "provider": provider,
                "sync": sync,
            },
        )

    async def fix_drift(self, body: FixDrift, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Creates a plan that repairs the drifted and failed resources of a collection. Quarantined resources are left
        out.
        """
        return await self.call("POST", "/v1/drift:fix", body, query={"dry_run": dry_run, "reason": reason})

    async def get_control_summary(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ControlSummary:
        """Counts drift, operations and plans that wait."""
        return await self.call("GET", "/v1/drift:summary", query={"consistency": consistency, "min_index": min_index})

    async def poll_events(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        after: str | None = None,
        tenant: str | None = None,
        action: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        page_size: int | None = None,
        wait_ms: int | None = None,
    ) -> FeedEvents:
        """Reads the next changes, in order, or waits for one."""
        return await self.call(
            "GET",
            "/v1/events:poll",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "after": after,
                "tenant": tenant,
                "action": action,
                "queue": queue,
                "kind": kind,
                "page_size": page_size,
                "wait_ms": wait_ms,
            },
        )

    async def get_feed(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Feed:
        """Whether the change feed is on, and its retention."""
        return await self.call("GET", "/v1/feed", query={"consistency": consistency, "min_index": min_index})

    async def put_feed(
        self,
        body: Feed,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Feed:
        """Turns the change feed on or off, or sets its retention."""
        return await self.call(
            "PUT",
            "/v1/feed",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_forecast(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        start: str | None = None,
        minutes: int | None = None,
        tenant: str | None = None,
        queue: str | None = None,
    ) -> Forecast:
        """Forecasts occurrences per minute. With many schedules, the result is estimated from a sample."""
        return await self.call(
            "GET",
            "/v1/forecast",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "start": start,
                "minutes": minutes,
                "tenant": tenant,
                "queue": queue,
            },
        )

    async def list_paused_kinds(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> KindPausePage:
        """Lists the kinds that are paused, by name."""
        return await self.call(
            "GET",
            "/v1/kinds",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def get_kind_brake(
        self,
        kind: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return await self.call(
            "GET",
            f"/v1/kinds/{_part(kind)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_kind_brake(
        self,
        kind: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return await self.call(
            "PUT",
            f"/v1/kinds/{_part(kind)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_kind_throttle(
        self,
        kind: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return await self.call(
            "GET",
            f"/v1/kinds/{_part(kind)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_kind_throttle(
        self,
        kind: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return await self.call(
            "PUT",
            f"/v1/kinds/{_part(kind)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def pause_kind(
        self,
        kind: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KindPause:
        """Pauses a kind: none of its executions is leased, in any queue or tenant, until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/kinds/{_part(kind)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_kind(
        self,
        kind: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KindPause:
        """Grants it again."""
        return await self.call(
            "POST",
            f"/v1/kinds/{_part(kind)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def claim(self, body: Claim, *, dry_run: bool | None = None) -> ClaimResult:
        """Claims work from several queues, in order of preference."""
        return await self.call("POST", "/v1/leases:claim", body, query={"dry_run": dry_run})

    async def complete_leases(self, body: CompleteLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports success."""
        return await self.call("POST", "/v1/leases:complete", body, query={"dry_run": dry_run})

    async def fail_leases(self, body: FailLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports failure."""
        return await self.call("POST", "/v1/leases:fail", body, query={"dry_run": dry_run})

    async def append_logs(self, body: AppendLogs, *, dry_run: bool | None = None) -> AppendLogsResult:
        """Appends output to the logs of running jobs. It does not renew their leases."""
        return await self.call("POST", "/v1/leases:log", body, query={"dry_run": dry_run})

    async def release_leases(self, body: ReleaseLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Releases leases without using an attempt."""
        return await self.call("POST", "/v1/leases:release", body, query={"dry_run": dry_run})

    async def renew_leases(self, body: RenewLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Renews leases."""
        return await self.call("POST", "/v1/leases:renew", body, query={"dry_run": dry_run})

    async def report_leases(self, body: ReportLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports completions, failures and releases together."""
        return await self.call("POST", "/v1/leases:report", body, query={"dry_run": dry_run})

    async def revoke_leases(
        self,
        body: RevokeLeases,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> RevokeResult:
        """Revokes leases at an operator's request; each counts as a lease loss."""
        return await self.call("POST", "/v1/leases:revoke", body, query={"dry_run": dry_run, "reason": reason})

    async def get_limits(self) -> Limits:
        """Lists all limits and defaults of the API."""
        return await self.call("GET", "/v1/limits")

    async def list_operations(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        tenant: str | None = None,
    ) -> OperationPage:
        """Lists operations, newest first. Finished operations are kept for 30 days."""
        return await self.call(
            "GET",
            "/v1/operations",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "tenant": tenant,
            },
        )

    async def create_operation(
        self,
        body: CreateOperation,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Starts a bulk operation that replays, discards, cancels, pauses, resumes, updates or deletes everything that
        currently matches.
        """
        return await self.call(
            "POST",
            "/v1/operations",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_operation(
        self,
        operation: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Operation:
        """Reads an operation with its progress."""
        return await self.call(
            "GET",
            f"/v1/operations/{_part(operation)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def abort_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Aborts an operation. Changes already made are not undone."""
        return await self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:abort",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def pause_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Pauses an operation until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Resumes an operation where it stopped, with new canaries if it uses them."""
        return await self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_overview(self) -> Overview:
        """Shows problems that need attention, most severe first, and the load and lateness of the last hour."""
        return await self.call("GET", "/v1/overview")

    async def list_plans(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
    ) -> PlanPage:
        """Lists plans, newest first."""
        return await self.call(
            "GET",
            "/v1/plans",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
            },
        )

    async def create_plan(self, body: CreatePlan, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Plans the changes that make a collection match its manifests, and checks them against policies."""
        return await self.call("POST", "/v1/plans", body, query={"dry_run": dry_run, "reason": reason})

    async def get_plan(
        self,
        plan: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Plan:
        """Reads a plan by its id or hash."""
        return await self.call(
            "GET",
            f"/v1/plans/{_part(plan)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def list_plan_changes(
        self,
        plan: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> PlanChangePage:
        """Lists the changes of a plan, in the order in which they are applied."""
        return await self.call(
            "GET",
            f"/v1/plans/{_part(plan)}/changes",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def apply_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Applies changes for up to five seconds. Repeat the request while the status is `applying`."""
        return await self.call(
            "POST",
            f"/v1/plans/{_part(plan)}:apply",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    async def approve_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Adds the caller's approval of the plan's hash."""
        return await self.call(
            "POST",
            f"/v1/plans/{_part(plan)}:approve",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    async def reject_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Rejects a plan until it is reopened, also if its changes are planned again. Changes already applied are not
        undone.
        """
        return await self.call(
            "POST",
            f"/v1/plans/{_part(plan)}:reject",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    async def reopen_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Lifts the rejection of a plan, or lets a plan continue that a failed wave has stopped."""
        return await self.call(
            "POST",
            f"/v1/plans/{_part(plan)}:reopen",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    async def create_rollback(
        self,
        body: CreateRollback,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Creates a plan that restores earlier versions and pins the versions that it replaces."""
        return await self.call("POST", "/v1/plans:rollback", body, query={"dry_run": dry_run, "reason": reason})

    async def list_policies(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> PolicyVersionPage:
        """Lists policies, with versions that take effect later."""
        return await self.call(
            "GET",
            "/v1/policies",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def test_policy(
        self,
        body: TestPolicy,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> TestedPlans:
        """Tests a policy against the latest plans, without storing anything."""
        return await self.call(
            "POST",
            "/v1/policies:test",
            body,
            query={"consistency": consistency, "min_index": min_index},
        )

    async def list_providers(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ProviderInstancePage:
        """Lists providers."""
        return await self.call(
            "GET",
            "/v1/providers",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_unmanaged_jobs(
        self,
        provider: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ProviderJobPage:
        """Lists the jobs without a manifest that the last complete scan found."""
        return await self.call(
            "GET",
            f"/v1/providers/{_part(provider)}/unmanaged",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_queues(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> QueuePage:
        """Lists queues by name."""
        return await self.call(
            "GET",
            "/v1/queues",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def delete_queue(
        self,
        queue: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a queue that has no open executions and that no schedule uses."""
        return await self.call(
            "DELETE",
            f"/v1/queues/{_part(queue)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def get_queue(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Queue:
        """Reads a queue."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_queue(
        self,
        queue: str,
        body: Queue,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Queue:
        """Creates or replaces a queue; equal content changes nothing."""
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    async def get_queue_brake(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_queue_brake(
        self,
        queue: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def put_dead_letter_limit(
        self,
        queue: str,
        body: DeadLetterLimit,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterLimit:
        """Limits the number of dead letters in a queue; `{}` removes the limit. The queue's stats show it."""
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/dead-letter-limit",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def claim_from_queue(self, queue: str, body: Claim, *, dry_run: bool | None = None) -> ClaimResult:
        """Claims work from one queue, waiting for it if necessary."""
        return await self.call("POST", f"/v1/queues/{_part(queue)}/leases:claim", body, query={"dry_run": dry_run})

    async def get_log_limit(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> LogLimit:
        """Reads how much of each attempt's log a queue keeps."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/log-limit",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_log_limit(
        self,
        queue: str,
        body: LogLimit,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> LogLimit:
        """Sets how much of each attempt's log a queue keeps; `{}` restores the default."""
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/log-limit",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_queue_notify(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Notify:
        """Reads the notification settings of a queue."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/notify",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_queue_notify(
        self,
        queue: str,
        body: Notify,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Notify:
        """Names the channels that hear about all jobs in a queue; `{}` removes them. Each job uses its own tenant's
        channels.
        """
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/notify",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def report_scan(self, queue: str, body: ScanReport, *, dry_run: bool | None = None) -> ScanAnswer:
        """Used by a provider's worker to report all of the provider's jobs."""
        return await self.call("POST", f"/v1/queues/{_part(queue)}/scans:report", body, query={"dry_run": dry_run})

    async def request_scan(self, queue: str, *, dry_run: bool | None = None) -> None:
        """Used by a provider's worker to report that jobs have changed. Starts a scan, unless one is already waiting."""
        return await self.call("POST", f"/v1/queues/{_part(queue)}/scans:request", query={"dry_run": dry_run})

    async def queue_stats(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> QueueStats:
        """Shows a queue's depth by state and tenant, and its oldest due time."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/stats",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def report_step(self, queue: str, body: StepReport, *, dry_run: bool | None = None) -> StepAnswer:
        """Used by a provider's worker to report an observation and ask whether to send a change."""
        return await self.call("POST", f"/v1/queues/{_part(queue)}/steps:report", body, query={"dry_run": dry_run})

    async def get_queue_throttle(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return await self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_queue_throttle(
        self,
        queue: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return await self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def explain_queue(self, queue: str) -> Explanation:
        """Explains what a queue's ready executions are waiting for, grouped by their requirements."""
        return await self.call("GET", f"/v1/queues/{_part(queue)}:explain")

    async def pause_queue(
        self,
        queue: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Queue:
        """Pauses a queue: none of its executions is leased until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/queues/{_part(queue)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_queue(
        self,
        queue: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Queue:
        """Resumes a paused queue."""
        return await self.call(
            "POST",
            f"/v1/queues/{_part(queue)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_resources(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
    ) -> ResourceSpecPage:
        """Lists the resources that manifests manage, by kind and name."""
        return await self.call(
            "GET",
            "/v1/resources",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
            },
        )

    async def get_resource(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ResourceSpec:
        """Reads a managed resource, such as `Queue%2Fmail`."""
        return await self.call(
            "GET",
            f"/v1/resources/{_part(resource)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def get_resource_health(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ResourceHealth:
        """Shows whether a resource matches its manifest."""
        return await self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/health",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def list_resource_versions(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ResourceSpecPage:
        """Lists the kept versions of a resource, newest first, also after it was deleted."""
        return await self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/history",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_resource_operations(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> OperationRecordPage:
        """Lists the latest operations of a schedule at a provider, newest first."""
        return await self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/operations",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def accept_drift(self, resource: str, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Creates a plan that makes the job's current state at its provider the desired state."""
        return await self.call(
            "POST",
            f"/v1/resources/{_part(resource)}:accept",
            query={"dry_run": dry_run, "reason": reason},
        )

    async def steer_resource(
        self,
        resource: str,
        body: SteerResource,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ResourceHealth:
        """Observes, repairs or pauses a schedule at a provider, or decides on its operation."""
        return await self.call(
            "POST",
            f"/v1/resources/{_part(resource)}:steer",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def preview_retries(self, body: RetryPreview) -> RetryPreviewResult:
        """Previews the delays of a retry policy."""
        return await self.call("POST", "/v1/retries:preview", body)

    async def preview_schedule(self, body: Preview) -> PreviewResult:
        """Previews a rule without storing it."""
        return await self.call("POST", "/v1/schedules:preview", body)

    async def get_sso(self) -> SsoProvider:
        """Shows where people sign in with OpenID Connect."""
        return await self.call("GET", "/v1/sso")

    async def exchange_jwt(self, body: ExchangeJwt, *, dry_run: bool | None = None) -> NewToken:
        """Exchanges a JWT from a trusted issuer, such as a CI system or Kubernetes, for a short-lived token."""
        return await self.call("POST", "/v1/sso:exchange", body, query={"dry_run": dry_run})

    async def redeem_code(self, body: RedeemCode) -> NewToken:
        """Finishes a person's sign-in: redeems an authorization code for a short-lived token. It has no dry run,
        because a code works only once.
        """
        return await self.call("POST", "/v1/sso:redeem", body)

    async def list_tenants(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> TenantPage:
        """Lists tenants by name."""
        return await self.call(
            "GET",
            "/v1/tenants",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def delete_tenant(
        self,
        tenant: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        hold: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Operation:
        """Pauses and closes a tenant now, and deletes all its data after a hold period. Abort the operation to keep the
        tenant.
        """
        return await self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}",
            query={"dry_run": dry_run, "reason": reason, "hold": hold},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def get_tenant(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Tenant:
        """Reads a tenant."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_tenant(
        self,
        tenant: str,
        body: Tenant,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Tenant:
        """Creates or replaces a tenant; equal content changes nothing."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    async def list_calendars(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> CalendarPage:
        """Lists calendars by name."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def delete_calendar(
        self,
        tenant: str,
        calendar: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a calendar that no schedule uses."""
        return await self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def get_calendar(
        self,
        tenant: str,
        calendar: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Calendar:
        """Reads a calendar."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_calendar(
        self,
        tenant: str,
        calendar: str,
        body: Calendar,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cursor: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Calendar:
        """Creates or replaces a calendar, and recomputes the times of the schedules that use it. A dry run lists the
        times that would change.
        """
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "cursor": cursor, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    async def list_calendar_generations(
        self,
        tenant: str,
        calendar: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> CalendarPage:
        """Lists a calendar's last ten definitions, newest first."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}/generations",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_channels(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ChannelPage:
        """Lists channels by name."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/channels",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def delete_channel(
        self,
        tenant: str,
        channel: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a channel. Jobs that still name it notify only their other channels."""
        return await self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def get_channel(
        self,
        tenant: str,
        channel: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Channel:
        """Reads a channel, and whether it delivers."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_channel(
        self,
        tenant: str,
        channel: str,
        body: Channel,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Channel:
        """Creates or replaces a channel for notifications."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    async def test_channel(
        self,
        tenant: str,
        channel: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ChannelTest:
        """Sends a test message and waits for the result. A dry run sends nothing."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}:test",
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_dead_letters(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        schedule: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        group: str | None = None,
        operation: str | None = None,
        due_from: str | None = None,
        due_to: str | None = None,
        finished_from: str | None = None,
        finished_to: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
    ) -> ExecutionPage:
        """Lists dead letters."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/dead-letters",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "schedule": schedule,
                "queue": queue,
                "kind": kind,
                "label": label,
                "group": group,
                "operation": operation,
                "due_from": due_from,
                "due_to": due_to,
                "finished_from": finished_from,
                "finished_to": finished_to,
                "prefix": prefix,
                "contains": contains,
            },
        )

    async def group_dead_letters(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> DeadLetterGroups:
        """Groups dead letters by error, with each group's count and earliest failure."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/dead-letters/groups",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def discard_dead_letters(
        self,
        tenant: str,
        body: DeadLetterChoice,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterResults:
        """Deletes dead letters: up to 1,000 by id, or all that match."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/dead-letters:discard",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def replay_dead_letters(
        self,
        tenant: str,
        body: DeadLetterChoice,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterResults:
        """Replays dead letters: up to 1,000 by id, or all that match a filter."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/dead-letters:replay",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_executions(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        schedule: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        group: str | None = None,
        operation: str | None = None,
        due_from: str | None = None,
        due_to: str | None = None,
        finished_from: str | None = None,
        finished_to: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
        state: str | None = None,
    ) -> ExecutionPage:
        """Lists executions."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "schedule": schedule,
                "queue": queue,
                "kind": kind,
                "label": label,
                "group": group,
                "operation": operation,
                "due_from": due_from,
                "due_to": due_to,
                "finished_from": finished_from,
                "finished_to": finished_to,
                "prefix": prefix,
                "contains": contains,
                "state": state,
            },
        )

    async def submit_execution(
        self,
        tenant: str,
        body: SubmitExecution,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        keep_latest: bool | None = None,
        idempotency_key: str | None = None,
        prefer: str | None = None,
    ) -> Execution:
        """Submits work, to run now or later."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions",
            body,
            query={"dry_run": dry_run, "reason": reason, "keep_latest": keep_latest},
            headers={"Idempotency-Key": idempotency_key, "Prefer": prefer},
        )

    async def delete_execution(
        self,
        tenant: str,
        execution: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Deletes a final execution from history."""
        return await self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}",
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_execution(
        self,
        tenant: str,
        execution: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        wait_ms: int | None = None,
        view: Literal["basic", "full"] | None = None,
    ) -> Execution:
        """Reads an execution with its attempts, or waits for its result."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}",
            query={"consistency": consistency, "min_index": min_index, "wait_ms": wait_ms, "view": view},
        )

    async def get_execution_logs(
        self,
        tenant: str,
        execution: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        attempt: str | None = None,
        cursor: str | None = None,
        tail_bytes: int | None = None,
        wait_ms: int | None = None,
    ) -> LogPage:
        """Reads a page of an execution's log, or waits for more. The token must be able to see payloads."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}/logs",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "attempt": attempt,
                "cursor": cursor,
                "tail_bytes": tail_bytes,
                "wait_ms": wait_ms,
            },
        )

    async def cancel_execution(
        self,
        tenant: str,
        execution: str,
        body: Cancel | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> CancelResult:
        """Cancels an execution, or asks its worker to stop."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:cancel",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def explain_execution(self, tenant: str, execution: str) -> Explanation:
        """Explains what an execution is waiting for: each pause or limit that blocks it, who set it, and when it ends."""
        return await self.call("GET", f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:explain")

    async def replay_execution(
        self,
        tenant: str,
        execution: str,
        body: Replay | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Execution:
        """Runs a dead letter again, as a new execution with the same payload and settings. With `force`, it runs any
        finished execution again.
        """
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:replay",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def reschedule_execution(
        self,
        tenant: str,
        execution: str,
        body: Reschedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Execution:
        """Moves the due time of an execution, or its next attempt."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:reschedule",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def retry_execution_now(
        self,
        tenant: str,
        execution: str,
        body: RetryNow | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Execution:
        """Ends a backoff or delay early. An execution that is already ready or running is unchanged."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:retry_now",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def submit_executions(
        self,
        tenant: str,
        body: SubmitBatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        keep_latest: bool | None = None,
        idempotency_key: str | None = None,
        prefer: str | None = None,
    ) -> SubmitBatchResult:
        """Submits up to 1,000 executions. Each is accepted or rejected on its own."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions:batch",
            body,
            query={"dry_run": dry_run, "reason": reason, "keep_latest": keep_latest},
            headers={"Idempotency-Key": idempotency_key, "Prefer": prefer},
        )

    async def get_indexed_labels(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> IndexedLabels:
        """Shows the labels that a tenant indexes."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/indexed-labels",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_indexed_labels(
        self,
        tenant: str,
        body: IndexedLabels,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> IndexedLabels:
        """Sets the labels that are indexed for fast searches. Existing executions are indexed in the background."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/indexed-labels",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_keys(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> KeyLimitsPage:
        """Lists the keys that have limits or are paused, by name."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def get_key(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> KeyLimits:
        """Limits and usage of a concurrency key."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_key(
        self,
        tenant: str,
        key: str,
        body: KeyLimits,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Sets the limits of a concurrency key, over all queues of the tenant."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_key_brake(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_key_brake(
        self,
        tenant: str,
        key: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_key_throttle(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_key_throttle(
        self,
        tenant: str,
        key: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def pause_key(
        self,
        tenant: str,
        key: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Pauses a concurrency key: none of its executions is leased, in any queue, until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_key(
        self,
        tenant: str,
        key: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Grants it again."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_tenant_notify(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Notify:
        """Reads the notification settings of a tenant."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/notify",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_tenant_notify(
        self,
        tenant: str,
        body: Notify,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Notify:
        """Names the channels that hear about all jobs of a tenant; `{}` removes them."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/notify",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_schedules(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        state: str | None = None,
        calendar: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        last_outcome: str | None = None,
    ) -> SchedulePage:
        """Lists schedules by name."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "state": state,
                "calendar": calendar,
                "prefix": prefix,
                "contains": contains,
                "queue": queue,
                "kind": kind,
                "label": label,
                "last_outcome": last_outcome,
            },
        )

    async def create_schedule(
        self,
        tenant: str,
        body: Schedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Schedule:
        """Creates a schedule. Its name is generated if omitted."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def delete_schedule(
        self,
        tenant: str,
        schedule: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cancel_open: Literal["request", "now"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a schedule; its open executions stay unless `cancel_open` is given."""
        return await self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            query={"dry_run": dry_run, "reason": reason, "cancel_open": cancel_open, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def get_schedule(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Schedule:
        """Reads a schedule."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def patch_schedule(
        self,
        tenant: str,
        schedule: str,
        body: SchedulePatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        pending: Literal["keep", "drop"] | None = None,
        payload: Literal["merge", "replace"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Schedule:
        """Updates a schedule with a JSON merge patch (RFC 7396) of its GET representation."""
        return await self.call(
            "PATCH",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "pending": pending, "payload": payload, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def put_schedule(
        self,
        tenant: str,
        schedule: str,
        body: Schedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        pending: Literal["keep", "drop"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Schedule:
        """Creates or replaces a schedule; equal content changes nothing."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "pending": pending, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    async def schedule_days(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ScheduleDays:
        """Counts a schedule's execution outcomes for each of the last 35 days."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/days",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def list_generations(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
    ) -> GenerationPage:
        """Lists a schedule's current definition and the 99 before it, newest first."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/generations",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
            },
        )

    async def next_occurrences(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        count: int | None = None,
    ) -> NextOccurrences:
        """The next occurrences of a schedule as it is defined now."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/next",
            query={"consistency": consistency, "min_index": min_index, "count": count},
        )

    async def list_occurrences(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> OccurrenceRecordPage:
        """Lists a schedule's history: the outcome of each occurrence, newest first."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/occurrences",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def backfill_schedule(
        self,
        tenant: str,
        schedule: str,
        body: Backfill,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        skip_succeeded: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Starts a backfill operation that runs the occurrences of a past time range."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:backfill",
            body,
            query={"dry_run": dry_run, "reason": reason, "skip_succeeded": skip_succeeded},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def explain_schedule(self, tenant: str, schedule: str) -> Explanation:
        """Explains whether a schedule fires, what will block its next occurrence, and what its open executions are
        waiting for.
        """
        return await self.call("GET", f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:explain")

    async def pause_schedule(
        self,
        tenant: str,
        schedule: str,
        body: PauseSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Schedule:
        """Pauses a schedule until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def resume_schedule(
        self,
        tenant: str,
        schedule: str,
        body: ResumeSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> ResumeResult:
        """Resumes a schedule. Occurrences missed during the pause run only if requested."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    async def trigger_schedule(
        self,
        tenant: str,
        schedule: str,
        body: TriggerSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> TriggerResult:
        """Runs a schedule now, in addition to its regular occurrences."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:trigger",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def put_schedules(
        self,
        tenant: str,
        body: ScheduleBatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ScheduleBatchResult:
        """Creates or replaces up to 1,000 schedules. Each is accepted or rejected on its own."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules:batch",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def get_tenant_throttle(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def put_tenant_throttle(
        self,
        tenant: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return await self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def tenant_usage(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> TenantUsage:
        """Shows a tenant's usage and quotas."""
        return await self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/usage",
            query={"consistency": consistency, "min_index": min_index},
        )

    async def pause_tenant(
        self,
        tenant: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tenant:
        """Pauses a tenant: its schedules do not fire and its executions are not leased until it is resumed."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def resume_tenant(
        self,
        tenant: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tenant:
        """Resumes firing schedules and granting leases."""
        return await self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_throttles(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ThrottlePage:
        """Lists the throttles and ramps that have not ended."""
        return await self.call(
            "GET",
            "/v1/throttles",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def list_tokens(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> TokenPage:
        """Lists tokens by name."""
        return await self.call(
            "GET",
            "/v1/tokens",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    async def create_token(
        self,
        body: CreateToken,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> NewToken:
        """Creates a token."""
        return await self.call("POST", "/v1/tokens", body, query={"dry_run": dry_run, "reason": reason})

    async def revoke_token(self, token: str, *, dry_run: bool | None = None, reason: str | None = None) -> None:
        """Revokes a token and the tokens derived from it, at once. Any caller can revoke their own token and those
        derived from it.
        """
        return await self.call("DELETE", f"/v1/tokens/{_part(token)}", query={"dry_run": dry_run, "reason": reason})

    async def rotate_token(
        self,
        token: str,
        body: RotateToken | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> NewToken:
        """Replaces a token's secret. The old secret, and the tokens minted with it, expire after `keep_old`."""
        return await self.call(
            "POST",
            f"/v1/tokens/{_part(token)}:rotate",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    async def mint_token(
        self,
        body: CreateToken | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> NewToken:
        """Creates a token derived from the caller's token. It has at most the same permissions and ends when its parent
        does.
        """
        return await self.call("POST", "/v1/tokens:mint", body, query={"dry_run": dry_run, "reason": reason})

    async def get_own_token(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Token:
        """The token that the caller sent."""
        return await self.call("GET", "/v1/tokens:self", query={"consistency": consistency, "min_index": min_index})

    async def get_tzdata(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Tzdata:
        """Shows which time zone data is active."""
        return await self.call("GET", "/v1/tzdata", query={"consistency": consistency, "min_index": min_index})

    async def put_tzdata(
        self,
        body: PutTzdata,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cursor: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tzdata:
        """Activates time zone data on all nodes, and recomputes the times of schedules. A dry run lists the times that
        would change.
        """
        return await self.call(
            "PUT",
            "/v1/tzdata",
            body,
            query={"dry_run": dry_run, "reason": reason, "cursor": cursor},
            headers={"Idempotency-Key": idempotency_key},
        )

    async def list_upcoming(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        count: int | None = None,
        tenant: str | None = None,
    ) -> UpcomingOccurrences:
        """Lists upcoming occurrences, by time."""
        return await self.call(
            "GET",
            "/v1/upcoming",
            query={"consistency": consistency, "min_index": min_index, "count": count, "tenant": tenant},
        )

    async def list_workers(self, *, page_size: int | None = None, cursor: str | None = None) -> WorkerPage:
        """Lists the workers seen since the current leader was elected, by id."""
        return await self.call("GET", "/v1/workers", query={"page_size": page_size, "cursor": cursor})

    async def sign_off_worker(self, worker: str, *, dry_run: bool | None = None) -> SignedOff:
        """Signs a worker off: ends its polls and releases its leases without using an attempt."""
        return await self.call("DELETE", f"/v1/workers/{_part(worker)}", query={"dry_run": dry_run})

    async def drain_worker(self, worker: str, *, dry_run: bool | None = None) -> Worker:
        """Drains a worker: asks it to stop claiming work."""
        return await self.call("POST", f"/v1/workers/{_part(worker)}:drain", query={"dry_run": dry_run})
