"""Work in pieces: a generator that yields wherever its caller may pause. Pure."""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeVar, cast

_T = TypeVar("_T")


def run_to_end(pieces: Generator[None, None, _T]) -> _T:
    """Run all pieces without a pause, and return the generator's result."""
    while True:
        try:
            next(pieces)
        except StopIteration as done:
            return cast(_T, done.value)
