"""Delivers the inputs of writes, and compares the calls that follow. Spec 17.2.

New writes take the same way as stored ones, so the first run cannot differ from a replay.
"""

import asyncio
import math
import sys
from collections.abc import Awaitable, Callable, Collection

from .. import codes
from .._errors import IF_UNDONE, truncate
from .._jobs.journal import is_interruption
from .._values.codec import Large, Message
from . import lines
from .calls import Call, describe, only_in, split_digests
from .loop import SLEEP, TIMEOUT
from .workflow import Workflow

RUNTIME = f"Python {sys.version_info.major}.{sys.version_info.minor}"
_WRITES_BETWEEN_PAUSES = 200
_MAX_ERROR_BYTES = 1000  # leaves room for the advice
_CALLS_ADVICE = "After a deploy, raise the version and branch on run.handler_version, or roll back"
_ARGUMENTS_ADVICE = (
    "After a deploy that changes an argument or its fields, raise the version."
    " Read settings, times and random values inside a step"
)
_ITEMS_ADVICE = "deploy code that restores their order, with any new items last"


def _advice_for_kept(call: Call, entry: Message) -> str:
    """A repair or a shutdown has left an entry whose call now has other arguments."""
    if "error" in entry:  # a fallback may have replaced the call, so it must not run again
        return _ARGUMENTS_ADVICE
    safe = "the step is safe to repeat, as a report is"
    how = f"`job continue --rerun {call.shell_name}`"
    if call.type == "child":
        safe = "the child is safe to repeat"
        effect = "also repeats later steps, with new idempotency keys"
        how = f"`job continue --from {call.shell_name}`, which {effect}"
    repair = f"if {safe}, run it again with `job cancel --force` and {how}"
    return f"After a deploy, raise the version. After a repair, {repair}"


class Replay:
    def __init__(
        self,
        workflow: Workflow,
        version: int,
        download: Callable[[Message], Awaitable[Large]],
        without: Collection[str] = (),
    ) -> None:
        """`version` is that of the worker. A rehearsal withdraws the inputs in `without`."""
        self.workflow = workflow
        self.delivered: dict[str, None] = {}
        """The inputs that have reached the workflow, in their order."""
        self.withdrawn: set[int] = set()
        """The empty turns whose calls no continue has resumed yet."""
        self.recorded_turn = -1
        """The last turn that a write describes."""
        self.mismatch = ""
        """The first difference from the journal."""
        self.resumed = False
        """The workflow is that of an earlier attempt."""
        self.download = download
        self._version = str(version)
        self._without = without
        self._runtime = RUNTIME
        self._changed: dict[tuple[str, str], str] = {}
        """The paths of the calls that now have other arguments, by pattern and recorded digest."""

    async def run(self, writes: list[Message], live: bool) -> None:
        """If the workflow is `live`, the turns of the last write are new, as none follows it."""
        self._compare_kept_children()
        for number, write in enumerate(writes, 1):
            self.workflow.replaying = not live or number < len(writes)
            await self.apply(write)
            if self.workflow.fault:
                return
            if number % _WRITES_BETWEEN_PAUSES == 0:  # other jobs share the event loop
                await asyncio.sleep(0)

    async def apply(self, write: Message) -> None:
        workflow, loop = self.workflow, self.workflow.loop
        self._runtime = write.get("runtime") or self._runtime
        self._compare_calls(write["calls"])
        for path in write["inputs"]:
            outcome = self._outcome_before(write, path)
            if outcome and "large_value" in outcome:
                outcome = outcome | {"value": await self.download(outcome)}
            if workflow.fault:
                return
            loop.turn += 1
            loop.now = max(loop.now, write["at_ms"] / 1000)
            if action := self._action_for(path, outcome):
                workflow.take_turn(action)
        self._compare_kept_children()

    def _compare_kept_children(self) -> None:
        """The next write would spawn their new siblings, which may have taken over their inputs."""
        workflow = self.workflow
        calls = () if workflow.replaying else workflow.unrecorded.values()
        for call in calls:
            if call.type == "child" and not workflow.fault:
                self.compare_arguments(call, kept=True)
        for call in calls:
            if call.type == "child" and call.path not in workflow.journal.calls:
                self.check_moved(call)

    def _outcome_before(self, write: Message, path: str) -> Message | None:
        """Returns None if the input has been withdrawn."""
        journal = self.workflow.journal
        if not journal.done(path) or path in self._without:
            return None
        outcome = journal.calls[path]
        return outcome if outcome["sequence"] < write.get("sequence", math.inf) else None

    def _action_for(self, path: str, outcome: Message | None) -> Callable[[], None] | None:
        workflow = self.workflow
        call = workflow.call_at(path)
        if outcome is None:
            self.withdrawn.add(workflow.loop.turn)
            return lambda: workflow.withdraw(call.path if call else path)
        if outcome.get("type") == "continue":
            workflow.continue_sequence = outcome["sequence"]
            self.withdrawn -= set(outcome["value"])
            return lambda: workflow.resume(set(outcome["value"]))
        if outcome.get("type") == "cancellation":
            self.delivered[path] = None
            return lambda: workflow.cancel(outcome["value"])
        if path in workflow.loop.timers and not workflow.done:
            self.delivered[path] = None
            return lambda: workflow.loop.fire(path)
        if call is None:
            is_timer = path.startswith((SLEEP, TIMEOUT))
            self.diverge(f"expected the {'timer' if is_timer else 'call'} {path!r}, but found none")
        elif self._reaches(call, outcome):
            self.delivered[path] = None
            return lambda: workflow.deliver(call, outcome)
        return None

    def _reaches(self, call: Call, outcome: Message) -> bool:
        workflow = self.workflow
        if workflow.done or call.turn is not None:
            # An earlier input of the same write may have ended the call.
            ended_at = workflow.ended_at if call.turn is None else call.turn
            if call.type != "child" and (ended_at or 0) <= self.recorded_turn:
                self.diverge(f"expected a wait for {call.path!r}, but that call was given up")
            return False
        if call.type == "signal" and not call.waiters:
            self.diverge(f"expected a wait for {call.path!r}, but found none")
            return False
        if call.type == "step":
            self.compare_arguments(call)
        self.compare_outcome(call, outcome)
        return not workflow.fault

    def compare_outcome(self, call: Call, outcome: Message) -> None:
        if is_interruption(outcome):
            self.diverge(f"expected {call.path!r} to be given up, but found a wait for it")
        elif outcome["type"] != call.type and outcome["path"] == call.path:
            message = f"{call.path!r} is a {call.type}, but was recorded as a {outcome['type']}"
            self.workflow.fail(codes.STEP_CHANGED, message)

    def _compare_calls(self, recorded: list[str]) -> None:
        workflow = self.workflow
        found = describe(list(workflow.unrecorded))
        # What has followed a withdrawn input may have been a reaction to that input.
        if found != recorded and not self.withdrawn:
            expected = only_in(recorded, found)
            self.diverge(f"expected {expected}, but found {only_in(found, recorded)}")
        for call in workflow.unrecorded.values():
            call.recorded = not call.given_up
            if call.type == "child":
                self.compare_arguments(call)
        workflow.unrecorded.clear()
        self.recorded_turn = workflow.loop.turn

    def compare_arguments(self, call: Call, kept: bool = False) -> None:
        entry = self.workflow.journal.calls.get(call.path, {})
        version, items, digest = split_digests(entry)
        pairs = zip(call.items, items, strict=False)
        others = [(item, recorded) for item, recorded in pairs if item.digest != recorded]
        same = not digest or not call.digest or digest == call.digest or call.accepts_digest
        if same and not others:
            return
        change = "for another item" if same else "with other arguments"
        problem = f"{call.type} {call.path!r} was recorded {change}"
        if any(recorded in item.slots.digests for item, recorded in others):
            # Under any version, one item would run twice, and another never.
            self.diverge(problem, f"The items of its map have moved, so {_ITEMS_ADVICE}")
        elif version == self._version:
            advice = _advice_for_kept(call, entry) if kept else _ARGUMENTS_ADVICE
            if call.item or kept:
                group = "map" if call.item else "loop"
                advice += f". If the items of its {group} have moved, instead {_ITEMS_ADVICE}"
            self.diverge(problem, advice)
        else:
            self.workflow.warn(codes.REPLAY_DIVERGED, f"{problem}, by version {version}")
            if not same:
                self._changed |= {(pattern, digest): call.path for pattern in call.patterns()}

    def check_moved(self, call: Call) -> None:
        """Precedes the start of a call. Not even a new version may repeat another item's work."""
        for pattern in call.patterns():
            if (other := self._changed.get((pattern, call.digest))) and not self.workflow.fault:
                problem = f"{call.type} {call.path!r} has the arguments recorded for {other!r}"
                self.diverge(problem, f"If the items of its map have moved, {_ITEMS_ADVICE}")

    def diverge(self, problem: str, advice: str = _CALLS_ADVICE) -> None:
        workflow = self.workflow
        self.mismatch = self.mismatch or problem
        if self.resumed:  # even in a lenient job, since a replay from the start may well fit
            workflow.fail(codes.REPLAY_DIVERGED, problem)
            return
        if not workflow.strict:
            workflow.warn(codes.REPLAY_DIVERGED, problem)
            return
        if workflow.error is None:
            problem += f". The workflow is at {lines.waiting_lines(workflow.loop)}"
        else:
            problem += (
                f". The workflow has raised {truncate(repr(workflow.error), _MAX_ERROR_BYTES)}"
            )
        if self._runtime != RUNTIME:
            problem += f". It was recorded by {self._runtime}, and this worker has {RUNTIME}"
        problem += (
            f". {advice}. If the change is harmless, run `job release --lenient`. {IF_UNDONE}"
        )
        workflow.fail(codes.REPLAY_DIVERGED, problem)
