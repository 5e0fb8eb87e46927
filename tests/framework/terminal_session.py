"""A terminal that runs the documentation's commands exactly as written.

It has its own network namespace, in which the documented ports and addresses are free, and an empty directory
that also stands in for /tmp and /var. Servers and commands that end with `&` run in the background until the
terminal closes. Requires Linux and root.
"""

import os
import pty
import re
import subprocess
import threading
from pathlib import Path

from tests import ROOT
from tests.framework.pages import Example
from tests.framework.process import environment
from tests.framework.waiting import eventually

SETTINGS = {
    "PATH": f"{ROOT}/.venv/bin:{os.environ['PATH']}:{ROOT}/.tools/redis/bin",
    "TERM": "dumb",
    "COLUMNS": "200",
    # `make test ARGS=...` exports both, and the examples' `make run` would pass them to the server.
    "MAKEFLAGS": "",
    "ARGS": "",
    "COMPILE": "no",
}
"""The environment of the commands."""

_NAMESPACES = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
_LOCK_NAME = re.compile(r"(?:ACQUIRE|--lock) (\S+)")
_SERVERS = re.compile(r"make run|(\S*/)?resplock (cluster|console|serve)\b")
_CRON = re.compile(r"(?:[\d*]+ +){5}")
_OWN = re.compile(r"/(?=(?:tmp|var)/)")
_KILL_NOTICE = re.compile(r"^(bash: .*Killed|failing over from ).*\n", re.MULTILINE)
"""What the shell, or a client that happened to use the node, reports when an example kills a node."""
_DONE = re.compile(r"\[done (\d+)\]\n")
_COLORS = re.compile(r"\x1b\[\d*m")
_CHANGING = re.compile(r"\b(?:version|pid)\b\D{0,16}(\d+)")
_REPEATING = re.compile(r"^(kill -9 |.* LOCK.CHECK \S+ )(\d+)$")
"""Patterns for numbers that differ between runs, and for the commands that reuse them."""
_COUNTS = re.compile(
    r"(?:released|holds|waiters|position|waiter_count|(?<!=> )(?<!\d\) )\(integer\)) \d+$"
)
_DIFFERENT = re.compile(r"'\w+:\d+:[0-9a-f]+'|[0-9a-f]{24,}|\bn\d\b|\d[\d.,]*")


class Terminal:
    """A shell on a pseudo-terminal. `run` executes a command and checks its output."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.text = ""
        self._numbers: dict[str, str] = {}
        for name in ("Makefile", "pyproject.toml", "scripts", ".venv"):
            (directory / name).symlink_to(ROOT / name)
        commands, self._commands = os.pipe()
        self._screen, screen = pty.openpty()
        self._process = subprocess.Popen(
            [*_NAMESPACES, "bash", "--norc", f"/dev/fd/{commands}"],
            cwd=directory,
            env=environment(SETTINGS),
            stdin=subprocess.DEVNULL,
            stdout=screen,
            stderr=screen,
            pass_fds=[commands],
        )
        os.close(commands)
        os.close(screen)
        threading.Thread(target=self._read, daemon=True).start()
        for name in ("tmp", "var/lib", "var/backups"):
            (directory / name).mkdir(parents=True)
        self.do("ip link set lo up")
        self.do("state() { redis-cli -p 7379 LOCK.GET $1 | grep -xEA1 'version|waiter_count'; }")

    def _read(self) -> None:
        try:
            while data := os.read(self._screen, 1 << 16):
                self.text += _COLORS.sub("", data.decode(errors="replace")).replace("\r", "")
        except OSError:
            pass  # all processes on the terminal have exited

    def close(self) -> None:
        """Kill the shell and everything that it started."""
        self._process.kill()
        self._process.wait()
        os.close(self._commands)

    def do(self, command: str) -> str:
        """Run a command, assert that it succeeds, and return its output."""
        begin = len(self.text)
        status = self._type(command)
        printed = _DONE.split(self.text[begin:])[0]
        assert status == 0, f"{command}\n{printed}"
        return printed

    def serve(self, command: str) -> None:
        """Start a server, and wait until it is ready."""
        begin = len(self.text)
        self._type(f"(exec 2>>errors; {command} &)")
        eventually(lambda: "ready" in self.text[begin:], command)

    def run(self, example: Example, meanwhile: str = "") -> None:
        """Run a command, and wait until it has printed the documented output.

        meanwhile: a command to run concurrently, if the example runs until it is interrupted.
        """
        command = self._typed(example)
        shown = [self._here(line) for line in example.output]
        begin = len(self.text)
        if meanwhile:
            first, _, rest = command.partition("\n")
            self._type(f"{first} &\n{rest}")
            self.do(meanwhile)
            shown.append("...")
        elif _SERVERS.match(command):
            self.serve(command)
        elif command.endswith("&"):
            (lock,) = _LOCK_NAME.findall(command)
            self._type(f"before=$(state {lock}); {command}")
            self.do(f'until [ "$(state {lock})" != "$before" ]; do sleep 0.02; done')
        elif self._type(command) and not shown:
            raise AssertionError(f"{command} has failed: {self.text[begin:]}")

        def printed() -> str:
            return _DONE.sub("", _KILL_NOTICE.sub("", self.text[begin:]))

        if not shown:
            assert "(error)" not in printed()
            return
        try:
            eventually(lambda: matches_documented(shown, printed()))
        except AssertionError:
            expected = "\n".join(shown)
            raise AssertionError(f"{command}\nprinted:\n{printed()}\nshown:\n{expected}") from None
        if meanwhile:
            self._type("kill $!; wait $!")
        numbers = _CHANGING.findall(" ".join(shown))
        self._numbers.update(zip(numbers, _CHANGING.findall(printed()), strict=False))

    def _typed(self, example: Example) -> str:
        """Return the command with this session's directories and numbers substituted."""
        command = re.sub(r"\s+#\s.*", "", example.command)
        if _CRON.match(command):
            command = _CRON.sub("", command).replace("\\%", "%")
        command = _REPEATING.sub(lambda it: it[1] + self._numbers.get(it[2], it[2]), command)
        return self._here(command)

    def _here(self, text: str) -> str:
        return _OWN.sub(f"{self.directory}/", text)

    def _type(self, command: str) -> int:
        """Run a command and return its exit status."""
        begin = len(self.text)
        os.write(self._commands, f"{command}\nprintf '[done %s]\\n' $?\n".encode())
        eventually(lambda: _DONE.search(self.text, begin), command)
        done = _DONE.search(self.text, begin)
        assert done
        return int(done[1])


def matches_documented(shown: list[str], printed: str) -> bool:
    """Return whether the printed output matches the documented output.

    Numbers other than counts may differ, as may the names of nodes and processes. Lines may be reordered,
    because background processes print some of them. The documentation may wrap long lines.
    """
    lines = [" ".join(line.split()) for line in printed.splitlines() if line.strip()]
    if re.fullmatch(_pattern(" ".join(shown)), " ".join(lines)):
        return True
    for line in shown:
        found = next((each for each in lines if re.fullmatch(_pattern(line), each)), None)
        if found is not None:
            lines.remove(found)
        elif line != "...":
            return False
    return not lines or "..." in shown


def _wildcard(found: re.Match[str]) -> str:
    """Return the pattern for a part that differs between runs. A fencing token must stay in its unit."""
    return next(
        (each for each in (r"\d{16}", r"\d{11,14}") if re.fullmatch(each, found[0])), r"\S+"
    )


def _pattern(line: str) -> str:
    words = line.split()
    patterns = []
    for number, word in enumerate(words, 1):
        pattern = re.escape(word)
        if word == "...":
            pattern = ".*"
        elif not _COUNTS.search(" ".join(words[max(number - 3, 0) : number])):
            pattern = _DIFFERENT.sub(_wildcard, pattern)
        patterns.append(pattern)
    return " ".join(patterns).replace(" .*", ".*")
