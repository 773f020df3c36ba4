"""One attempt at a workflow: replays its journal, and then chooses and stores each new input."""

import functools
import itertools
import math
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from .. import codes
from .._leasing.journal_cache import JournalCache
from .._runtime.io import log
from .._values.codec import Message
from . import ending, guards, lines, values
from .execution import Execution
from .host import RELEASE, Halted, Host
from .kept import Kept
from .loop import MAX_ROUNDS
from .replay import Replay
from .run import WorkflowRun
from .steps import Steps
from .waits import Agenda, rejection_of
from .workflow import Aborted, Workflow
from .writes import MAX_INPUTS, Writes, fitting

# A shorter wait stays in the worker, which changes no result.
_SHORT_WAIT_SECONDS = 0.2
_OUTDATED = "the workflow in memory differs from its journal, so the next attempt replays it"
_TOO_LARGE = (
    "the workflow is too large to keep in memory, so each attempt replays it:"
    " raise journal_cache_bytes, split it into children, or continue as new"
)


class Attempt:
    def __init__(
        self,
        host: Host,
        input: Any,
        cache: JournalCache[Kept] | None = None,
        resumed: Kept | None = None,
    ) -> None:
        """The host has the whole journal. `input` is JSON data, or a Large.

        If there is a `cache`, it gets the workflow after a suspension.
        """
        marks = host.lease.job["workflow"]
        first = host.writes[0] if host.writes else marks
        self._started_ms: int = first.get("started_ms") or marks["now_ms"]
        self._continued: bool = marks["continued"]
        self._host = host
        self._input = input
        self._cache = cache
        self._resumed = resumed
        self._replay = resumed.replay if resumed else self._new_replay(host.lease.job["strict"])
        self.workflow = self._replay.workflow
        self.workflow.undo_only = bool(marks.get("undo_only")) and not host.checking
        self._steps = Steps(host, self.workflow)
        self._writes = Writes(host, self._replay, self._steps, self._started_ms)
        self._committing: Execution | None = None
        self._asked = Message()
        """The latest waits, until their response is outdated."""
        self._ask_at = math.inf
        self._rejections: dict[str, Message] = {}
        self.workflow.on_news = host.notify
        host.lease.on_change = self._on_change
        guards.install(host.kind.handler.function)

    async def run(self) -> Message:
        """Returns the outcome for FinishJobs, which does not apply if the host is `released`."""
        host, workflow = self._host, self.workflow
        try:
            with suppress(Halted, Aborted):
                if self._resumed:
                    await self._resumed.catch_up(host)
                else:
                    await self._run_replay(self._replay, live=not host.checking)
                if not host.checking:
                    await self._run_live()
                self._check()
                end = ending.Ending(host, self._replay, self._writes, self._rehearse)
                host.conclude(await end.outcome())
            if workflow.fault:
                self._fail(workflow.fault["code"], workflow.fault["message"])
            host.conclude(RELEASE)
        finally:
            is_kept = self._keep()
            if not is_kept:
                workflow.close()
            self._steps.interrupt_all()
        if is_kept:  # `wind_down` would queue this attempt's permit releases in the workflow
            return RELEASE
        with suppress(Halted):
            await self._writes.leave(await self._steps.wind_down())
        return host.verdict if host.verdict and host.lease.trusted() else RELEASE

    def _fail(self, code: str, message: str) -> None:
        """A resumed workflow may differ only by a setting that a replay would read again."""
        if self._resumed and code in (codes.REPLAY_DIVERGED, codes.STEP_CHANGED):
            log.warning("job %s: %s: %s", self._host.lease.job_id, _OUTDATED, message)
        else:
            self._host.fail(code, message)

    def _keep(self) -> bool:
        """Returns whether the cache has taken the workflow."""
        host, job_id = self._host, self._host.lease.job_id
        if not self._cache or not self._writes.suspended:
            return False
        if host.functions or self.workflow.fault or host.is_draining():
            return False
        kept = self._resumed or Kept(host, self._replay, self._input)
        kept.pause(host)
        if self._cache.has_room(job_id, kept):
            return self._cache.keep(host.lease.message, kept)
        if host.kind.is_news(job_id, codes.WORKFLOW_REPLAYS, _TOO_LARGE):
            log.warning("job %s: %s", job_id, _TOO_LARGE)
        return False

    def _on_change(self) -> None:
        """Stops the steps even while a request is in flight. Any thread may call it."""
        self._host.notify()
        if self._host.halted and self._host.functions:
            self._host.loop.call_soon_threadsafe(self._steps.interrupt_all)

    def _check(self) -> None:
        if self._host.halted or self.workflow.fault:
            raise Halted

    # Replaying.

    def _new_replay(self, strict: bool, without: Collection[str] = ()) -> Replay:
        workflow = Workflow(self._host.journal, strict, self._started_ms)
        workflow.new_run = functools.partial(WorkflowRun, self._host)
        return Replay(
            workflow, self._host.kind.handler.version or 1, self._host.large_result, without
        )

    async def _run_replay(self, replay: Replay, live: bool) -> None:
        workflow, handler = replay.workflow, self._host.kind.handler

        async def begin() -> object:
            try:
                input = values.read(workflow, "", self._input, handler.definition.input_type, {})
            except ValueError as error:  # it is retried, because a deploy can fix the type
                raise ValueError(f"cannot decode the input: {error}") from None
            return await handler.function(workflow.run, input)

        workflow.replaying = not live or bool(self._host.writes)
        workflow.start(begin)
        await replay.run(self._host.writes, live)

    async def _rehearse(self, without: set[str]) -> Replay:
        """Returns another replay, whose mismatches are warnings. The caller has to close it."""
        replay = self._new_replay(False, without)
        replay.workflow.defaults = self.workflow.defaults.copy()
        try:
            await self._run_replay(replay, live=False)
        except BaseException:
            replay.workflow.close()
            raise
        return replay

    # New work.

    async def _run_live(self) -> None:
        workflow, steps = self.workflow, self._steps
        self._check()
        if self._host.lease.job["attempt"] > 1 or self._host.writes or self._continued:
            steps.inherited = {*workflow.unstarted.values(), *workflow.given_up}
            await self._recover_commits()
        # They take turns, so that neither fast steps nor frequent signals starve the others.
        order = [self._begin_round, self._ask, self._proceed, self._rest]
        duties = itertools.cycle(order)
        while not workflow.done:
            self._check()
            steps.stop_given_up()
            if steps.undos.holds_writes:
                await self._await_news(math.inf)
                duties = itertools.cycle(order)  # results precede a timer that is now overdue
            elif not await self._store_urgent_input():
                await next(duties)()
        if not workflow.retries:
            steps.stop_given_up()
            while steps.unwinding or steps.undos.holds_writes:
                await self._await_news(math.inf)
                self._check()
                steps.stop_given_up()

    async def _recover_commits(self) -> None:
        """Precedes any other input, which might give up a SQL step that has committed."""
        for call in list(self.workflow.unstarted.values()):
            run = None if call.given_up or self.workflow.done else self._steps.next_run(call)
            if run and (record := await run.recover()):
                await self._store([record])
                self._check()

    async def _store(self, records: list[Message]) -> None:
        """Stores and delivers inputs."""
        inputs = [record["path"] for record in records if "sent_within_ms" not in record]
        self._writes.collect()
        self._host.news.set()
        await self._writes.write(records, inputs)

    async def _store_urgent_input(self) -> bool:
        """Stores an input that precedes all new work, and returns whether there was one."""
        workflow = self.workflow
        turn = workflow.loop.turn + 1
        reason = self._host.lease.cancel_reason
        if self._committing:
            await self._await_commit(self._committing)
        elif workflow.pending:
            await self._store_pending()
        elif self._continued or self._replay.withdrawn:
            self._continued = False
            resumed = sorted(self._replay.withdrawn)
            await self._store([{"path": f"work.continue/{turn}", "continued": resumed}])
        elif not self._cancellation_is_due():
            return False
        elif self._steps.finished:  # the cleanup has to know what is done
            await self._store_finished()
        else:
            await self._store([{"path": f"work.cancel/{turn}", "canceled": reason}])
        return True

    def _cancellation_is_due(self) -> bool:
        return self._host.lease.cancel_reason is not None and self.workflow.cancel_reason is None

    async def _await_commit(self, run: Execution) -> None:
        if run in self._steps.finished:
            self._committing = None
            self._asked = {}
            await self._store([self._steps.settle(run)])
        elif run.may_commit:
            await self._await_news(math.inf)
        else:
            self._committing = None
            self._host.news.set()

    async def _store_pending(self) -> None:
        """Lists the oldest outcome that is stored and awaited, but is no input yet."""
        call = self.workflow.oldest_pending()
        outcome = self.workflow.stored_outcome(call) or {}
        # A mismatch must not be stored, or no rollback of the deploy could replay the job.
        self._replay.compare_arguments(call, kept=True)
        self._replay.compare_outcome(call, outcome)
        self._check()
        self._host.news.set()
        await self._writes.write(inputs=[outcome["path"]])

    async def _begin_round(self) -> None:
        await self._store_finished()
        if not self._steps.finished:  # the other duties are about to see all the news so far
            self._host.news.clear()

    async def _store_finished(self) -> None:
        if not self._steps.finished:
            return
        runs = list(itertools.islice(self._steps.finished, MAX_INPUTS))
        if len(runs) > 1:
            del runs[max(1, fitting((run.record or {} for run in runs), MAX_INPUTS)) :]
        records = [self._steps.settle(run) for run in runs]
        # A settlement may free a permit, and a failure begins a backoff.
        if any(record.keys() & {"settlement", "failure", "sent_within_ms"} for record in records):
            self._asked = {}
        await self._store(records)

    async def _ask(self) -> None:
        """Stores the queued records, and asks the node what is ready or suspends the job."""
        agenda = Agenda(self._host, self.workflow, self._steps)
        if self.workflow.ended_at is not None and not agenda.busy:
            self._warn_of_lingering_tasks()
        self._writes.collect()
        if not agenda.has_waits and 0 < agenda.until_ms <= self._writes.now_ms:
            await self._fire(agenda.timer)
        elif question := self._question_for(agenda):
            self._asked = question
            status = await self._writes.write(question=question | self._waits_of(agenda))
            self._ask_at = self._host.loop.time() + (status["recheck_ms"] or 1000) / 1000
            await self._apply(status, agenda.timer)
        elif self._writes.due:
            await self._store([])
        elif agenda.startable:  # the agenda is still valid, which saves `_proceed` a new one
            await self._start(agenda.startable)

    def _waits_of(self, agenda: Agenda) -> Message:
        waits = [wait | self._rejections.get(wait["path"], {}) for wait in agenda.waits]
        if not agenda.retains:
            return {"waits": waits}
        changes = self.workflow.waits.take_changes()
        changes["rejected"] = [{"path": path, **why} for path, why in self._rejections.items()]
        return {"waits": waits, "wait_changes": changes}

    def _warn_of_lingering_tasks(self) -> None:
        loop = self.workflow.loop
        if not any(task.cleanups for task in loop.tasks):
            problem = (
                f"the workflow has ended, but a task still waits at {lines.waiting_lines(loop)}"
            )
            advice = "let it cancel its children, pass on its CancelledError, and use run.cleanup"
            self.workflow.warn(codes.STEP_HUNG, f"{problem}: {advice}")

    async def _fire(self, timer: str) -> None:
        loop, turn = self.workflow.loop, self.workflow.loop.turn
        if loop.next_timer()[0] <= self._host.lease.job["workflow"]["now_ms"]:
            # After a restore, even a SQL step that was called just now may have committed.
            await self._recover_commits()
        if loop.turn == turn:
            await self._store([{"path": timer, "fired": True}])

    def _question_for(self, agenda: Agenda) -> Message | None:
        """Returns the fields of a JobAdvance, unless the node can have no news."""
        host, now = self._host, self._host.loop.time()
        if not agenda.busy and agenda.hands_back:
            raise Halted
        if not agenda.busy and not agenda.has_waits and not agenda.timer:
            self._report_deadlock()
        timer_in = self._timer_at() - now
        suspend = not agenda.busy and timer_in > _SHORT_WAIT_SECONDS
        question = {"waits": agenda.waits, "until_ms": agenda.until_ms, "suspend": suspend}
        if timer_in <= 0 or (agenda.retains and self.workflow.waits.changed):
            return question
        may_skip_time = agenda.timer and host.lease.job.get("time_skipping")
        if not (agenda.has_waits or suspend or may_skip_time):
            self._asked, self._ask_at = {}, math.inf
            return None
        return question if question != self._asked or now >= self._ask_at else None

    def _report_deadlock(self) -> None:
        where = lines.waiting_lines(self.workflow.loop)
        if self.workflow.loop.rounds == MAX_ROUNDS:
            problem = f"the workflow never becomes idle, at {where}: await a call or a real delay"
        else:
            problem = f"nothing can wake the workflow, at {where}: await a step, timer or signal"
        if errors := self.workflow.unread_errors():
            problem += f". A task that was never awaited has raised {errors[0]!r}"
        self.workflow.abort(codes.NOT_DETERMINISTIC, problem)

    async def _apply(self, status: Message, timer: str) -> None:
        workflow, offers = self.workflow, status["offers"]
        self._note_resolved(status)
        verdicts = {
            each["path"]: rejection_of(workflow.calls[each["path"]], each) for each in offers
        }
        self._rejections = {path: verdict for path, verdict in verdicts.items() if verdict}
        if any(map(status.get, ("offers", "resolved", "granted", "stale", "timer_due"))):
            self._asked = {}
            self._host.news.set()
        if self._cancellation_is_due():
            return
        if any(entry["done"] for entry in status["resolved"]):
            return  # a denial is stored already, and a rerun delivers outcomes in that order
        if status.get("timer_due"):
            await self._fire(timer)
        elif offers and not self._rejections:
            # The signals of a group go alone, since a child's turn may end the wait for them.
            offers = [offer for offer in offers if offer.get("valueless")] or offers
            await self._store([{"path": each["path"], "take": each["offer_id"]} for each in offers])

    def _note_resolved(self, status: Message) -> None:
        workflow, steps = self.workflow, self._steps
        for entry in status["resolved"]:
            self._host.journal.merge(entry)
            call = workflow.open.get(entry["path"])
            if call and entry["done"]:  # its permit has been denied
                workflow.check_pending(call)
                steps.forget(call)
            elif run := steps.run_at(entry["path"]):
                run.in_backoff = False
        for run in filter(None, map(steps.run_at, status.get("granted", ()))):
            run.meter.granted = True
        for run in filter(None, map(steps.run_at, status.get("stale", ()))):
            run.meter.number = 0

    async def _proceed(self) -> None:
        """Starts the steps that can start, and lets one SQL step commit."""
        workflow, steps = self.workflow, self._steps
        if workflow.unstarted and (startable := Agenda(self._host, workflow, steps).startable):
            await self._start(startable)
            if self._cancellation_is_due():
                return
        for run in steps.watched:
            if run in steps.running and run.commit and not run.commit.done():
                run.commit.set_result(None)
                self._committing = run
                return

    async def _start(self, runs: list[Execution]) -> None:
        if self.workflow.records:
            # A step may depend on a spawn or on generated defaults, as may the row of a SQL step.
            with_sql = (run.call.body and run.call.body.backend for run in runs)
            if self._writes.due or any(with_sql):
                await self._store([])
        await self._host.check_timeout()
        for run in runs:
            self._replay.check_moved(run.call)
            if run.call.type == "step":  # a question has passed this before its start
                self.workflow.check_undo_only(run.call)
        self._check()
        if not self._cancellation_is_due():
            for run in runs:
                self._steps.start(run)

    def _timer_at(self) -> float:
        until_ms, timer = self.workflow.loop.next_timer()
        return self._writes.local_time(until_ms) if timer else math.inf

    async def _rest(self) -> None:
        await self._await_news(min(self._ask_at, self._timer_at()))

    async def _await_news(self, until: float) -> None:
        host = self._host
        if not host.news.is_set():
            until = min(until, self._steps.next_hung_at(), self._steps.undos.held_until or math.inf)
            alarm = host.loop.call_at(until, host.news.set) if until < math.inf else None
            await host.news.wait()
            if alarm:
                alarm.cancel()
        host.news.clear()
