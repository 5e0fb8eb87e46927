"""Work in pieces: a generator that yields wherever its caller may pause. Pure."""

from collections.abc import Generator
from typing import cast


def run_to_end[T](pieces: Generator[None, None, T]) -> T:
    """Run all pieces without a pause, and return the generator's result."""
    while True:
        try:
            next(pieces)
        except StopIteration as done:
            return cast(T, done.value)
