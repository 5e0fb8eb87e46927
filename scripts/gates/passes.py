"""Store the passes of the release check in a tracked file, so that the check can resume in another clone.

Each line has a gate's name, the hash of the inputs with which it passed, and its duration in seconds.
"""

from __future__ import annotations

from pathlib import Path

from scripts.gates.catalog import PASSES_FILE


class Passes:
    """The latest pass of each gate."""

    def __init__(self, root: Path) -> None:
        self._path = root / PASSES_FILE

    def duration_s(self, name: str, digest: str) -> float | None:
        """Return how long the gate took to pass with these inputs, or None if it has no such pass."""
        return self._read().get((name, digest))

    def store(self, name: str, digest: str, duration_s: float) -> None:
        """Replace the gate's pass."""
        others = {key: value for key, value in self._read().items() if key[0] != name}
        self._write({**others, (name, digest): duration_s})

    def revoke(self, name: str, digest: str) -> None:
        """Remove the gate's pass, if it is for these inputs."""
        passes = self._read()
        if passes.pop((name, digest), None) is not None:
            self._write(passes)

    def _read(self) -> dict[tuple[str, str], float]:
        lines = self._path.read_text("utf-8-sig").splitlines() if self._path.exists() else []
        try:
            rows = filter(None, map(str.split, lines))
            return {(name, digest): float(duration_s) for name, digest, duration_s in rows}
        except ValueError:
            raise SystemExit(f"each line of {self._path} must be: GATE HASH SECONDS") from None

    def _write(self, passes: dict[tuple[str, str], float]) -> None:
        lines = [f"{name} {digest} {time_s:.0f}\n" for (name, digest), time_s in passes.items()]
        self._path.write_text("".join(sorted(lines)))
