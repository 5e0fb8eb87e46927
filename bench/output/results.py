"""Print benchmark results, one per line, and compare them with their bounds for `--check`."""

import argparse
import json
import sys
from collections.abc import Iterable
from typing import NamedTuple

from bench.output.terminal import report_failures
from bench.systems.servers import BenchError, stop_on_sigterm


class Measurement(NamedTuple):
    """One result, with optional upper and lower bounds for `--check`."""

    what: str
    value: float
    unit: str
    at_most: float | None = None
    at_least: float | None = None

    @property
    def bound(self) -> str:
        """The bound as text, such as "at most 50 ms"; empty if there is none."""
        if self.at_most is not None and self.at_most == self.at_least:
            words = f"exactly {format_bound(self.at_most)}"
        elif self.at_most is not None:
            words = f"at most {format_bound(self.at_most)}"
        elif self.at_least is not None:
            words = f"at least {format_bound(self.at_least)}"
        else:
            return ""
        return f"{words} {self.unit}".rstrip()

    @property
    def missed(self) -> bool:
        """Whether the value is out of bounds."""
        return (self.at_most is not None and self.value > self.at_most) or (
            self.at_least is not None and self.value < self.at_least
        )


def format_measurement(line: Measurement) -> str:
    """Format a result for printing."""
    is_short = isinstance(line.value, int) or abs(line.value) >= 1000
    value = f"{line.value:,.0f}" if is_short else f"{line.value:,.2f}"
    return f"{line.what:62} {value:>10} {line.unit:2}".rstrip()


def format_bound(value: float) -> str:
    """Format a bound without trailing zeros."""
    return f"{value:,.0f}" if value >= 1000 else f"{value:.3g}"


def run(program: str, results: Iterable[Measurement], options: argparse.Namespace) -> int:
    """Print results as they arrive, write them to `options.json` if set, and return the exit status.

    The status is 0 on success, 1 if `options.check` is set and a result is out of bounds, 2 if the
    measurement failed, and 130 after Ctrl-C.
    """
    stop_on_sigterm()
    lines: list[Measurement] = []
    try:
        for line in results:
            print(format_measurement(line), flush=True)
            lines.append(line)
    except (BenchError, OSError) as error:
        print(f"{program}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    if options.json:
        options.json.write_text(json.dumps([line._asdict() for line in lines], indent=1) + "\n")
    missed = [
        f"{' '.join(format_measurement(line).split())}, {line.bound}"
        for line in lines
        if line.missed
    ]
    return report_failures(missed) if options.check else 0
