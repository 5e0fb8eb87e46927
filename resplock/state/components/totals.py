"""`Totals`: the cumulative counters of the state machine.

Pure and replicated. Every command updates a counter, and the compiled build updates a field of a plain class
much faster than one of a msgspec struct. Snapshots store a `TotalsRecord`.
"""

from typing import final

from msgspec.structs import asdict

from resplock.state.components.records import TotalsRecord


@final
class Totals:
    """Cumulative counters since the cluster was created."""

    def __init__(self) -> None:
        self.acquisitions = 0
        self.refusals = 0
        """Acquires that were rejected, and conditional writes whose condition was not met."""
        self.releases = 0
        self.renewals = 0
        self.expired = 0
        self.broken = 0
        """Holds that LOCK.BREAK has ended."""
        self.hold_mean_us = 0
        """The exponentially weighted mean of all hold times, in microseconds; 0 before the first release."""

    def to_record(self) -> TotalsRecord:
        """Return the current values."""
        return TotalsRecord(*self.values())

    def values(self) -> tuple[int, int, int, int, int, int, int]:
        """Return the fields of `to_record`. The compiled build allocates nothing for them."""
        return (
            self.acquisitions,
            self.refusals,
            self.releases,
            self.renewals,
            self.expired,
            self.broken,
            self.hold_mean_us,
        )

    def restore(self, record: TotalsRecord) -> None:
        """Set all values."""
        self.acquisitions = record.acquisitions
        self.refusals = record.refusals
        self.releases = record.releases
        self.renewals = record.renewals
        self.expired = record.expired
        self.broken = record.broken
        self.hold_mean_us = record.hold_mean_us

    def counters(self) -> dict[str, int]:
        """Return the counters by name, without the mean."""
        counters = asdict(self.to_record())
        del counters["hold_mean_us"]
        return counters
