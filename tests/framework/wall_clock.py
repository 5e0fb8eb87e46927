"""Shift the wall clock of a server process, without libfaketime."""

from pathlib import Path

_SITECUSTOMIZE = """
import time

def shifted(real=time.time_ns):
    with open({path!r}) as file:
        return real() + int(file.read()) * 1_000_000

time.time_ns = shifted
"""


class WallClock:
    """The wall clock of the servers that start with `settings` in their environment."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "clock-shift"
        self.shift(0)
        (directory / "sitecustomize.py").write_text(_SITECUSTOMIZE.format(path=str(self._path)))
        self.settings = {"PYTHONPATH": str(directory)}

    def shift(self, ahead_ms: int) -> None:
        """Set how far the clock is ahead of the machine's."""
        new = self._path.with_suffix(".new")
        new.write_text(str(ahead_ms))
        new.replace(self._path)
