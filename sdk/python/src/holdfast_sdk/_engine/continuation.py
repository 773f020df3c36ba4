"""Continue-as-new: when a handler should start a new generation, and whether it may. Spec 15.3."""

import functools
import itertools
from collections.abc import Collection
from typing import Any, NoReturn

from .. import codes
from .._errors import members_of
from .._jobs.journal import add_parents, is_receipt
from .._jobs.options import check_input
from .._values.codec import Message, decode, dumps, encode, field_for
from .._values.round_trip import Conversion, conversions_in, passed_on
from .frames import Frame, Position
from .state import AttemptState

_LONG_CALLS = 1000
_LONG_BYTES = 2 << 20
# Older calls may belong to steps that a deploy has removed, and would keep a job from continuing.
_RECENT_CALLS = 100


class ContinueAsNew(BaseException):
    """Unwinds a handler, and then takes the place of its result."""

    def __init__(self, root: Frame, outcome: Message, receipt: str) -> None:
        super().__init__("the job continues as new: let this exception leave the handler")
        self.root, self.outcome, self.receipt = root, outcome, receipt


def request_in(error: BaseException, frame: Frame) -> ContinueAsNew | None:
    """Returns the request with which a handler has ended, even if a task group has wrapped it."""
    if isinstance(error, ContinueAsNew):
        return error if error.root is frame else None
    members = members_of(error)
    if len(members) == 1 and isinstance(members[0], BaseException) and members[0] is not error:
        return request_in(members[0], frame)
    return None


class Continuation:
    """It belongs to one run of the handler."""

    def __init__(self, attempt: AttemptState) -> None:
        self._attempt, self._journal = attempt, attempt.journal
        self._sizes: dict[str, int] = {}
        self._receipt: str | None = None
        """The latest receipt when the handler chose the input that is about to be stored."""
        self.requested = False
        """The handler has made the call, whatever has become of the exception."""
        self.input: Any = None
        """The JSON of the handler's input."""

    def caught_up(self) -> bool:
        recent = itertools.islice(reversed(self._journal.calls), _RECENT_CALLS)
        return not any(map(self._journal.is_unreached, recent))

    def is_due(self) -> bool:
        return self.caught_up() and self._is_long()

    def _is_long(self) -> bool:
        for path, call in self._journal.calls.items():
            if call["done"] and path not in self._sizes:
                large = call.get("large_value")
                self._sizes[path] = large["size"] if large else len(dumps(call.get("value")))
        return len(self._sizes) >= _LONG_CALLS or sum(self._sizes.values()) >= _LONG_BYTES

    def request(self, where: Position, input: object) -> NoReturn:
        """Any thread may call it."""
        attempt = self._attempt
        attempt.check_interrupted(where)  # so that a canceled job cleans up as at any other call
        if where.frame.caller:
            problem = f"the call is inside {where.frame.description}: make it in the handler"
            attempt.abort(where, codes.INVALID_STEP, f"cannot continue as new: {problem}")
        if where.item:
            problem = "the call is inside an item of run.map: make it after the map has returned"
            attempt.abort(where, codes.INVALID_STEP, f"cannot continue as new: {problem}")
        try:
            data = self._encode(input)
        except Exception as error:
            attempt.abort(where, codes.OUTPUT_REFUSED, f"cannot store the next input: {error}")
        # The node looks only for the latest receipt and the steps around it.
        receipt = self._latest_receipt()
        around = {receipt}
        add_parents(around, receipt)
        unreached = sorted(filter(self._journal.is_unreached, around))
        outcome = field_for("next_input", data) | {"unreached": unreached}
        self.requested = True
        raise ContinueAsNew(where.frame, outcome, receipt)

    def _encode(self, input: object) -> Any:
        definition = self._attempt.kind.handler.definition
        data = encode(input, definition.input_type, large=True)
        decode(data, definition.input_type)  # or no attempt of the next generation could start
        check_input(definition, input, field_for("input", data), self._attempt.warn)
        # Nothing shows whether the handler has computed such a field from its own, converted input.
        if conversions := conversions_in(data, definition.input_type):
            raise ValueError(str(conversions[0]))
        return data

    @functools.cached_property
    def _conversions(self) -> list[Conversion]:
        return conversions_in(self.input, self._attempt.kind.handler.definition.input_type)

    def check_child(self, where: Position, spec: Message) -> None:
        """Fails the job if a child of the job's kind gets a converted input."""
        attempt, data = self._attempt, spec.get("large_input") or spec["input"]
        if spec["kind"] != attempt.lease.job["kind"]:
            return
        if conversion := passed_on(self._conversions, data):
            message = f"the input of {spec['kind']!r} changes: {conversion}"
            if not attempt.lenient:
                attempt.abort(where, codes.OUTPUT_REFUSED, message)
            attempt.warn(codes.VALUE_CHANGED, message)

    def check_calls(self, root: Frame) -> None:
        """Applies to a handler that has ended with a request."""
        attempt = self._attempt
        if root.calls and not (root.told or attempt.halted or attempt.cancel_requested):
            self._reject("a step or wait is still in progress: await or cancel its task first")

    def accept(self, request: ContinueAsNew) -> Message:
        """Returns the outcome for FinishJobs, which `check_signals` may still replace."""
        self._receipt = request.receipt
        return request.outcome

    def reject_result(self) -> None:
        """Applies to a handler that has returned in spite of its request."""
        self._reject(
            "the handler has returned a result instead: let the exception of continue_as_new "
            "leave it, which asyncio.wait and gather with return_exceptions prevent"
        )

    def check_signals(self, undelivered: Collection[str]) -> None:
        """Rejects a signal that the handler has got too late to put it into the input."""
        if self._receipt is None or self._attempt.halted:
            return
        receipt = self._latest_receipt(set(undelivered) - {self._receipt})
        if receipt != self._receipt:
            self._reject(f"{receipt!r} has taken a signal since the call, which would be lost")

    def note_unread(self, problem: str) -> None:
        """A new generation would not have a doubtful signal."""
        if self._receipt is not None and not self._attempt.halted:
            self._reject(problem)

    def _reject(self, problem: str) -> None:
        self._attempt.fail(codes.INVALID_STEP, f"cannot continue as new: {problem}")

    def _latest_receipt(self, ignored: Collection[str] = ()) -> str:
        """Returns the path of the latest wait that has taken a signal, if any. Thread-safe."""
        receipts = (
            (call["sequence"], path)
            for path, call in self._journal.calls.copy().items()
            if is_receipt(call) and path not in ignored
        )
        return max(receipts, default=(0, ""))[1]
