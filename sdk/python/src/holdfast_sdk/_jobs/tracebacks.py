"""Formats the traceback that is stored with a failure. Spec 16.4.

The standard formatter would let one long message or deep stack crowd out the line that has failed,
and it runs more of an exception's own code.
"""

import textwrap
import traceback
from collections.abc import Iterator
from typing import NamedTuple

from .._errors import StepError, members_of, text_of, truncate
from .._runtime.stack import is_ours

_MAX_BYTES = 8 << 10
_MAX_SHOWN = 8
_MAX_VISITED = 1000
_MAX_GROUP_DEPTH = 5
_CUT = "\n…\n"
_CAUSE = "The above exception was the direct cause of the following exception:"
_CONTEXT = "During handling of the above exception, another exception occurred:"


class _Section(NamedTuple):
    error: BaseException
    heading: str
    """How it relates to the previous one."""
    depth: int
    """The number of exception groups around it."""


def traceback_of(error: BaseException) -> str:
    """Returns at most 8 KiB, which is empty if it would say nothing new. It does not raise."""
    try:
        return "" if _only_passes_on(error) else _format(error)
    except Exception:  # an exception can override any attribute, and the failure matters more
        return ""


def _only_passes_on(error: BaseException) -> bool:
    """The failure of a step has its own traceback."""
    if members := _members(error):
        return all(map(_only_passes_on, members))
    return isinstance(error, StepError)


def _format(error: BaseException) -> str:
    sections = list(_sections(error, "", 0, set()))
    if (omitted := len(sections) - _MAX_SHOWN) > 0:
        half = _MAX_SHOWN // 2
        del sections[half:-half]
        sections[half] = sections[half]._replace(heading=f"… {omitted} more exceptions …")
    stacks = [_stack_of(section.error) for section in sections]
    if not any(stacks):  # as for a timeout, which the SDK has raised
        return ""
    texts = []
    room = _MAX_BYTES
    # Short sections go first, and leave the rest of their share to the long ones.
    order = sorted(range(len(sections)), key=lambda i: len(stacks[i]))
    for done, i in enumerate(order):
        text = _format_section(sections[i], stacks[i], room // (len(order) - done))
        texts.append((i, text))
        room -= len(text.encode())
    return "".join(text for _, text in sorted(texts))


def _sections(error: BaseException, heading: str, depth: int, seen: set[int]) -> Iterator[_Section]:
    """Yields the exceptions in the order in which Python prints them, the first cause first."""
    chain = []
    link: BaseException | None = error
    while link is not None and id(link) not in seen and len(seen) < _MAX_VISITED:
        seen.add(id(link))
        chain.append(link)
        link = _predecessor(link)
    for link in reversed(chain):
        if link is not chain[-1]:
            heading = _CONTEXT if link.__cause__ is None else _CAUSE
        yield _Section(link, heading, depth)
        members = _members(link) if depth < _MAX_GROUP_DEPTH else []
        for number, member in enumerate(members, 1):
            title = f"Exception {number} of {len(members)} in the group:"
            yield from _sections(member, title, depth + 1, seen)


def _predecessor(error: BaseException) -> BaseException | None:
    if error.__cause__ is not None or error.__suppress_context__:
        return error.__cause__
    return error.__context__


def _members(error: BaseException) -> list[BaseException]:
    return [each for each in members_of(error) if isinstance(each, BaseException)]


def _stack_of(error: BaseException) -> str:
    frames = (each for each in traceback.walk_tb(error.__traceback__) if not is_ours(each[0]))
    return "".join(traceback.StackSummary.extract(frames).format())


def _format_section(section: _Section, stack: str, limit: int) -> str:
    """The message gets a quarter of the limit, so that the innermost frame survives the cut."""
    name, message = type(section.error).__qualname__, text_of(section.error)
    lines = [f"{name}: {message}" if message else name, *_notes_of(section.error)]
    text = truncate("\n".join(lines), limit // 4) + "\n"
    if stack:
        text = f"Traceback (most recent call last):\n{stack}{text}"
    if section.heading:
        text = f"\n{section.heading}\n\n{text}"
    return _cut_middle(textwrap.indent(text, "  " * section.depth), limit)


def _notes_of(error: BaseException) -> list[str]:
    notes = vars(error).get("__notes__")
    return [text_of(note) for note in notes] if isinstance(notes, list) else []


def _cut_middle(text: str, limit: int) -> str:
    data = text.encode(errors="replace")
    if len(data) > limit:
        room = limit - len(_CUT.encode())
        head = room // 4
        data = data[:head] + _CUT.encode() + data[head - room :]
    return data.decode(errors="ignore")
