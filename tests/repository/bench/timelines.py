"""Synthetic results of the endurance benchmark."""

from bench.endurance.timeline import Sample, Timeline

FLAT = {
    "cycles_per_s": 6000,
    "acquire_p99_ms": 90,
    "cpu_us": 200,
    "generator_cpu_us": 80,
    "memory_mb": 250,
    "disk_mb": 300,
}


def timeline_of(factors=(), *fields):
    """Return a run with one sample per factor, by which the sample's `fields` are multiplied."""
    samples = [Sample(**FLAT | {name: FLAT[name] * each for name in fields}) for each in factors]
    return Timeline(
        date="2026-01-02", machine="2 cores", version="1", cycles=10_000, samples=samples
    )
