"""Logging never blocks or raises, even if the pipe is full or its reader has exited."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from resplock import limits
from resplock.server.reporting.logs import format_dropped_lines
from resplock.system.streams import StandardStream

PIPE_BYTES = 65_536
LINE = "x" * 99 + "\n"


class Pipe:
    """A pipe, with a `StandardStream` that writes into it."""

    def __init__(self) -> None:
        self.reader, self.writer = os.pipe()
        self.output = StandardStream(self.writer, format_dropped_lines)

    def read(self, lines: int) -> list[str]:
        """Read this many lines."""
        data = b""
        while data.count(b"\n") < lines:
            more = os.read(self.reader, PIPE_BYTES)
            assert more, "the pipe was closed"
            data += more
        return data.decode().splitlines()

    def read_up_to(self, text: str) -> list[str]:
        """Read until a line has this text."""
        lines = self.read(1)
        while not any(text in line for line in lines):
            lines += self.read(1)
        return lines


@pytest.fixture
def pipe(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pipe]:
    monkeypatch.setattr(limits, "EXIT_FLUSH_TIMEOUT_MS", 50)
    pipe = Pipe()
    yield pipe
    for fd in (pipe.reader, pipe.writer):
        os.close(fd)


def test_lines_come_out_in_order(pipe: Pipe) -> None:
    for number in range(500):
        pipe.output.write(f"{number}\n")
    assert pipe.read(500) == [str(number) for number in range(500)]


@pytest.mark.parametrize("blocking", [True, False])
def test_stalled_reader_causes_dropped_and_counted_lines(pipe: Pipe, blocking: bool) -> None:
    """Lines that fit neither the pipe nor the queue are dropped, and one line reports how many."""
    os.set_blocking(pipe.writer, blocking)
    written = 3 * limits.LOG_LINES_QUEUED_MAX
    for _ in range(written):
        pipe.output.write(LINE)
    pipe.output.drain()
    lost = pipe.output.lost
    assert lost >= written - PIPE_BYTES // len(LINE) - limits.LOG_LINES_QUEUED_MAX - 1 > 0
    *lines, last = pipe.read_up_to("could not be written")
    assert lines == [LINE.strip()] * (written - lost)
    assert str(lost) in last
    pipe.output.write("goes on\n")
    assert pipe.read(1) == ["goes on"]
    assert pipe.output.lost == lost


def test_full_disk_drops_only_whole_lines(monkeypatch: pytest.MonkeyPatch, pipe: Pipe) -> None:
    room = 0
    write = os.write

    def limited(fd: int, data: bytes) -> int:
        nonlocal room
        if fd != pipe.writer:
            return write(fd, data)
        if not room:
            raise OSError(28, "No space left on device")
        taken = min(room, len(data))
        room -= taken
        return write(fd, data[:taken])

    monkeypatch.setattr(os, "write", limited)
    pipe.output.write("lost\n")
    pipe.output.drain()
    room = 3
    pipe.output.write("begun\n")
    pipe.output.write("lost, too\n")
    pipe.output.drain()
    room = PIPE_BYTES
    pipe.output.write("whole\n")
    pipe.output.drain()
    begun, whole, told = pipe.read(3)
    assert (begun, whole, pipe.output.lost) == ("begun", "whole", 2)
    assert "could not be written" in told


def run(code: str, **options: object) -> subprocess.CompletedProcess[str]:
    """Run some lines in a process whose log is configured."""
    code = "from resplock.server.reporting import logs\n" + code
    return subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=30, **options
    )  # type: ignore[call-overload]


BUGS = """
import logging, threading, warnings
logs.configure("info", {form!r})
logging.getLogger("asyncio").error("said by a library: %d", 7)
warnings.warn("a warning")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
{end}
"""


@pytest.mark.parametrize(
    ("end", "last"),
    [
        ("raise KeyError('here')", "unhandled exception"),
        ("logs.exit_with_error(KeyError('here'))", "fatal error"),
        ("logs.log_fatal('here'); raise SystemExit(1)", "fatal error"),
    ],
)
def test_every_line_of_a_json_log_is_json(end: str, last: str) -> None:
    done = run(BUGS.format(form="json", end=end))
    events = [json.loads(line) for line in done.stderr.splitlines()]
    assert done.returncode == 1
    assert events[0]["event"] == "said by a library: 7"
    assert "a warning" in events[1]["event"]
    assert "ZeroDivisionError" in events[2]["exception"]
    assert (len(events), events[3]["event"], events[3]["level"]) == (4, last, "critical")
    assert "here" in str(events[3])


def test_text_log_ends_with_plain_error_line() -> None:
    done = run(BUGS.format(form="text", end="logs.exit_with_error(KeyError('here'))"))
    assert done.returncode == 1
    assert "KeyError" in done.stderr
    assert done.stderr.splitlines()[-1] == "resplock: 'here'"


def test_closed_stderr_is_not_reused_for_data_file(tmp_path: object) -> None:
    """The log would be written into that file."""
    code = f"""
import os
logs.configure("info", "text")
fd = os.open("{tmp_path}/data", os.O_RDWR | os.O_CREAT)
logs.logger.warning("not for the data")
logs.print_line("nor is this")
logs.log_fatal("nor this")
raise SystemExit(os.fstat(fd).st_size)
"""
    closed = ["sh", "-c", 'exec "$0" "$@" <&- >&- 2>&-', sys.executable, "-c"]
    done = subprocess.run(
        [*closed, "from resplock.server.reporting import logs\n" + code], timeout=30
    )
    assert done.returncode == 0
