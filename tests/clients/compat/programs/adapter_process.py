"""Start an adapter, and send it requests. adapters.py describes the protocol."""

import json
import queue
import subprocess
import threading
from typing import Any


class LibraryError(Exception):
    """An error that the library raised or returned."""


class Adapter:
    """A running adapter, shared by its users."""

    def __init__(self, command: list[str], **popen_options: Any) -> None:
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            errors="replace",
            **popen_options,
        )
        self._writing = threading.Lock()
        self._answers: dict[str, queue.Queue[str]] = {}
        self.about = json.loads(self._line())
        threading.Thread(target=self._read, daemon=True).start()

    def ask(self, user: str, verb: str, name: str, ttl_s: float, timeout_s: float) -> bool:
        """Send a request for a user. Raises LibraryError, or queue.Empty after the timeout."""
        assert self._process.stdin is not None
        answers = self._answers.setdefault(user, queue.Queue())
        with self._writing:
            self._process.stdin.write(f"{user} {verb} {name} {round(ttl_s * 1000)}\n")
            self._process.stdin.flush()
        answer, _, text = answers.get(timeout=timeout_s).partition(" ")
        if answer == "error":
            raise LibraryError(text)
        return answer == "yes"

    def kill(self) -> None:
        """Kill the adapter. Pending requests raise LibraryError, and later ones OSError."""
        self._process.kill()
        self._process.wait()

    def _line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline()

    def _read(self) -> None:
        while line := self._line():
            user, _, answer = line.strip().partition(" ")
            self._answers[user].put(answer)
        for answers in self._answers.values():
            answers.put("error the adapter has ended")
