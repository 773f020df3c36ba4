"""Follows the runs of an attempt's steps, from their backoff until they are settled."""

import asyncio
import itertools
import math

from .. import codes
from .._jobs.meter import Meter
from .._leasing import hung
from .._values.codec import Message
from .calls import Call
from .execution import Execution
from .host import Host
from .undos import Undos
from .workflow import Workflow


class Steps:
    def __init__(self, host: Host, workflow: Workflow) -> None:
        self.running: dict[Execution, None] = {}
        self.finished: dict[Execution, None] = {}
        """Their outcomes have yet to be stored."""
        self.unwinding: dict[Execution, None] = {}
        """These have been given up, and their functions have neither returned nor hung."""
        self.watched: dict[Execution, None] = {}
        """The runs whose tasks are not done, and that were interrupted or have asked to commit."""
        self.inherited: set[Call] = set()
        """The calls whose functions an earlier attempt may have started."""
        self.undos = Undos(host, workflow)
        self._host = host
        self._workflow = workflow
        self._current: dict[Call, Execution] = {}
        self._numbers = itertools.count(1)
        self._hung: set[Execution] = set()

    def next_run(self, call: Call) -> Execution | None:
        """Returns the current run of a step, or of the function that has to send a question."""
        if call in self._current or call.body is None:
            return self._current.get(call)
        journal, path = self._host.journal, call.path
        if call.type == "question":
            path = journal.calls.get(path, {}).get("send_path", "")
        if not path or journal.done(path):
            return None
        meter = Meter(path, call.body.needs, self._numbers)
        self._current[call] = Execution(self._host, self._workflow, call, meter, self.watched)
        return self._current[call]

    def run_at(self, path: str) -> Execution | None:
        call = self._workflow.call_at(path)
        return self._current.get(call) if call else None

    def forget(self, call: Call) -> None:
        """Drops a run whose permit has been denied."""
        self._current.pop(call, None)

    def start(self, run: Execution) -> None:
        def finish(task: asyncio.Task[None]) -> None:
            del self._host.functions[task]
            self.watched.pop(run, None)
            self.undos.given_up.pop(run, None)
            self._host.news.set()
            if run not in self.running:
                return
            del self.running[run]
            if run.record:
                self.finished[run] = None
            elif not self._workflow.fault:  # the event loop is shutting down
                self._host.stop()

        task = run.launch()
        task.add_done_callback(finish)
        self._host.functions[task] = run.path
        self.running[run] = None
        del self._workflow.unstarted[run.call.path]

    def settle(self, run: Execution) -> Message:
        """Returns the record of a finished run. The step then gets another run if it needs one."""
        assert run.record
        del self.finished[run]
        del self._current[run.call]
        if run.call.path in self._workflow.open:
            self._workflow.unstarted[run.call.path] = run.call
        run.task = None  # the task's context has the run, which would be a reference cycle
        if "sent_within_ms" in run.record:  # it has no room for a settlement
            self._release(run)
            return run.record
        return run.record | run.meter.settle(run.pause)

    def _release(self, run: Execution) -> None:
        if record := run.meter.release():
            self._workflow.records.append(record)

    # Giving up.

    def stop_given_up(self) -> None:
        """Interrupts the calls that were given up, and records them once their functions end."""
        if self._workflow.given_up or self.unwinding or (self.watched and self._interrupted()):
            self._unwind()
        self.undos.update()

    def _unwind(self) -> None:
        calls, self._workflow.given_up = self._workflow.given_up, []
        for call in calls:
            if run := self._current.pop(call, None):
                self.running.pop(run, None)
                self.finished.pop(run, None)
                self.unwinding[run] = None
                run.interrupt()
                if run.task in self._host.functions:
                    self.undos.given_up[run] = self._host.loop.time(), self._workflow.loop.now
            else:
                self._record_interruption(call, None)
        for run in self._interrupted():
            if self._host.loop.time() >= run.interrupted_at + hung.GRACE_SECONDS:
                self._note_hung(run)
        for run in list(self.unwinding):
            if not run.task or run.task.done() or run in self._hung:
                del self.unwinding[run]
                self._release(run)
                self._record_interruption(run.call, run)

    def _interrupted(self) -> list[Execution]:
        return [
            run
            for run in self.watched
            if run.interrupted and run.task and not run.returned and run not in self._hung
        ]

    def next_hung_at(self) -> float:
        runs = self._interrupted()
        return min(run.interrupted_at for run in runs) + hung.GRACE_SECONDS if runs else math.inf

    def _note_hung(self, run: Execution) -> None:
        self._hung.add(run)
        problem = f"step {run.path!r} still runs {hung.GRACE_SECONDS:g} s after it was told to stop"
        self._workflow.warn(codes.STEP_HUNG, f"{problem}: give its blocking calls a timeout")

    def _record_interruption(self, call: Call, run: Execution | None) -> None:
        if self._workflow.stored_outcome(call) or (call.type == "step" and not call.recorded):
            return
        tried = call in self.inherited or call.path in self._host.journal.calls
        began = tried or (run is not None and run.meter.started)
        message = "the workflow stopped waiting for it"
        if call.type == "step":
            message += f", and {self._fate_of(call, run) if began else 'it had not started'}"
        interruption = {"message": message, "turn": call.turn}
        record: Message = {"path": call.path, "interrupted": interruption}
        if call.type == "step" and call.in_cleanup:
            record["cleanup"] = True
        if began and call.runs_once:
            record["settlement"] = {"once": True}
        self._workflow.records.append(record)

    def _fate_of(self, call: Call, run: Execution | None) -> str:
        if call.body and call.body.backend:
            return "its transaction was not committed"
        if run in self._hung:
            return "its function is still running"
        if run and run.record and "failure" not in run.record:
            return "its function completed all the same"
        return "it may have taken effect"

    # The end of an attempt that another one follows.

    def interrupt_all(self) -> None:
        for run in self.running:
            run.interrupt()

    async def wind_down(self) -> list[Message]:
        """Waits for the functions, and returns their outcomes and releases."""
        if not (self._current or self.unwinding or self._workflow.records):
            return []
        self.interrupt_all()
        if tasks := [run.task for run in (*self.running, *self.unwinding) if run.task]:
            await asyncio.wait(tasks, timeout=hung.GRACE_SECONDS)
        # A result that has been committed has to be the next input.
        finished = sorted(self.finished, key=lambda run: not run.may_commit)
        records = [self.settle(run) for run in finished]
        for run in (*self._current.values(), *self.unwinding):
            self._release(run)
        return records + [record for record in self._workflow.records if "release" in record]
