"""Says which version of its framework an integration needs."""

from collections.abc import Iterator
from contextlib import contextmanager

from .._runtime.io import log

PYDANTIC_AI = "pydantic-ai-slim 2.86"
OPENAI_AGENTS = "openai-agents 0.32"


@contextmanager
def importing(framework: str) -> Iterator[None]:
    try:
        yield
    except ImportError as error:
        error.msg = f"{error.msg}: this integration of Holdfast needs {framework}"
        raise


def check_private_names(framework: str, owner: type, *names: str) -> None:
    """Only warns, because an agent that does not depend on a missing name still works."""
    if missing := [name for name in names if not hasattr(owner, name)]:
        message = "%s lacks %s, so its agents may not be durable: Holdfast is tested with %s"
        log.warning(message, owner.__name__, ", ".join(missing), framework)
