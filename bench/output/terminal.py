"""Helpers for benchmark output: progress display, `--check` failures, and percentiles."""

import math
import sys
from collections.abc import Sequence

BAR_WIDTH = 30


def progress(text: str) -> None:
    """Show a status line that the next call overwrites. Do nothing if stderr is not a terminal."""
    if sys.stderr.isatty():
        print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)


def bar(done: float, total: float) -> str:
    """Return a progress bar, such as `[######........]  37%`."""
    share = min(1.0, done / total)
    filled = int(share * BAR_WIDTH)
    return f"[{'#' * filled}{'.' * (BAR_WIDTH - filled)}] {share:4.0%}"


def report_failures(missed: Sequence[str]) -> int:
    """Print each out-of-bounds result to stderr, and return the exit status for `--check`."""
    for each in missed:
        print(f"out of bounds: {each}", file=sys.stderr)
    return int(bool(missed))


def percentile(values: Sequence[float], percent: float) -> float:
    """Return a percentile of `values` by the nearest-rank method."""
    assert values
    assert 0 < percent <= 100
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]
