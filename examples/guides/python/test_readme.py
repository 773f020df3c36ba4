import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = Path(__file__).parents[2] / "python/send_email.py"


@pytest.fixture
def worker() -> None:
    """The program runs its own."""


def test_the_first_program() -> None:
    output = subprocess.check_output([sys.executable, "-W", "error", PROGRAM], timeout=60)
    assert output == b"r-ann@example.com\n"
