"""Debuggers, loggers and clients in workflow code."""

import threading
from types import FunctionType

import pytest
from support import eventually


@pytest.fixture
def outcome(app, start):
    """Runs a job until it completes or has an error."""

    def outcome(job):
        submitted = start(job)

        def settled():
            found = app.sync.get(submitted)
            return found if found.error_code or found.state == "completed" else None

        return eventually(settled)

    return outcome


def test_a_debugger_may_start_a_thread(app, kind, outcome):
    def evaluate(expression):
        expression()

    in_debugger = FunctionType(evaluate.__code__, {"__name__": "_pydevd_bundle.pydevd_vars"})

    @app.workflow(kind)
    async def job(run, _):
        in_debugger(lambda: threading.Thread().start())

    assert outcome(job).error_message is None
