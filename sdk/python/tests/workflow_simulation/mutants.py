"""Each mutant breaks one rule of the engine or the node, through pytest's `monkeypatch`."""

import asyncio

from holdfast_sdk._leasing import hung
from holdfast_sdk._workflow import groups, rehearsal
from holdfast_sdk._workflow.attempt import Attempt
from holdfast_sdk._workflow.execution import Execution
from holdfast_sdk._workflow.steps import Steps
from holdfast_sdk._workflow.tasks import Task
from holdfast_sdk._workflow.workflow import Workflow
from holdfast_sdk._workflow.writes import Writes

from .database import Row
from .generated import rerun_scenario_of, scenario_of
from .journal import Continuation

MUTANTS = {}
"""What the oracle has to report for each mutant, a seed with which it does, and its scenarios."""

_WRONG_ROWS = "the SQL rows are not those that were delivered"


def _mutant(problem, seed, scenarios=scenario_of):
    def register(function):
        MUTANTS[function] = problem, seed, scenarios
        return function

    return register


def _wrap(patch, owner, name):
    """Replaces a function with one that gets the original as its first argument."""
    original = getattr(owner, name)
    return lambda wrapper: patch.setattr(owner, name, lambda *args: wrapper(original, *args))


async def _do_nothing(*_):
    pass


@_mutant("a replay saw something else", seed=0)
def an_input_is_delivered_before_it_is_stored(patch):
    @_wrap(patch, Writes, "_write")
    async def write(original, self, records, inputs, rest):
        if not inputs or not records or not all("result" in record for record in records):
            return await original(self, records, inputs, rest)
        turns = self._turns(inputs)
        for record in records:
            outcome = {"type": "step", "done": True, "sequence": 0, "value": record["result"]}
            self._host.journal.merge(outcome | {"path": record["path"]})
        self._host.writes.append(turns | {"at_ms": self.now_ms})
        await self._replay.apply(self._host.writes[-1])
        return await self._send({"records": records, "turns": turns})


@_mutant("a replay saw something else", seed=13)
def inputs_are_delivered_in_another_order_than_the_stored_one(patch):
    @_wrap(patch, Writes, "_send")
    async def send(original, self, request):
        status = await original(self, request)
        if turns := status.get("turns"):
            status["turns"] = turns | {"inputs": turns["inputs"][::-1]}
        return status


@_mutant("a signal did not reach its caller", seed=108)
def a_wait_that_has_lost_a_select_takes_a_signal(patch):
    @_wrap(patch, groups, "select")
    async def select(original, workflow, futures):
        winner = await original(workflow, futures)
        for future in futures:
            if future._call.outcome is None:
                workflow.loop.create_task(workflow.wait([future._call]))
        return winner


@_mutant("the journal does not say how a step ended", seed=0)
def giving_up_is_not_recorded(patch):
    patch.setattr(Steps, "_record_interruption", lambda *_: None)


@_mutant("a step was given up but not canceled", seed=2)
def giving_up_does_not_cancel_the_function(patch):
    patch.setattr(Execution, "interrupt", lambda self: None)


@_mutant("a step overtook one that was given up", seed=7)
def giving_up_does_not_wait_for_the_function(patch):
    patch.setattr(hung, "GRACE_SECONDS", 0)
    patch.setattr("holdfast_sdk._workflow.undos._MAX_WAIT_SECONDS", 0)


@_mutant("a permit was left", seed=4)
def giving_up_keeps_the_permit(patch):
    patch.setattr(Steps, "_release", lambda *_: None)


@_mutant(_WRONG_ROWS, seed=7)
def a_sql_step_commits_without_asking(patch):
    patch.setattr(Execution, "ask_to_commit", _do_nothing)


@_mutant(_WRONG_ROWS, seed=7)
def a_commit_is_not_the_next_input(patch):
    async def forget_commit(self, run):
        self._committing = None
        self._host.news.set()

    patch.setattr(Attempt, "_await_commit", forget_commit)


@_mutant(_WRONG_ROWS, seed=7)
def rows_are_not_read_after_a_replay(patch):
    patch.setattr(Attempt, "_recover_commits", _do_nothing)


@_mutant(_WRONG_ROWS, seed=24)
def rows_are_read_without_their_locks(patch):
    async def look(self, supervisor):
        return self._read()

    patch.setattr(Row, "look", look)


@_mutant("a cleanup did not reach its end", seed=19)
def a_cancellation_interrupts_a_cleanup(patch):
    patch.setattr(Task, "cancel", asyncio.Task.cancel)


@_mutant("a step ran for the end of an attempt", seed=16)
def a_suspension_is_an_ordinary_cancellation(patch):
    @_wrap(patch, Workflow, "close")
    def close(original, self):
        if self.run._host.lease.released:
            earlier = set(self.calls)
            self.take_turn(self._root.cancel)
            for call in self.open.values():
                if call.type == "step" and call.path not in earlier:
                    self.loop.outer.create_task(call.body.function(*call.body.args))
        original(self)


@_mutant("the last replay lacks an effect", seed=154)
def a_continue_ignores_the_calls_in_its_way(patch):
    @_wrap(patch, rehearsal, "_try_without")
    async def try_without(original, *args):
        return await original(*args) | {"obstacle": ""}


@_mutant("an at-most-once step ran again", seed=93)
def a_continue_reruns_an_at_most_once_step_that_was_given_up(patch):
    @_wrap(patch, Writes, "_send")
    async def send(original, self, request):
        for record in request["records"]:
            if "interrupted" in record:
                record.pop("settlement", None)
        return await original(self, request)


def _lose_after_the_cut(patch, *kinds):
    @_wrap(patch, Continuation, "_cut")
    def cut(original, self, first, survives=lambda entry: False):
        original(self, first, lambda entry: survives(entry) and entry.kind not in kinds)


@_mutant("a rerun repeated a step that it did not name", seed=3, scenarios=rerun_scenario_of)
def a_rerun_discards_the_failures_after_its_cut(patch):
    _lose_after_the_cut(patch, "failure")


@_mutant("a race has another winner", seed=23, scenarios=rerun_scenario_of)
def a_rerun_lets_waits_race_again(patch):
    _lose_after_the_cut(patch, "timer", "fired", "listen", "received", "joined")
