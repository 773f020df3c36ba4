"""Counts effects outside the engine.

It sees what workflow code sees, the runs of functions, the database and the node.
"""

import asyncio
import contextlib
import itertools
import math
from collections import Counter
from dataclasses import dataclass

from .journal import FROM_END, Rerun
from .programs import STEPS

_HUNG_SECONDS = 10


@dataclass(eq=False)
class Function:
    """One run of a step's function."""

    path: str
    canceled_at: float = math.inf


class AttemptWatch:
    """Checks what has to hold at every moment of an attempt."""

    def __init__(self, oracle, node):
        self.events = []
        self.winners = {}
        """The path of the call that has won each race, or None if that took more than a call."""
        self.running = []
        self.knows_of_cancellation = bool(node.cancel_reason)
        self._oracle = oracle
        self._expect = oracle.expect
        self._node = node
        self._now = asyncio.get_running_loop().time
        self._called = set()
        self._given_up = {}
        self._returned = set()

    def observe(self, event):
        self.events.append(event)
        if event.what == "called":
            self._called.add(event.path)
        elif event.what == "gave up":
            self._given_up[event.path] = self._now()

    def resume(self, earlier):
        """A workflow that was kept in memory does not see its earlier events again."""
        self.winners = earlier.winners.copy()
        for event in earlier.events:
            self.observe(event)

    def step_starts(self, path):
        """For a SQL step, this precedes the wait for its row."""
        expect = self._expect
        expect(path in self._called, "a step ran for the end of an attempt", path)
        expect(path not in self._given_up, "a step started after it was given up", path)
        overtaken = self._busy() & self._given_up.keys()
        expect(not overtaken, "a step overtook one that was given up", path)
        if self.knows_of_cancellation:
            expect(self._node.journal.has("canceled"), "a step preceded the cancellation", path)

    @contextlib.contextmanager
    def function(self, kind, path, argument):
        if kind != "sql":
            self.step_starts(path)
        self._oracle.count_effect(kind, path, argument)
        function = Function(path)
        self.running.append(function)
        try:
            yield function
        finally:
            self.running.remove(function)
        if function.canceled_at == math.inf:
            given_up_at = self._given_up.get(path, math.inf)
            self._expect(given_up_at >= self._now(), "a step was given up but not canceled", path)
            if kind not in ("sql", "question"):
                self._returned.add(path)

    def _busy(self):
        """Returns the paths of the functions that have neither returned nor hung."""
        now = self._now()
        return {each.path for each in self.running if now < each.canceled_at + _HUNG_SECONDS}

    def suspends(self, permits):
        self._oracle.counts["suspensions"] += 1
        self._leaves([p for p, permit in permits.items() if permit.granted or p in self._given_up])

    def finishes(self, outcome):
        self._expect(
            "failure" not in outcome or "workflow" in outcome, "an attempt failed", outcome
        )
        self._leaves(self._node.permits)

    def _leaves(self, permits):
        self._expect(not permits, "a permit was left", permits)
        self._expect(not self._busy(), "the job left while a function was running", self._busy())
        lost = self._returned - self._given_up.keys() - self._node.journal.outcomes.keys()
        self._expect(not lost, "the job left without storing a result", lost)


class Oracle:
    """Checks what has to hold across attempts and continues."""

    def __init__(self, node, database, report):
        self.counts = Counter()
        self.watches = []
        """Those of the attempts since the latest continue."""
        self.ran = set()
        """The paths whose functions have run since then."""
        self._node = node
        self._database = database
        self._report = report
        self._ran_once = set()
        self._finished = set()
        self._delivered_rows = set()
        self._delivered_signals = set()
        self._due_ms = {}
        self._promised = set()
        """The calls that have had effects, and their results. A plain continue retains them."""
        self._kept = set()
        self._kept_winners = {}

    def expect(self, condition, problem, detail=""):
        if not condition:
            self._report(f"{problem}: {detail}")

    def watch_attempt(self):
        self.counts["attempts"] += 1
        self.watches.append(AttemptWatch(self, self._node))
        return self.watches[-1]

    def count_effect(self, kind, path, argument):
        node, expect = self._node, self.expect
        self.counts[f"{kind} functions"] += 1
        self.ran.add(path)
        self._promised.add(("called", kind, path, None if kind == "question" else argument))
        expect(path not in self._kept, "a rerun repeated a step that it did not name", path)
        stored = path in node.journal.outcomes or f"{path}/send" in node.journal.outcomes
        expect(not stored and path not in self._finished, "a finished step ran again", path)
        if kind in ("once", "limited"):
            permit = node.permits.get(path)
            expect(permit and permit.granted, "a step ran without its permit", path)
        if kind == "once":
            expect(path not in self._ran_once, "an at-most-once step ran again", path)
            self._ran_once.add(path)

    def job_ends(self):
        node, events = self._node, self.watches[-1].events
        self.counts[node.state] += 1
        for watch in self.watches:
            if watch.events != events[: len(watch.events)]:
                pairs = itertools.zip_longest(watch.events, events)
                difference = next(pair for pair in pairs if pair[0] != pair[1])
                self._report(f"a replay saw something else: {difference}")
        if node.journal.has("canceled"):
            self.expect(node.state == "canceled", "the job ignored its cancellation")
        self._check_calls(events)
        self._check_rows(events)
        self._check_signals(events)
        self._check_blocks(events)
        self._check_races(self.watches[-1].winners)

    def _check_calls(self, events):
        journal, expect = self._node.journal, self.expect
        lost = self._promised - {event[:4] for event in events}
        expect(not lost, "the last replay lacks an effect", lost)
        unrecorded = {p for p in self.ran if not journal.outcomes.keys() & {p, f"{p}/send"}}
        expect(not unrecorded, "the journal does not say how a step ended", unrecorded)
        for event in events:
            if event[:2] == ("called", "child"):
                expect(event.path in journal.starts, "a child was not spawned", event.path)
                self._promised.add(event[:4])
            elif event.what == "got" and event.kind in (*STEPS, "question"):
                self._promised.add(event[:4])
                self._finished.add(event.path)

    def _check_rows(self, events):
        self._delivered_rows |= _results(events, "sql")
        self.check_database()

    def check_database(self):
        rows = {(path, value) for (_, path), value in self._database.rows.items()}
        difference = rows ^ self._delivered_rows
        self.expect(not difference, "the SQL rows are not those that were delivered", difference)

    def _check_signals(self, events):
        receipts = [entry for entry in self._node.journal.entries if entry.kind == "received"]
        taken = {(entry.path, entry.fields["value"]) for entry in receipts}
        delivered = _results(events, "signal")
        self.expect(delivered <= taken, "a signal was delivered but not taken", delivered - taken)
        self._delivered_signals |= delivered
        lost = taken - self._delivered_signals
        self.expect(not lost, "a signal did not reach its caller", lost)

    def _check_blocks(self, events):
        began = {event.path: event for event in events if event.what == "called"}
        ended = {event.path: event for event in events if event.what in ("got", "failed")}
        for path, event in began.items():
            if event.kind == "cleanup":
                self.expect(path in ended, "a cleanup did not reach its end", path)
            elif event.kind in ("timer", "timeout"):
                # A named timer keeps its deadline in a continue.
                due_ms = self._due_ms.setdefault(path, round((event.at + event.value) * 1000))
                is_early = path in ended and round(ended[path].at * 1000) < due_ms
                self.expect(not is_early, "a timer fired early", path)

    def _check_races(self, winners):
        for race in winners.keys() & self._kept_winners.keys():
            self.counts["races after a rerun"] += 1
            before, after = self._kept_winners[race], winners[race]
            self.expect(after == before, "a race has another winner", f"{after}, not {before}")

    def must_keep(self, start):
        """Returns the finished calls that neither the names of a rerun nor the verdict cover."""
        if not isinstance(start, Rerun):
            return set()
        finished, covered = set(), set()
        for path, entry in self._node.journal.outcomes.items():
            call = path.removesuffix("/send")
            if path in start or entry.sequence in self._node.verdict["discard"]:
                covered.add(call)
            elif entry.kind != "interrupted" and (call == path or entry.failed):
                finished.add(call)
        return finished - covered

    def job_continues(self, start, include_once, reopened, kept):
        """With a starting point or `include_once`, the operator asks for some work to be redone."""
        named = "with names" if isinstance(start, Rerun) else "from a call"
        how = {None: "plain", FROM_END: "from the end"}.get(start, named)
        self.counts[f"continues {how}"] += 1
        self.counts["second continues"] += self._node.life == 3
        self._kept = kept
        winners = self.watches[-1].winners
        self._kept_winners = {race: path for race, path in winners.items() if path in kept}
        self.watches = []
        self.ran = set()
        if include_once:
            self._ran_once -= reopened
        if start is not None:
            self._promised.clear()
        if start not in (None, FROM_END):
            self._finished -= reopened


def _results(events, kind):
    return {(event.path, event.value) for event in events if event[:2] == ("got", kind)}
