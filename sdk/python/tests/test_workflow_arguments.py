"""A step gets a copy of the data among its arguments, and any other object as it is."""

import asyncio
from collections import deque
from dataclasses import dataclass, field
from functools import cached_property, partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
import yarl
from pydantic import BaseModel, HttpUrl, PostgresDsn, Secret, SecretBytes, SecretStr
from support import failure, warnings_of

from holdfast_sdk import Backoff
from holdfast_sdk._values.arguments import copy_of, digest_of


class Request(BaseModel):
    source: Any
    page: int = 0


class Api(BaseModel):
    key: SecretStr
    _token: str | None = None


@dataclass
class Store:
    root: Path
    _connection = None


@dataclass
class Query[T]:
    source: T


@dataclass(slots=True)
class SlottedQuery:
    source: Any


def test_parallel_steps_get_a_model_as_it_was_at_each_call(app, kind, result):
    async def fetch(request) -> int:
        return request.page

    @app.workflow(kind)
    async def job(run, _):
        request = Request(source=HttpUrl("https://shop.example/"))
        fetches = []
        for page in (1, 2, 3):
            request.page = page
            fetches.append(run.step(f"page {page}", fetch, request))
        return await asyncio.gather(*fetches)

    assert result(job) == [1, 2, 3]


@pytest.mark.parametrize(
    "source",
    [
        HttpUrl("https://shop.example/"),
        PostgresDsn("postgres://a.example,b.example/shop"),
        yarl.URL("https://shop.example/"),
        Path("orders.csv"),
        SecretStr("key"),
        SecretBytes(b"key"),
        Secret[int](1234),
        ip_address("192.0.2.1"),
    ],
    ids=lambda source: type(source).__name__,
)
def test_an_immutable_field_is_data_only_for_copying(source):
    for record in (Request(source=source), Query[Any](source), SlottedQuery([Query(source)])):
        (copied,) = copy_of((record,))
        assert copied == record
        assert copied is not record
        assert digest_of((copied,)) == digest_of((object(),))


@pytest.mark.parametrize("client", [Api(key="key"), Store(Path("orders")), Query(Api(key="key"))])
def test_a_client_with_private_state_is_passed_as_it_is(client):
    assert copy_of((client,))[0] is client


@pytest.mark.parametrize("cyclic", [False, True])
def test_a_client_with_a_connection_is_passed_as_it_is(cyclic):
    client, batch = Query(SecretStr("key")), [1]
    client.connection = client if cyclic else object()
    passed_client, passed_batch = copy_of((client, batch))
    assert passed_client is client
    assert passed_batch is not batch


def test_a_set_of_paths_that_changes_after_the_call_keeps_its_released_digest():
    seen = {Path("a")}
    args = copy_of((seen,))
    seen.add(Path("b"))
    assert digest_of(args) == digest_of(({object(), object()},))


@dataclass
class Spool:
    directory: Any = Path("spool")
    count: int = 0
    files: list[Any] = field(default_factory=lambda: [float("nan"), {"a"}])

    @cached_property
    def index(self):
        return self.directory / "index"


class Login(BaseModel, extra="allow"):
    password: SecretStr = SecretStr("hunter2")
    count: int = 0


@dataclass
class Tally:
    directory: Path = Path("spool")
    count = 0  # without an annotation, this is no field


class Page(BaseModel):
    url: HttpUrl = HttpUrl("https://example.com/")
    count: int = 0


class Site(BaseModel):
    pages: list[Page]


class Incomparable:
    def __eq__(self, other):
        raise ValueError("the truth value is ambiguous")

    __hash__ = None


def count(record):
    record.count += 1


async def count_async(record):
    record.count += 1


def counted(page: Page) -> Page:
    page.count += 1
    return page


def setting(name, value):
    return lambda record: setattr(record, name, value)


CHANGES = {
    "sync": ("Spool", count, Spool()),
    "async": ("Spool", count_async, Spool()),
    "model": ("Login", count, Login()),
    "keyword": ("Spool", partial(count, record=Spool())),
    "bound": ("Spool", partial(count, Spool())),
    "in_collections": ("Spool", lambda all: count(all["a"][0][0]), {"a": [(Spool(),)]}),
    "in_a_record": ("SlottedQuery", lambda query: count(query.source), SlottedQuery(Spool())),
    "list_field": ("Spool", lambda spool: spool.files.append([]), Spool()),
    "set_field": ("Spool", lambda spool: spool.files[1].add("b"), Spool()),
    "secret": ("Login", setting("password", SecretStr("hunter3")), Login()),
    "extra_field": ("Login", setting("token", "hunter3"), Login()),
    "new_attribute": ("Spool", setting("_connection", object()), Spool()),
    "class_default": ("Tally", count, Tally()),
    "returns_another": ("Login", lambda page, login: count(login) or page, Page(), Login()),
    "cycle": ("Spool", lambda spool: spool.files.append(spool), Spool()),
    "incomparable": ("Spool", setting("count", Incomparable()), Spool()),
}
NO_LOSSES = {
    "read": (lambda spool, login: f"{spool} {login.model_dump()}", Spool(), Login()),
    "cached_property": (lambda spool: str(spool.index), Spool()),
    "same_value": (setting("count", 0), Login()),
    "always_copied": (count, Spool(directory="spool")),
    "gains_a_path": (setting("directory", Path("spool")), Spool(directory=None)),
    "list_around_it": (lambda spools: spools.clear(), [Spool()]),
    "still_shared": (count, Spool(directory=object())),
}


@pytest.fixture
def warnings_after(cluster, app, kind, start):
    def run_to_end(workflow):
        job = start(app.workflow(kind)(workflow))
        app.sync.result(job, timeout=20)
        return warnings_of(cluster, job)

    return run_to_end


@pytest.mark.parametrize("case", CHANGES)
def test_a_change_that_would_be_lost_fails_the_job(app, kind, start, case):
    name, *call = CHANGES[case]

    @app.workflow(kind)
    async def job(run, _):
        await run.step("change", *call)

    error = failure(app, start(job))
    assert error.code == "invalid_step"
    assert f"has changed its copy of an instance of {name}" in error.message
    assert "is lost: leave the argument unchanged, return the new value" in error.message
    assert "hunter" not in error.message


@pytest.mark.parametrize("case", NO_LOSSES)
def test_other_steps_get_no_warning(warnings_after, case):
    async def job(run, _):
        await run.step("use", *NO_LOSSES[case])

    assert warnings_after(job) == []


RESULTS = {
    "itself": (Page, lambda page: page),
    "collections": (dict[str, list[tuple[Page]]], lambda page: {"a": [(page,)]}),
    "deque": (deque[Page], lambda page: deque([page])),
    "model": (Site, lambda page: Site(pages=[page])),
}


@pytest.mark.parametrize("case", RESULTS)
def test_a_change_that_the_step_returns_gets_no_warning(warnings_after, case):
    returns, wrap = RESULTS[case]

    def change(page: Page) -> returns:
        return wrap(counted(page))

    async def job(run, _):
        await run.step("change", change, Page())

    assert warnings_after(job) == []


def test_a_returned_value_keeps_its_changes_in_a_map_and_a_replay(warnings_after):
    counts = []

    async def job(run, _):
        async def count_twice(page):
            page = await run.step("first", counted, page)
            await run.sleep("suspend", 1)
            return await run.step("second", counted, page)

        pages = await run.map("pages", [Page()] * 3, count_twice, limit=3)
        counts[:] = [page.count for page in pages]

    assert warnings_after(job) == []
    assert counts == [2, 2, 2]


def test_the_change_of_a_run_that_fails_is_discarded(warnings_after):
    counts = []

    def flaky(spool):
        counts.append(spool.count)
        if len(counts) == 1:
            spool.count += 1
            raise ConnectionError

    async def job(run, _):
        await run.step("flaky", flaky, Spool(), backoff=Backoff(first=0.001))

    assert warnings_after(job) == []
    assert counts == [0, 0]
