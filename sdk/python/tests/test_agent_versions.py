"""Frameworks that lack a name which their integrations use."""

import importlib
import sys

import pytest

agents = pytest.importorskip("agents")
pytest.importorskip("pydantic_ai")


def import_again(monkeypatch, name):
    monkeypatch.setattr(f"holdfast_sdk.{name}", importlib.import_module(f"holdfast_sdk.{name}"))
    monkeypatch.delitem(sys.modules, f"holdfast_sdk.{name}")
    return lambda: importlib.import_module(f"holdfast_sdk.{name}")


def test_a_failed_import_names_the_version(monkeypatch):
    load = import_again(monkeypatch, "pydantic_ai")
    monkeypatch.setitem(sys.modules, "pydantic_ai.durable_exec", None)
    with pytest.raises(ImportError, match=r"durable_exec.*needs pydantic-ai-slim 2\.86"):
        load()


def test_a_missing_private_name_is_only_logged(monkeypatch, caplog):
    load = import_again(monkeypatch, "openai_agents")
    monkeypatch.delattr(agents.OpenAIChatCompletionsModel, "_fetch_response")
    assert load().HoldfastRunner
    assert "lacks _fetch_response" in caplog.text
    assert "openai-agents 0.32" in caplog.text
