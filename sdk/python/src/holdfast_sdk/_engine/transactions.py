"""Notices a database transaction around steps.

A suspension, an error or a crash rolls it back, but the steps inside it stay recorded as done.
"""

import asyncio

from .. import codes
from .._runtime import databases
from .._runtime.databases import Transaction
from .frames import Frame, Position
from .state import AttemptState

_ADVICE = "begin and commit each transaction inside one step, with no step or wait inside it"


def begin_handler() -> None:
    databases.watch()
    databases.in_context.set(())  # the worker may have been started in a transaction


async def check_call(attempt: AttemptState, where: Position, path: str) -> None:
    """Precedes the function of a step, and a wait that can suspend the job."""
    databases.watch()  # a handler may import its library
    if where.foreign:
        return
    for transaction in filter(Transaction.is_open, databases.in_context.get()):
        if transaction.is_explicit() or _holds_writes(attempt, where, transaction):
            problem = f"{path!r} is called in an open transaction of {transaction.name}"
            await _report(
                attempt, where, path, transaction, f"{problem}, which a suspension would roll back"
            )


async def check_return(attempt: AttemptState, where: Position, step: Frame) -> None:
    """Precedes the record of a step's result, because a statement can begin a transaction too."""
    if not databases.of_step and not databases.in_context.get():
        return
    root = attempt.root
    own = list(filter(Transaction.is_open, list(databases.of_step.pop(step, {}))))
    # It may have changed an object that an earlier step has loaded, which causes no event.
    earlier = list(filter(Transaction.is_open, databases.of_step.pop(root, {})))
    if own or earlier:
        databases.of_step[root] = dict.fromkeys(own + earlier)
    shared = [each for each in earlier if _is_left(each, each.step)]
    shared += filter(Transaction.is_open, databases.in_context.get())
    uncommitted = [each for each in own if _is_left(each, step.path) and each.has_writes()]
    uncommitted += [each for each in shared if _holds_writes(attempt, where, each)]
    for transaction in uncommitted:
        problem = f"step {step.path!r} returned with uncommitted writes in {transaction.name}"
        await _report(
            attempt, where, step.path, transaction, f"{problem}, which may still be rolled back"
        )


def _is_left(transaction: Transaction, step: str | None) -> bool:
    """Reports whether no branch of a step, such as the loser of a race, is going to end it."""
    own_block = transaction.step == step and transaction.in_block()
    return not own_block and not transaction.in_use()


def _holds_writes(attempt: AttemptState, where: Position, transaction: Transaction) -> bool:
    """Reports whether it has writes that no concurrent step can be about to commit."""
    return set(attempt.frames()) <= set(where.frame.chain()) and transaction.has_writes()


async def _report(
    attempt: AttemptState, where: Position, path: str, transaction: Transaction, problem: str
) -> None:
    message = f"{problem}: {_ADVICE}"
    # A job must not fail because another one has opened a transaction on a shared connection.
    foreign = transaction.job_id not in (None, attempt.lease.job_id) and transaction.is_explicit()
    if not attempt.lenient and not foreign:
        attempt.fail(codes.INVALID_STEP, message)
        # `abort` would raise before the handler is canceled, which would then cut off its rollback.
        await asyncio.sleep(0)
        attempt.check_halted(where)
    if not transaction.reported:
        transaction.reported = True
        attempt.warn(codes.OPEN_TRANSACTION, message, path)
