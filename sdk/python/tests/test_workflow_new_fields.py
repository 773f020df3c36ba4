"""A deploy adds fields to the arguments that a waiting workflow has recorded."""

import dataclasses
from functools import partial
from pathlib import Path

import pydantic.dataclasses
import pytest
from pydantic import Field, create_model
from support import await_suspension, cli, eventually, warnings_of

from holdfast_sdk import Holdfast
from holdfast_sdk._values.arguments import MAX_SUBSETS, added_fields, copy_of, digest_of
from holdfast_sdk.testing import replay

WIDE = {f"option_{i}": 1 for i in range(20)}


def model(**defaults):
    fields = {name: (object, default) for name, default in defaults.items()}
    return create_model("Quote", cents=(int, ...), **fields)


def dataclass(**defaults):
    fields = [(name, object, default) for name, default in defaults.items()]
    return dataclasses.make_dataclass("Quote", [("cents", int), *fields])


def added(old, new):
    fields = added_fields(copy_of((new,)), digest_of((old,)), set(), MAX_SUBSETS)
    return {name for _, name in fields}


@pytest.mark.parametrize("record", [model, dataclass])
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({}, {"currency": "EUR"}),
        ({"tax": 19, "note": None}, {"currency": "EUR", "tags": ("web",)}),
        ({}, {"template": Path("quote.html")}),
        (WIDE, {"currency": "EUR", "tax": 19}),
    ],
)
def test_constant_defaults_are_found(record, old, new):
    before, after = record(**old)(cents=1), record(**old, **new)(cents=1)
    assert added(before, after) == new.keys()
    outer = record(lines=None)
    nested = [outer(cents=2, lines={"all": [each, each]}) for each in (before, after)]
    assert added(*nested) == new.keys()


def test_a_decoded_model_can_gain_any_number_of_fields():
    old = model(tax=19)(cents=1)
    assert added(old, model(tax=19, **WIDE)(**old.model_dump())) == WIDE.keys()


def test_a_default_inside_the_field_of_a_pydantic_dataclass_is_found():
    @pydantic.dataclasses.dataclass
    class Quote:
        cents: int
        currency: str = Field("EUR")

    assert added(model()(cents=1), Quote(1)) == {"currency"}


@pytest.mark.parametrize(
    "new",
    [
        pytest.param(model(tax=19, **WIDE)(cents=2), id="another value"),
        pytest.param(model(tax=7)(cents=1), id="another default"),
        pytest.param(model()(cents=1), id="removed"),
        pytest.param(model(tax=19, unit="EUR")(cents=1, unit="USD"), id="not the default"),
        pytest.param(model(tax=19, unit=Field(default_factory=lambda: 1))(cents=1), id="factory"),
        pytest.param(model(tax=19, file=...)(cents=1, file=Path("a")), id="required"),
    ],
)
def test_no_other_change_is_taken_for_a_new_field(new):
    assert not added(model(tax=19)(cents=1), new)


@pytest.fixture
def deploy(cluster, kind, effects):
    def charge(quote):
        effects.append(quote.cents)

    def deploy(quote_type, items=(3, 4), version=1):
        app = Holdfast(cluster.urls)

        @app.workflow(kind, version=version)
        async def order(run, _):
            quote = await run.step("quote", lambda: quote_type(cents=1), returns=quote_type)
            await run.step("charge", charge, quote)
            await run.step("fee", partial(charge, quote=quote_type(cents=2)))
            quotes = [quote_type(cents=cents) for cents in items]
            await run.map("items", quotes, lambda each: run.step("charge", charge, each), limit=1)
            run.spawn("child", kind + "-child", quote, detached=True)
            await run.wait_for("go", bool)

        return app

    return deploy


@pytest.fixture
def job(cluster, app, kind, deploy):
    """A job of the original code, which is about to be woken."""
    with cluster.worker(deploy(model(tax=19))):
        job = app.sync.submit(kind, None)
        await_suspension(app, job)
    app.sync.signal(job, "go", True)
    return job


# Covers G14.
def test_steps_items_and_children_proceed_with_one_warning(cluster, app, deploy, job, effects):
    new = deploy(model(tax=19, currency="EUR"))
    replay(new, cli("job", "history", job.id, "--addrs", cluster.addrs[0], "--output=json"))
    with cluster.worker(new):
        app.sync.result(job, timeout=20)
    assert effects == [1, 2, 3, 4]
    (warning,) = [each for each in warnings_of(cluster, job) if "recorded" in each]
    assert "without the fields Quote.currency," in warning


def divergence(cluster, app, job):
    with cluster.worker(app):
        eventually(lambda: app.sync.get(job).error_code == "replay_diverged")
    return app.sync.get(job).error_message


def test_a_reordered_map_still_stops(cluster, deploy, job):
    message = divergence(cluster, deploy(model(tax=19, currency="EUR"), items=(4, 3)), job)
    assert "'items/0/charge' was recorded with other arguments" in message
    assert "restores their order" in message


def test_a_removed_field_needs_a_new_version(cluster, app, deploy, job, effects):
    assert "raise the version" in divergence(cluster, deploy(model()), job)
    cli("job", "release", job.id, "--addrs", cluster.addrs[0])
    with cluster.worker(deploy(model(), version=2)):
        app.sync.result(job, timeout=20)
    assert effects == [1, 2, 3, 4]
