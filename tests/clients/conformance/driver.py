"""Control a driver: a process that holds locks with the client under test. README.md has the protocol."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Mapping
from typing import IO, Any

from tests import ROOT
from tests.clients.conformance.clients import Client, Feature
from tests.framework.process import environment

TIMEOUT_S = 60.0
"""The limit for any step that has no limit of its own. It allows for a heavily loaded machine."""
_TRANSCRIPT_LINES = 25
_DETAILS = {"held": "holder", "unavailable": "cause", "lost": "cause", "rejected": "code"}

type Event = dict[str, Any]


class Job:
    """A request to a driver, and the events that it has caused."""

    def __init__(self, driver: Driver, id: int, request: Mapping[str, object]) -> None:
        self.driver = driver
        self.id = id
        self.request = request
        self.events: dict[str, Event] = {}
        """The first event of each kind, with its arrival time on the monotonic clock in `at`."""

    @property
    def token(self) -> int | None:
        """The fencing token, once the work has started."""
        return int(self.events["started"]["token"]) if "started" in self.events else None

    @property
    def is_stopping(self) -> bool:
        return "stopping" in self.events

    @property
    def is_done(self) -> bool:
        return "done" in self.events

    def wait_for(self, kind: str, timeout_s: float = TIMEOUT_S) -> Event:
        self.driver.wait_until(lambda: kind in self.events or self.is_done, timeout_s)
        done = f", which ended with {self.events['done']}" if self.is_done else ""
        assert kind in self.events, f"no `{kind}` within {timeout_s:g} s for job {self.id}{done}"
        return self.events[kind]

    def wait_until_started(self, timeout_s: float = TIMEOUT_S) -> int:
        """Wait until the work has started, and return its fencing token."""
        return int(self.wait_for("started", timeout_s)["token"])

    def wait_until_stopping(self, timeout_s: float = TIMEOUT_S) -> float:
        """Wait until the work has been asked to stop, and return when that happened."""
        return self.wait_for("stopping", timeout_s)["at"]

    def cancel(self) -> None:
        self.driver.send(op="cancel", id=self.id)

    def end_work(self) -> None:
        self.driver.send(op="finish", id=self.id)

    def request_check(self, block_s: float = 0) -> None:
        self.events.pop("checked", None)
        self.driver.send(op="check", id=self.id, block_ms=round(block_s * 1000))

    def is_lost(self, block_s: float = 0) -> bool:
        """Return the result of the client's synchronous loss check."""
        self.request_check(block_s)
        return self.wait_for("checked")["lost"]

    def extend(self, ttl_s: float) -> str | None:
        """Extend the lock, and return the kind of error, if any."""
        self.events.pop("extended", None)
        self.driver.send(op="extend", id=self.id, ttl_ms=round(ttl_s * 1000))
        return self.wait_for("extended").get("error")

    def expect_done(
        self, *errors: str | None, timeout_s: float = TIMEOUT_S, **details: str
    ) -> None:
        """Check that the job ends with one of the errors, where None, the default, means success."""
        done = self.wait_for("done", timeout_s)
        error, accepted = done.get("error"), {*errors} or {None}
        has_details = Feature.ERROR_DETAILS not in self.driver.client.lacks
        if not has_details and accepted & {"rejected", "unavailable"}:
            accepted |= {"rejected", "unavailable"}
        assert error in accepted, f"job {self.id} ended with {done}, not {errors or 'success'}"
        if error in _DETAILS and has_details:
            field = _DETAILS[error]
            if done.get(field):
                expected = details.get(field, done[field])
                assert done[field] == expected, f"the {field} is {done[field]!r}, not {expected!r}"
            else:
                may_lack_holder = self.request.get("try") or self.request.get("at_least_ms")
                assert error == "held" and may_lack_holder, f"{done} has no {field}"  # noqa: PT018


class Driver:
    """A running driver process."""

    def __init__(self, client: Client, settings: Mapping[str, object]) -> None:
        self.client = client
        self.transcript: deque[str] = deque(maxlen=_TRANSCRIPT_LINES)
        self.diagnostics: deque[str] = deque(maxlen=_TRANSCRIPT_LINES)
        """The last lines of stderr."""
        self._jobs: dict[int, Job] = {}
        self._ids = itertools.count(1)
        self._is_ready = False
        self._has_exited = False
        self._changed = threading.Condition()
        self._started_at = time.monotonic()
        self._process = subprocess.Popen(
            [*client.command, json.dumps(settings)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment({"PYTHONPATH": str(ROOT)}),
            start_new_session=True,
            encoding="utf-8",
            errors="replace",
        )
        self._readers = [
            threading.Thread(target=read, args=(stream,), daemon=True)
            for read, stream in (
                (self._read_events, self._process.stdout),
                (self._read_diagnostics, self._process.stderr),
            )
        ]
        for reader in self._readers:
            reader.start()

    def wait_until(self, condition: Callable[[], object], timeout_s: float) -> None:
        """Wait until the condition holds, the driver exits, or the time has passed."""
        with self._changed:
            self._changed.wait_for(lambda: condition() or self._has_exited, timeout_s)

    @property
    def pid(self) -> int:
        return self._process.pid

    def wait_until_ready(self) -> None:
        self.wait_until(lambda: self._is_ready, TIMEOUT_S)
        assert self._is_ready, "the driver did not report `ready`"

    def request(self, op: str, **fields: object) -> Job:
        id = next(self._ids)
        job = self._jobs[id] = Job(self, id, {"op": op, **fields})
        self.send(op=op, id=id, **fields)
        return job

    def send(self, **request: object) -> None:
        line = json.dumps(request)
        self._record(">", line)
        self._process.stdin.write(f"{line}\n")
        self._process.stdin.flush()

    def pause(self) -> None:
        """Freeze the driver and its children."""
        os.killpg(self._process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.killpg(self._process.pid, signal.SIGCONT)

    def expect_clean_exit(self, pending: Collection[Job] = ()) -> None:
        """Check that the driver exits by itself at the end of its input, unless it has been ended.

        All requests must be done, except for those in `pending`.
        """
        if self._process.returncode is not None:
            return
        running = [
            job.id
            for job in self._jobs.values()
            if job.request["op"] != "stats" and not job.is_done and job not in pending
        ]
        assert not running, f"the scenario left the jobs {running} running"
        self._process.stdin.close()
        try:
            status = self._process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise AssertionError("the driver did not exit at the end of its input") from None
        assert status == 0, f"the driver's exit status is {status}"

    def close(self) -> None:
        """Kill the driver and its children."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.close()
        for reader in self._readers:
            reader.join(TIMEOUT_S)

    def _record(self, direction: str, line: str) -> None:
        elapsed_s = time.monotonic() - self._started_at
        self.transcript.append(f"{elapsed_s:6.2f} {direction} {line.rstrip()[:300]}")

    def _read_events(self, stream: IO[str]) -> None:
        with stream:
            for line in stream:
                self._record("<", line)
                try:
                    self._handle({**json.loads(line), "at": time.monotonic()})
                except ValueError, KeyError, TypeError:
                    self._record("!", "that line is not a valid event")
                    break
        with self._changed:
            self._has_exited = True
            self._changed.notify_all()

    def _handle(self, event: Event) -> None:
        with self._changed:
            if event["event"] == "ready":
                self._is_ready = True
            else:
                self._jobs[event["id"]].events.setdefault(event["event"], event)
            self._changed.notify_all()

    def _read_diagnostics(self, stream: IO[str]) -> None:
        with stream:
            for line in stream:
                self._record("!", line)
                self.diagnostics.append(line)
