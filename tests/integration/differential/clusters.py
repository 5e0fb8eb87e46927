"""The simulator. Its report includes a digest of every message, entry, outcome and event."""

from collections.abc import Iterator

from tests.simulation.sim.simulation import simulate


def run(seed: int) -> Iterator[object]:
    report = simulate(seed)
    yield report
    assert not report.violation, report.violation
