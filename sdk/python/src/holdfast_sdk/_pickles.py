"""A pickle names the module of its class, so classes stay available where releases had them."""

import sys
from types import ModuleType

from ._client.client import Submission
from ._client.limits import LimitStatus, Pause
from ._client.listing import QueueStatus
from ._client.schedules import ScheduleStatus
from ._jobs.chunks import StreamChunk, StreamToken, Transcript
from ._jobs.job import BudgetStatus, Job, JobView, OpenWait
from ._jobs.middleware import Operation
from ._jobs.options import Backoff, JobDefinition
from ._jobs.questions import OpenQuestion, Question
from ._values.codec import Large

_FORMER_MODULES: dict[str, list[type]] = {
    "_chunks": [StreamChunk, StreamToken, Transcript],
    "_client": [Job, Question, Submission],
    "_job": [BudgetStatus, Job, JobView, OpenWait],
    "_job_list": [QueueStatus],
    "_limits": [LimitStatus, Pause],
    "_middleware": [Operation],
    "_options": [Backoff, JobDefinition],
    "_questions": [OpenQuestion, Question],
    "_schedules": [ScheduleStatus],
    "_values": [Large],  # the input of a Submission
}


def register_former_modules() -> None:
    for name, classes in _FORMER_MODULES.items():
        path = f"{__package__}.{name}"
        module = sys.modules.setdefault(path, ModuleType(path))
        vars(module).update({each.__name__: each for each in classes})
