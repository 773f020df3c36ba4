"""The journal of the simulated node, and what a continue discards of it. Spec 17.2 and 17.5."""

from dataclasses import dataclass

FROM_END = "work.end"

_STARTS = {
    "retry": "step",
    "timer": "timer",
    "listen": "signal",
    "question": "question",
    "spawn": "child",
}
_OUTCOMES = {
    "result": "step",
    "failure": "step",
    "fired": "timer",
    "received": "signal",
    "answered": "question",
    "expired": "question",
    "joined": "child",
    "canceled": "cancellation",
    "continued": "continue",
    "interrupted": None,
}
_TYPES = _STARTS | _OUTCOMES
_REUSABLE = ("result", "spawn", "signal", "question")


@dataclass(eq=False)
class Entry:
    kind: str
    path: str
    fields: dict
    """What a worker gets of it."""
    ready_ms: float = 0
    """When a signal has arrived, or a timer, backoff, child or question is over."""
    ending: "Entry | None" = None
    """The outcome that the start of a wait gets at that time."""
    turn: int = 0
    once: bool = False
    sequence: int = 0

    def message(self):
        """Returns its JobCall."""
        call = {"path": self.path, "sequence": self.sequence, "done": self.kind in _OUTCOMES}
        if type := _TYPES.get(self.kind):
            call["type"] = type
        return call | self.fields

    @property
    def failed(self):
        return "error" in self.fields

    @property
    def unnamed(self):
        return self.path.startswith("work.")

    def within(self, name):
        return f"{self.path}/".startswith(f"{name}/")


class Journal:
    def __init__(self, entries=()):
        self.entries = []
        self.starts = {}
        self.outcomes = {}
        self.inputs = []
        """Pairs of an outcome, or None if it is withdrawn, and the entry that lists it."""
        self.unread = {}
        """The signals that no wait has taken, by their values."""
        for entry in entries:
            self.add(entry)

    def add(self, entry):
        self.entries.append(entry)
        entry.sequence = len(self.entries)
        if entry.kind in _STARTS:
            self.starts[entry.path] = entry
        elif entry.kind in _OUTCOMES:
            self.outcomes[entry.path] = entry
        if entry.kind == "turns":
            paths = entry.fields["turns"]["inputs"]
            self.inputs += [(self.outcomes.get(path), entry) for path in paths]
        elif entry.kind == "signal":
            self.unread[entry.fields["value"]] = entry
        elif entry.kind == "received":
            del self.unread[entry.fields["value"]]
        return entry

    def messages(self):
        return [entry.message() for entry in self.entries if entry.kind != "signal"]

    def has(self, kind):
        return any(entry.kind == kind for entry in self.entries)


class Continuation:
    """Mirrors internal/core/journal/continue_workflow.go, but for its use of generations."""

    def __init__(self, journal, verdict, start):
        self.discarded = set()
        self._journal = journal
        if start in (None, FROM_END):
            self._discard(lambda entry: entry.sequence in verdict["discard"])
            if start == FROM_END:
                self._cut(self._first_input(self.discarded), _REUSABLE)
        else:
            self._discard_from(start)
        self._discard_last_calls()
        self._reset_unfinished()

    def kept(self):
        return [entry for entry in self._journal.entries if entry not in self.discarded]

    def _discard(self, unwanted):
        self.discarded.update(filter(unwanted, self._journal.entries))

    def _first_input(self, entries):
        """Returns the index of the first input that is among the entries, or None."""
        inputs = enumerate(self._journal.inputs)
        return next((index for index, (outcome, _) in inputs if outcome in entries), None)

    def _cut(self, first, survivors=()):
        if first is None:
            return
        inputs = self._journal.inputs
        _, write = inputs[first]
        kept_turns = [listing for _, listing in inputs].index(write)
        for index, (outcome, _) in enumerate(inputs[kept_turns:], kept_turns):
            if outcome and (outcome.unnamed or (index >= first and outcome.kind not in survivors)):
                self.discarded.add(outcome)

        def follows(entry):
            if entry.kind == "interrupted":
                return entry.turn > kept_turns
            return entry.sequence >= write.sequence and entry.kind not in survivors

        self._discard(follows)

    def _discard_from(self, name):
        journal = self._journal
        named = [entry for entry in journal.entries if entry.within(name)]
        gave_up = {entry.turn - 1 for entry in named}
        ends, later = [], []
        for index, (outcome, write) in enumerate(journal.inputs):
            if outcome in named or index in gave_up:
                ends.append(index)
            if write.sequence > named[0].sequence:
                later.append(index)
        pending = self._pending_outcomes()
        named_at = next((index for index, entry in enumerate(pending) if entry in named), None)
        if ends or named_at is None:
            self._cut(min(ends or later, default=None))
            self.discarded.update(pending)
        else:
            canceled = [entry for entry in journal.entries if entry.kind == "canceled"]
            self._cut(self._first_input(canceled))
            self.discarded.update(pending[named_at:])
        taken = [entry.fields["value"] for entry in named if entry.kind == "received"]
        self._discard(lambda entry: entry.kind == "signal" and entry.fields["value"] in taken)
        self.discarded.update(named)

    def _pending_outcomes(self):
        listed = {outcome for outcome, _ in self._journal.inputs}

        def ends_step(entry):
            is_result = entry.kind == "result" and not entry.path.endswith("/send")
            return is_result or entry.kind == "failure"

        unlisted = set(self._journal.outcomes.values()) - listed
        return sorted(filter(ends_step, unlisted), key=lambda entry: entry.sequence)

    def _discard_last_calls(self):
        for entry in reversed(self.kept()):
            if entry.kind == "turns":
                if entry.fields["turns"]["inputs"]:
                    return
                self.discarded.add(entry)

    def _reset_unfinished(self):
        """Steps get their attempts back, and the questions without an answer are sent again."""
        finished = [entry.path for entry in self.kept() if entry.kind in _OUTCOMES]
        for entry in self.kept():
            if entry.kind == "retry" and not any(map(entry.within, finished)):
                self.discarded.add(entry)
            has_expired = entry.kind == "result" and entry.ending and entry.ending.failed
            if has_expired and entry.ending.path not in finished:
                self.discarded.add(entry)
