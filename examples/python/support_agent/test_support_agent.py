"""Tests the application through its HTTP API, with a real node, relay and worker."""

import asyncio
import json
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from fastapi.testclient import TestClient
from prepare import prepare
from sqlalchemy import NullPool, event
from sqlalchemy.ext.asyncio import create_async_engine
from store import Ticket, app, sessions
from web import api

from holdfast_sdk.testing import Cluster

client = TestClient(api)


@pytest.fixture
def database(tmp_path: Path) -> Path:
    path = tmp_path / "support.db"
    # No pool, because the requests and the worker have different event loops here.
    sessions.configure(bind=create_async_engine(f"sqlite+aiosqlite:///{path}", poolclass=NullPool))
    return path


@pytest.fixture(autouse=True)
def cluster(holdfast_time_skipping_cluster: Cluster, database: Path) -> Iterator[Cluster]:
    cluster = holdfast_time_skipping_cluster
    with cluster.worker(app):
        asyncio.run(prepare())
        with cluster.relay(f"sqlite:{database}"):
            yield cluster


def open_ticket(message: str) -> str:
    return str(client.post("/tickets", json={"message": message}).json()["id"])


def replies(ticket: str) -> list[str]:
    """Returns the events of the ticket's stream, once its job has finished."""
    lines = client.get(f"/tickets/{ticket}/reply").text.splitlines()
    return [json.loads(line.removeprefix("data:")) for line in lines if line.startswith("data:")]


def next_approval() -> Any:
    while not (approvals := client.get("/approvals").json()):
        time.sleep(0.01)
    return approvals[0]


def decide(approval: Any, approved: bool) -> int:
    url = f"/tickets/{approval['ticket']}/approvals/{approval['number']}"
    return client.put(url, json={"approved": approved}).status_code


def refunds(database: Path) -> list[tuple[str, int]]:
    with closing(sqlite3.connect(database)) as connection:
        return connection.execute('SELECT "order", cents FROM refunds').fetchall()


def test_the_reply_is_streamed() -> None:
    ticket = open_ticket("Hello")
    assert replies(ticket)[-1] == "Which order is this about?"
    assert client.get(f"/tickets/{ticket}").json()["usage"]["tokens"] > 0
    assert client.get("/tickets/unknown/reply").status_code == 404


def test_an_approved_refund_is_booked_once(database: Path) -> None:
    ticket = open_ticket("Please refund order 17.")
    approval = next_approval()
    assert approval["call"] == {"order": "17", "cents": 2500}
    assert refunds(database) == []

    assert decide(approval, True) == 204
    assert decide(approval, True) == 409  # a double click
    assert replies(ticket)[-1] == "I have refunded 2500 cents for order 17."
    assert refunds(database) == [("17", 2500)]


def test_a_rejected_refund_is_not_booked(database: Path) -> None:
    ticket = open_ticket("Please refund order 17.")
    assert decide(next_approval(), False) == 204
    assert replies(ticket)[-1] == "Sorry, the refund was not approved."
    assert refunds(database) == []


# region deadline
def test_a_refund_expires_after_three_days(cluster: Cluster, database: Path) -> None:
    ticket = open_ticket("Please refund order 17.")
    approval = next_approval()

    cluster.advance(days=2, hours=23)
    assert client.get("/approvals").json() == [approval]

    cluster.advance(hours=1)
    assert replies(ticket)[-1] == "Sorry, the refund was not approved."
    assert decide(approval, True) == 409
    assert refunds(database) == []


# endregion


def test_a_ticket_that_is_not_stored_gets_no_job() -> None:
    def fail(*_: object) -> None:
        raise OSError("the disk is full")

    event.listen(Ticket, "before_insert", fail, once=True)
    with pytest.raises(OSError, match="disk"):
        open_ticket("Hello")
    stored = open_ticket("Hello again")
    replies(stored)
    assert [job.id for job in app.sync.jobs(state="any", kind="support")] == [stored]


def test_the_model_is_called_within_its_limit(cluster: Cluster) -> None:
    app.sync.limits.set("model", rate=(1, 3600))
    replies(open_ticket("Hello"))
    second = open_ticket("Hello again")
    assert client.get(f"/tickets/{second}").json()["state"] == "running"

    before = cluster.now()
    assert app.sync.result(second) == "Which order is this about?"
    assert (cluster.now() - before).total_seconds() > 1800


def test_the_budget_stops_an_expensive_ticket() -> None:
    ticket = open_ticket("word " * 20_000)
    assert replies(ticket) == []
    assert client.get(f"/tickets/{ticket}").json()["error"] == "budget_exhausted"
