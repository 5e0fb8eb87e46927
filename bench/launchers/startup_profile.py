"""Run `resplock`, and print the cost of each phase of its startup. `bench.scale --profile` uses this.

usage: python -m bench.launchers.startup_profile serve ...

How to read the profile: user time that grows from one part of the snapshot to the next indicates a
superlinear step or cache misses. System time is mostly page faults. Wall time beyond the sum of both was
spent waiting for the disk or for a core.
"""

import resource
import time
from collections.abc import Callable, Iterator
from typing import Any

PREFIX = "startup:"
"""The start of each line of the profile."""
SNAPSHOT_PART_BYTES = 64_000_000


class Phases:
    """Prints the resources that the process has used since the previous phase ended."""

    def __init__(self) -> None:
        self._wall_s = time.monotonic()
        self._usage = resource.getrusage(resource.RUSAGE_SELF)

    def end(self, phase: str) -> None:
        """End a phase, and print its line."""
        now_s, usage = time.monotonic(), resource.getrusage(resource.RUSAGE_SELF)
        print(
            f"{PREFIX} {phase:42} wall {now_s - self._wall_s:6.2f} s"
            f"  user {usage.ru_utime - self._usage.ru_utime:6.2f} s"
            f"  system {usage.ru_stime - self._usage.ru_stime:6.2f} s"
            f"  page faults {usage.ru_minflt - self._usage.ru_minflt:9,}"
            f" ({usage.ru_majflt - self._usage.ru_majflt:,} major)"
            f"  peak memory {usage.ru_maxrss * 1024 / 1e6:,.0f} MB",
            flush=True,
        )
        self._wall_s, self._usage = now_s, usage

    def around(self, before: str, during: str, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a function so that its call ends the phase `before`, and is itself the phase `during`."""

        def wrapper(*arguments: Any) -> Any:
            self.end(before)
            result = function(*arguments)
            self.end(during)
            return result

        return wrapper

    def in_parts(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the chunks of a snapshot, and end a phase after every SNAPSHOT_PART_BYTES."""
        length = 0
        for chunk in chunks:
            yield chunk
            length += len(chunk)
            if length >= SNAPSHOT_PART_BYTES:
                self.end(f"restore {length / 1e6:.0f} MB of the snapshot")
                length = 0


def main() -> None:
    phases = Phases()
    from resplock import cli
    from resplock.server import app
    from resplock.state.snapshots import restore

    phases.end("import modules")
    replacements = {
        "restore": phases.around(
            "open the log and verify the snapshot",
            "restore the rest of the snapshot",
            lambda chunks: restore(phases.in_parts(chunks)),
        ),
        "_freeze_long_lived_objects": phases.around(
            "replay the log", "collect garbage", app._freeze_long_lived_objects
        ),
    }
    for name, replacement in replacements.items():
        assert hasattr(app, name), f"resplock.server.app no longer has {name}"
        setattr(app, name, replacement)
    cli.main()


if __name__ == "__main__":
    main()
