"""Wall clocks that can jump, with libfaketime. A process's monotonic clocks are not affected."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

_LIBRARY = "faketime/libfaketimeMT.so.1"
_LIBRARY_DIRECTORIES = ("lib/*-linux-*", "lib64", "lib", "local/lib")
_SITE = str(Path(__file__).with_name("faketime_site"))
_PROBE = (
    "import time; time.sleep(0.001); print(time.time(), time.clock_gettime(time.CLOCK_BOOTTIME))"
)
_PROBE_OFFSET_S = 86_400


def _library() -> Path | None:
    found = (
        path for each in _LIBRARY_DIRECTORIES for path in Path("/usr").glob(f"{each}/{_LIBRARY}")
    )
    return next(found, None)


def skip_reason() -> str:
    """Return why a `WallClock` does not work on this machine, or an empty string."""
    if sys.platform != "linux" or _library() is None:
        return "libfaketime is not installed"
    with tempfile.TemporaryDirectory() as directory:
        clock = WallClock(Path(directory))
        clock.shift(_PROBE_OFFSET_S)
        words = [*clock.through, sys.executable, "-c", _PROBE]
        done = subprocess.run(words, capture_output=True, text=True)
    if done.returncode:
        return f"Python does not run with libfaketime: {done.stderr.strip()}"
    wall_s, monotonic_s = map(float, done.stdout.split())
    offsets_s = wall_s - time.time(), monotonic_s - time.clock_gettime(time.CLOCK_BOOTTIME)
    if [round(each / _PROBE_OFFSET_S) for each in offsets_s] != [1, 0]:
        return "libfaketime does not shift exactly the wall clock"
    return ""


class WallClock:
    """The wall clock of the processes that start with the command prefix `through`."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._file = directory / "clock-offset"
        self.shift(0)
        self.through = (
            "env",
            f"LD_PRELOAD={_library()}",
            f"FAKETIME_TIMESTAMP_FILE={self._file}",
            "FAKETIME_NO_CACHE=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "FAKETIME_FORCE_MONOTONIC_FIX=0",  # it would make the timed waits of Python's locks spin
            "NO_FAKE_STAT=1",
            f"PYTHONPATH={os.pathsep.join(filter(None, [_SITE, os.environ.get('PYTHONPATH')]))}",
        )

    def shift(self, offset_s: float) -> None:
        """Set the clock's offset from the real time, with immediate effect."""
        new = self._file.with_suffix(".new")
        new.write_text(f"{offset_s:+.0f}\n")
        new.replace(self._file)


def remove_shared_memory(pid: int) -> None:
    """Remove what libfaketime leaves behind when it is killed. That would break the next user of the PID."""
    for name in (f"faketime_shm_{pid}", f"sem.faketime_sem_{pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)
