"""What a run of any of the simulators returns."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Report:
    """The result and statistics of one run."""

    seed: int
    digest: str
    violation: str = ""
    virtual_us: int = 0
    coverage: Counter[str] = field(default_factory=Counter)
    """How often each outcome occurred."""
    histories: int = 0
    """The number of per-lock histories that were checked for linearizability."""
    undecided: int = 0
    """The number of histories for which the search reached its step limit."""
