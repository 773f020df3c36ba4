"""Durable background jobs on Holdfast, with retries, cron schedules and checkpointed steps."""

from ._app import Holdfast
from ._chunks import StreamChunk, StreamToken, Transcript
from ._client import Submission, SyncClient
from ._errors import (
    ClusterError,
    JobFailedError,
    PauseKey,
    PermanentError,
    RetryableError,
    Snooze,
    StepError,
)
from ._job import BudgetStatus, Job, JobView, OpenWait
from ._job_list import QueueStatus
from ._limits import LimitStatus, Pause
from ._log_handler import LogHandler, quiet_in_replay
from ._middleware import Operation
from ._options import Backoff, JobDefinition, JobOptions, StepOptions
from ._questions import OpenQuestion, Question
from ._run import Run
from ._schedules import ScheduleStatus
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
    "LimitStatus",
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
    "quiet_in_replay",
]
