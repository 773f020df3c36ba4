"""Notices that a step has changed its copy of an argument, which later steps do not see."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from .parts import DICTS, is_record, objects_in, parts_of

_ADVICE = (
    "leave the argument unchanged, return the new value from a function with a return annotation,"
    " and pass it to the next step. Return no secret."
    " Use a global variable only for state that may be lost, such as a client's cache"
)


class LostChanges:
    def __init__(self, function: Callable[..., object], copies: list[object]) -> None:
        self._function = function.func if isinstance(function, partial) else function
        self._states = [(each, _state_of(each)) for each in copies]

    def problem(self, result: object) -> str:
        """Names no value, which may be a secret. A copy in the result is stored with its change."""
        returned = _identities_in(result)
        function = getattr(self._function, "__qualname__", type(self._function).__name__)
        for each, state in self._states:
            if id(each) not in returned and _differs(each, state):
                change = f"has changed its copy of an instance of {type(each).__name__}"
                return f"the step function {function} {change}, so the change is lost: {_ADVICE}"
        return ""


def _identities_in(result: object) -> set[int]:
    """Returns the IDs of the records, sets and deques at any depth. No iterator is consumed."""
    found: set[int] = set()
    pending = [result]
    while pending:
        for each in objects_in(pending.pop()):
            has_parts = is_record(each) or isinstance(each, set | frozenset | deque)
            if has_parts and id(each) not in found:
                found.add(id(each))
                pending.append(parts_of(each))
    return found


def _differs(record: object, state: object) -> bool:
    try:
        return bool(_state_of(record) != state)
    except Exception:  # the step has added a cycle, or a value that cannot be compared
        return True


def _state_of(value: Any) -> Any:
    """Copies only the containers. The other values in such an argument are immutable."""
    if is_record(value):
        attributes = {
            name: item
            for name, item in getattr(value, "__dict__", {}).items()
            # Reading a cached property adds an attribute, but is no change.
            if not hasattr(getattr(type(value), name, None), "__get__")
        }
        return type(value), _state_of(attributes | (parts_of(value) or {}))
    if isinstance(value, DICTS):
        return {key: _state_of(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_state_of, value))
    return frozenset(value) if isinstance(value, set) else value
