"""A step gets a copy of the data among its arguments, and any other object as it is."""

import asyncio
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Generic, TypeVar

import pytest
import yarl
from pydantic import BaseModel, HttpUrl, PostgresDsn, Secret, SecretBytes, SecretStr

from holdfast_sdk._values.arguments import copy_of, digest_of

T = TypeVar("T")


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
class Query(Generic[T]):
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
