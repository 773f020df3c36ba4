"""Durable background jobs on Holdfast, with retries, cron schedules and checkpointed steps."""

from ._client.client import Submission, SyncClient
from ._client.limits import LimitStatus, Pause
from ._client.listing import QueueStatus
from ._client.locks import Lock, LockStatus, LockWaiter
from ._client.schedules import ScheduleStatus
from ._engine.run import Run
from ._engine.sync_run import SyncRun
from ._engine.waits import Future
from ._errors import (
    ClusterError,
    JobFailedError,
    LockBusyError,
    LockLostError,
    PauseKey,
    PermanentError,
    RetryableError,
    Snooze,
    StepError,
)
from ._jobs.chunks import StreamChunk, StreamToken, Transcript
from ._jobs.job import BudgetStatus, FailedJob, Job, JobView, OpenWait
from ._jobs.middleware import Operation
from ._jobs.options import Backoff, FailureHandler, JobDefinition, JobOptions, StepOptions
from ._jobs.questions import OpenQuestion, Question
from ._worker.app import Holdfast
from ._worker.log_handler import LogHandler, quiet_in_replay
from ._worker.worker import Worker
from ._workflow.loop import outside_workflow

__all__ = [
    "Backoff",
    "BudgetStatus",
    "ClusterError",
    "FailedJob",
    "FailureHandler",
    "Future",
    "Holdfast",
    "Job",
    "JobDefinition",
    "JobFailedError",
    "JobOptions",
    "JobView",
    "LimitStatus",
    "Lock",
    "LockBusyError",
    "LockLostError",
    "LockStatus",
    "LockWaiter",
    "LogHandler",
    "OpenQuestion",
    "OpenWait",
    "Operation",
    "Pause",
    "PauseKey",
    "PermanentError",
    "Question",
    "QueueStatus",
    "RetryableError",
    "Run",
    "ScheduleStatus",
    "Snooze",
    "StepError",
    "StepOptions",
    "StreamChunk",
    "StreamToken",
    "Submission",
    "SyncClient",
    "SyncRun",
    "Transcript",
    "Worker",
    "outside_workflow",
    "quiet_in_replay",
]
