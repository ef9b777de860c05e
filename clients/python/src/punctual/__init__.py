"""Tasks, clients and workers for Punctual, a distributed job scheduler. `calls` has the types of requests and responses."""

from . import calls
from ._bulk import current_jobs
from ._schedule_writes import schedule_id
from ._values import register_type
from .app import App, BatchError
from .async_client import AsyncClient, async_pages
from .batch import AsyncBatchHandle, BatchHandle
from .client import Client, pages
from .errors import Error, Refused, Unavailable
from .handle import AsyncHandle, Handle, ResultUnavailable, TaskFailed
from .job import GiveBack, Job, NotRetryable, RetryIn, Stopped, current_job
from .logs import JobLogHandler
from .schedules import Scheduled, SchedulesRejected, TaskSchedule
from .submission import Submission
from .task import AsyncTask, BulkTask, Enqueuer, Task
from .worker import Worker

__all__ = [
    "App", "AsyncBatchHandle", "AsyncClient", "AsyncHandle", "AsyncTask", "BatchError", "BatchHandle", "BulkTask", "Client",
    "Enqueuer", "Error", "GiveBack", "Handle", "Job", "JobLogHandler", "NotRetryable", "Refused", "ResultUnavailable",
    "RetryIn", "Scheduled", "SchedulesRejected", "Stopped", "Submission", "Task", "TaskFailed", "TaskSchedule",
    "Unavailable", "Worker", "async_pages", "calls", "current_job", "current_jobs", "pages", "register_type", "schedule_id",
]  # fmt: skip
