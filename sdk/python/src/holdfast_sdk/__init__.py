"""Durable background jobs on Holdfast, with retries, cron schedules and checkpointed steps."""

from ._app import Holdfast
from ._chunks import StreamChunk, StreamToken, Transcript
from ._client import BudgetStatus, Job, JobView, OpenWait, Submission, SyncClient
from ._errors import (
    ClusterError,
    JobFailedError,
    PauseKey,
    PermanentError,
    RetryableError,
    Snooze,
    StepError,
)
from ._log_handler import LogHandler
from ._middleware import Operation
from ._options import Backoff, JobDefinition, JobOptions, StepOptions
from ._questions import OpenQuestion, Question
from ._run import Run
from ._sync_run import SyncRun
from ._waits import Future
from ._worker import Worker

__all__ = [
    "Backoff",
    "BudgetStatus",
    "ClusterError",
    "Future",
    "Holdfast",
    "Job",
    "JobDefinition",
    "JobFailedError",
    "JobOptions",
    "JobView",
    "LogHandler",
    "OpenQuestion",
    "OpenWait",
    "Operation",
    "PauseKey",
    "PermanentError",
    "Question",
    "RetryableError",
    "Run",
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
]
