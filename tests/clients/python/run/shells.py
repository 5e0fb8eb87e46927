"""Start commands in a known state, as a job of their own or from an interactive shell on a terminal."""

import fcntl
import os
import re
import select
import signal
import struct
import subprocess
import termios
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from resplock.cli.run import procfs
from resplock.cli.run.signals import CATCHABLE
from tests.framework.process import environment
from tests.framework.waiting import DEADLINE_S

PROMPT = "<prompt>"


def processes() -> list[procfs.Process]:
    found = (procfs.read_process(int(name)) for name in os.listdir("/proc") if name.isdigit())
    return [process for process in found if process is not None]


def command_line(pid: int) -> list[bytes]:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
    except OSError:
        return []


def is_stopped(pid: int) -> bool:
    process = procfs.read_process(pid)
    return process is not None and process.state == b"T"


def _reset_signals() -> None:
    """Undo what the tests inherited, for example from nohup."""
    for number in CATCHABLE:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])


def _start_job() -> None:
    os.setpgid(0, 0)
    _reset_signals()


class Output:
    """Reads a descriptor up to an expected text."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._unread = ""

    def until(self, pattern: str) -> str:
        """Wait for a regular expression, and return the output up to its end."""
        while not (match := re.search(pattern, self._unread)):
            assert self._read(), f"expected {pattern!r}, got {self._unread!r}"
        text, self._unread = self._unread[: match.end()], self._unread[match.end() :]
        return text

    def line(self) -> str:
        return self.until("\n").strip()

    def rest(self) -> str:
        """Wait for the end of the file, and return the remaining output."""
        while self._read():
            pass
        return self._unread

    def _read(self) -> bool:
        readable = select.poll()
        readable.register(self._descriptor, select.POLLIN)
        assert readable.poll(DEADLINE_S * 1000), f"no more output after {self._unread!r}"
        data = os.read(self._descriptor, 65536)
        self._unread += data.decode(errors="surrogateescape")
        return bool(data)


class Job:
    """A process in a group of its own, as an interactive shell starts it. Standard error is a file."""

    def __init__(self, words: Sequence[str], directory: Path) -> None:
        self._errors = directory / "errors"
        with self._errors.open("ab") as errors:
            self.process = subprocess.Popen(
                words,
                cwd=directory,
                env=environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                bufsize=0,
                preexec_fn=_start_job,  # noqa: PLW1509 - takes no lock
            )
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.pid = self.process.pid
        self.input = self.process.stdin
        self.output = Output(self.process.stdout.fileno())

    @property
    def errors(self) -> str:
        return self._errors.read_text(errors="replace")

    def wait(self) -> int:
        """Wait for the exit, and return the status as a shell reports it."""
        status = self.process.wait(DEADLINE_S)
        return 128 - status if status < 0 else status

    def close(self) -> None:
        with self.process:
            if self.process.returncode is None:
                os.killpg(self.pid, signal.SIGKILL)


class InteractiveShell:
    """bash with job control, on a terminal that does not echo."""

    def __init__(self, directory: Path, variables: Mapping[str, str]) -> None:
        self.terminal, shell_end = os.openpty()
        attributes = termios.tcgetattr(shell_end)
        attributes[3] &= ~termios.ECHO
        termios.tcsetattr(shell_end, termios.TCSANOW, attributes)

        def take_terminal() -> None:
            _reset_signals()
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)

        self._process = subprocess.Popen(
            ["bash", "--norc", "--noediting", "-i"],
            cwd=directory,
            env=environment({"PS1": PROMPT, "HISTFILE": "", "LC_ALL": "C", **variables}),
            stdin=shell_end,
            stdout=shell_end,
            stderr=shell_end,
            start_new_session=True,
            preexec_fn=take_terminal,  # noqa: PLW1509 - takes no lock
        )
        os.close(shell_end)
        self.output = Output(self.terminal)
        self.output.until(PROMPT)

    @property
    def foreground_pid(self) -> int:
        """The first process of the foreground job."""
        return os.tcgetpgrp(self.terminal)

    def type(self, keys: str) -> None:
        os.write(self.terminal, keys.encode())

    def status(self) -> int:
        """Wait for the prompt, and return the exit status of the last job."""
        self.output.until(PROMPT)
        self.type("echo $?\n")
        return int(self.output.until(PROMPT).removesuffix(PROMPT).split()[0])

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self.terminal, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))

    def hang_up(self) -> None:
        with open(os.devnull) as null:
            os.dup2(null.fileno(), self.terminal, inheritable=False)

    def close(self) -> None:
        """Kill every process in the shell's session."""
        for process in processes():
            with suppress(ProcessLookupError):
                if os.getsid(process.pid) == self._process.pid:
                    os.kill(process.pid, signal.SIGKILL)
        self._process.wait()
        os.close(self.terminal)
