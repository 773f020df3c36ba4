"""Sorts the open calls into the steps that can start, and what the node is asked for. Spec 17.4."""

from collections import defaultdict
from collections.abc import Iterable

from .._errors import text_of, truncate
from .._values.codec import Message, decode
from .calls import Call, Waiter
from .execution import Execution
from .host import Host
from .steps import Steps
from .workflow import Workflow

# Every settlement repeats the waits, so a wide job sends only the oldest of those that are alike.
_MAX_ALIKE = 250
# Up to this many waits are cheaper to repeat in each request than to retain.
_MAX_REPEATED = 32


class Agenda:
    """It is valid until the next input or response."""

    def __init__(self, host: Host, workflow: Workflow, steps: Steps) -> None:
        self.waits: list[Message] = []
        has_many = len(workflow.waits.all) > _MAX_REPEATED
        self.retains = has_many and workflow.waits.token is not None and not workflow.holds_items()
        """The node retains the timers, signal waits and children, so `waits` lacks them."""
        self.startable: list[Execution] = []
        has_runs = bool(steps.running or steps.finished or steps.unwinding)
        self.busy = has_runs or steps.undos.holds_suspension
        """Something other than a wait keeps the job in the worker."""
        self.hands_back = False
        """A step is left to another worker, because a shutdown may cut off its only run."""
        self.until_ms, self.timer = workflow.loop.next_timer()
        self._host = host
        self._workflow = workflow
        self._steps = steps
        self._groups: dict[Waiter, int] = {}
        self._alike: defaultdict[object, int] = defaultdict(int)
        for call in self._choose_calls():
            if call.held:
                continue
            if run := steps.next_run(call):
                self._add_run(run)
            elif call.type == "question" and call.path not in host.journal.calls:
                self.busy = True  # it has yet to get its number
            else:
                self._add_wait(call)
        self.has_waits = bool(self.waits) or self.retains

    def _choose_calls(self) -> Iterable[Call]:
        workflow = self._workflow
        if self.retains:
            return workflow.unstarted.values()
        if len(workflow.open) <= _MAX_REPEATED:
            return workflow.open.values()
        awaited = dict.fromkeys(call for call, _ in workflow.waits.all)
        return [*awaited, *workflow.unstarted.values()]  # thousands of steps may be running

    def _add_run(self, run: Execution) -> None:
        if run.task:
            return
        unwinding = self._steps.unwinding or self._steps.undos.holds(run.call)
        if run.in_backoff:
            self.waits.append({"path": run.path})
        elif unwinding or self._follows_timer(run.call):
            self.busy = True
        elif run.runs_once and self._host.is_draining():
            self.hands_back = True
        elif run.meter.needs and not run.meter.granted:
            self._add_permit(run)
        else:
            self.startable.append(run)
            self.busy = True

    def _follows_timer(self, call: Call) -> bool:
        """A timeout that has elapsed, as during an outage, may be about to give up the step."""
        leased_ms: int = self._host.lease.job["workflow"]["now_ms"]
        return 0 < self.until_ms <= max(call.made_at * 1000, leased_ms)

    def _add_permit(self, run: Execution) -> None:
        needs = run.meter.needs
        lane = tuple(needs.limit_keys), tuple(needs.estimate)
        self._alike[lane] += 1
        if self._alike[lane] <= _MAX_ALIKE or run.meter.number:
            permit = run.meter.request(cleanup=self._workflow.cancel_reason is not None, after="")
            self.waits.append({"path": run.path, "permit": permit})

    def _add_wait(self, call: Call) -> None:
        for waiter in call.waiters:
            wait: Message = {"path": call.path}
            if waiter.remaining > 1:
                wait["group"] = self._groups.setdefault(waiter, len(self._groups) + 1)
                wait["settle"] = waiter.settle
            self.waits.append(wait)


def rejection_of(call: Call, offer: Message) -> Message:
    """Returns the fields for the call's next JobWait if an offered value does not decode."""
    try:
        if not offer.get("valueless"):
            decode(offer["value"], call.returns)
    except Exception as error:  # a validator may raise anything
        why = truncate(f"cannot decode the value: {text_of(error)}")
        return {"offer_id": offer["offer_id"], "rejection": why, "prompt": call.schema}
    return {}
