"""The fixture for narrated golden scenarios."""

from collections.abc import Callable
from pathlib import Path

import pytest


@pytest.fixture
def golden(request: pytest.FixtureRequest) -> Callable[[str, str], None]:
    """Return a function that compares a text with `golden/NAME.txt`. `--rewrite` updates the file."""

    def compare(name: str, text: str) -> None:
        path = Path(__file__).with_name("golden") / f"{name}.txt"
        if request.config.getoption("--rewrite"):
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)
        assert text.splitlines() == path.read_text().splitlines()

    return compare
