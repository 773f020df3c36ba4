import asyncio
import contextlib
import json
import subprocess
import sys
import time

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import await_suspension, cli, eventually, running

from holdfast_sdk import Backoff, ClusterError, Holdfast, JobFailedError, Snooze, Submission
from holdfast_sdk.opentelemetry import Tracing


class Spans(InMemorySpanExporter):
    def __init__(self):
        super().__init__()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self))
        self.span = self.provider.get_tracer("test").start_as_current_span

    def tree(self, count):
        """Returns each span's ancestry and outcome, in the order of their starts."""
        eventually(lambda: len(self.get_finished_spans()) >= count)
        spans = {span.context.span_id: span for span in self.get_finished_spans()}

        def path(span):
            return (f"{path(spans[span.parent.span_id])} > " if span.parent else "") + span.name

        ordered = sorted(spans.values(), key=lambda span: span.start_time)
        return [(path(span), span.attributes.get("holdfast.outcome")) for span in ordered]


@pytest.fixture
def spans():
    return Spans()


@pytest.fixture
def app(cluster, spans):
    return Holdfast(cluster.urls, middleware=[Tracing(spans.provider)])


def test_a_trace_reaches_attempts_steps_and_children(app, kind, start, spans):
    failures = [ValueError("the secret input")]

    def flaky():
        if failures:
            raise failures.pop()

    def query():
        with spans.span("query"):
            pass

    @app.job(f"{kind}-child")
    def child(run, _):
        run.step("sync", query)

    @app.job(kind)
    async def job(run, _):
        await run.step("flaky", flaky, backoff=Backoff(0.001))
        await run.step("outer", lambda: run.wait_for("go", bool))
        run.spawn("child", child, None, detached=True)

    with spans.span("request"):
        submitted = start(job, "the secret input")
    spans.tree(6)
    app.sync.signal(submitted, "go", True)
    run = f"request > submit {kind} > run {kind}"
    spawn = f"{run} > submit {kind}-child"
    assert spans.tree(12) == [
        ("request", None),
        (f"request > submit {kind}", None),
        (run, "waiting"),
        (f"{run} > step flaky", "retried"),
        (f"{run} > step flaky", "completed"),
        (f"{run} > step outer", "waiting"),
        (run, "completed"),
        (f"{run} > step outer", "completed"),
        (spawn, None),
        (f"{spawn} > run {kind}-child", "completed"),
        (f"{spawn} > run {kind}-child > step sync", "completed"),
        (f"{spawn} > run {kind}-child > step sync > query", None),
    ]
    finished = spans.get_finished_spans()
    errors = [span.attributes["error.type"] for span in finished if not span.status.is_ok]
    assert errors == ["handler_failed"]
    assert not any("secret" in span.to_json() for span in finished)
    attempt = next(span for span in finished if span.name == f"run {kind}")
    assert attempt.kind == trace.SpanKind.CONSUMER
    assert attempt.attributes == {
        "messaging.system": "holdfast",
        "messaging.operation.name": "run",
        "messaging.operation.type": "process",
        "messaging.destination.name": kind,
        "messaging.message.id": submitted.id,
        "holdfast.attempt": 1,
        "holdfast.outcome": "waiting",
    }


def test_the_outcomes_of_attempts(app, kind, result, spans):
    @app.job(kind, backoff=Backoff(0.001))
    async def job(run, _):
        if run.attempt < 3:
            raise Snooze(0.001) if run.attempt == 1 else ValueError()
        await app.cancel(run.job_id)
        await run.step("next", lambda: None)
        await run.sleep("nap", 60)

    with pytest.raises(JobFailedError):
        result(job)

    def outcomes():
        ended = [span for span in spans.get_finished_spans() if span.name == f"run {kind}"]
        ended.sort(key=lambda span: span.start_time)
        return len(ended) == 3 and [span.attributes["holdfast.outcome"] for span in ended]

    assert eventually(outcomes) == ["waiting", "retried", "cancelled"]


def test_the_submissions_of_a_batch_are_siblings_and_need_no_room_for_labels(app, kind, spans):
    full = {str(i): "" for i in range(16)}
    batch = [Submission(kind, None), Submission(kind, None, labels=full)]
    with spans.span("request"):
        traced, untraced = asyncio.run(app.submit_many(batch))
        again, _ = app.sync.submit_many(batch)
        with pytest.raises(ClusterError):
            app.sync.submit(kind, None, priority=10)
    assert (list(traced.labels), untraced.labels) == (["traceparent"], full)
    assert again.labels == traced.labels
    submit = f"request > submit {kind}"
    assert spans.tree(6)[1:] == [(submit, None)] * 5
    errors = [span.attributes.get("error.type") for span in spans.get_finished_spans()]
    assert errors == [None] * 4 + ["InvalidArgument", None]


def test_broken_middleware_does_not_repeat_a_step(cluster, kind, caplog):
    @contextlib.contextmanager
    def broken(operation):
        yield
        raise RuntimeError(f"broken {operation.type}")

    app, effects = Holdfast(middleware=[broken, lambda _: 1 / 0]), []
    job = app.job(kind)(lambda run, _: run.step("effect", effects.append, run.kind))
    with cluster.worker(app):
        app.sync.result(app.sync.submit(job, None), timeout=10)
    assert effects == [kind]
    assert "broken step" in caplog.text


def test_the_sdk_does_not_import_opentelemetry():
    check = "import sys, holdfast_sdk; assert 'opentelemetry' not in sys.modules"
    subprocess.run([sys.executable, "-c", check], check=True)


def test_a_step_records_how_long_it_took(cluster, app, kind, start):
    submitted = start(app.job(kind)(lambda run, _: run.step("nap", time.sleep, 0.05)))
    app.sync.result(submitted, timeout=10)
    history = cli("job", "history", submitted.id, "--addrs", cluster.addrs[0], "--output", "json")
    [took] = [
        e["payload"]["took_ms"]
        for e in json.loads(history)["events"]
        if e["event_type"] == "work.step"
    ]
    assert 50 <= took < 10_000


@pytest.mark.parametrize("ending", ["completed", "cancelled"])
def test_a_workflow_exports_each_span_once(app, kind, start, spans, ending):
    def query():
        with spans.span("query"):
            pass

    @app.workflow(kind)
    async def job(run, _):
        with spans.span("order"):
            for name in "ab":
                with spans.span("item"):
                    await run.step(name, query)
            run.spawn("child", "unhandled", None, detached=True)
            await run.wait_for("go", bool)

    submitted = start(job)
    eventually(lambda: len(spans.get_finished_spans()) >= 9)
    if ending == "completed":
        app.sync.signal(submitted, "go", True)
    else:
        app.sync.cancel(submitted)
    attempt = f"submit {kind} > run {kind}"
    assert sorted(spans.tree(11), key=str) == sorted(
        [
            (f"submit {kind}", None),
            (attempt, "waiting"),
            (attempt, ending),
            (f"{attempt} > order", None),
            (f"{attempt} > order > submit unhandled", None),
            *[(f"{attempt} > order > item", None)] * 2,
            *[(f"{attempt} > order > item > step {name}", "completed") for name in "ab"],
            *[(f"{attempt} > order > item > step {name} > query", None) for name in "ab"],
        ],
        key=str,
    )
    finished = spans.get_finished_spans()
    assert len(finished) == 11
    starts = {span.name: span.start_time for span in finished}
    assert starts["order"] < starts["step b"]


def test_the_spans_of_a_resumed_workflow_belong_to_the_current_attempt(app, kind, spans):
    starts = []

    @app.workflow(kind, keep_in_memory=True)
    async def job(run, _: None) -> None:
        starts.append(run.attempt)
        await run.step("long journal", lambda: "x" * 5000)
        await run.wait_for("first", bool)
        with spans.span("open"):
            await run.wait_for("second", bool)
            await run.step("inside", int)
        with spans.span("own"):
            pass
        await run.step("after", int)
        run.spawn("child", f"{kind}-child", None, detached=True)

    with running(app):
        submitted = app.sync.submit(job, None)
        for name in "first", "second":
            await_suspension(app, submitted)
            app.sync.signal(submitted, name, True)
        app.sync.result(submitted, timeout=20)
    assert starts == [1, 2]
    by_name = {span.name: span for span in spans.get_finished_spans()}
    last_run = by_name[f"run {kind}"]
    assert last_run.attributes["holdfast.attempt"] == 3
    for name in "own", "step after", f"submit {kind}-child":
        assert by_name[name].parent == last_run.context
    assert by_name["step inside"].parent == by_name["open"].context
