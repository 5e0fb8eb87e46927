"""`resplock run`: a command that runs while a lock is held."""

import itertools
import math
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis

from resplock.cli.run.once_marker import OnceMarker
from tests.framework.cluster import Cluster
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ServerProcess, environment
from tests.framework.process import run as run_to_its_end
from tests.framework.proxy import Fault, Proxy, hide_other_nodes, proxy
from tests.framework.waiting import DEADLINE_S, eventually, now_ms
from tests.framework.wire import by_field

pytestmark = pytest.mark.e2e

PYTHON = (sys.executable, "-c")
FOR_EVER = "import time; print('started', flush=True); time.sleep(1000)"
STUBBORN = f"import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); {FOR_EVER}"
TELLS_SIGNALS = """
import signal, sys, time
def told(number, frame):
    print(signal.Signals(number).name, flush=True)
    if number == signal.SIGTERM:
        sys.exit(7)
for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1, signal.SIGINT):
    signal.signal(number, told)
print('started', flush=True)
while True:
    time.sleep(0.05)
"""
"""Prints each signal that it gets. It sleeps for short times: Python handles a signal that comes just
before a sleep after that sleep."""
CLEANS_UP = """
import signal, sys, time
def clean_up(number, frame):
    print(signal.Signals(number).name, flush=True)
    open(sys.argv[1]).read()
    sys.exit()
for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
    signal.signal(number, clean_up)
print('started', flush=True)
while True:
    time.sleep(0.05)
"""
"""Cleans up after a signal by reading a FIFO, and ends when the test has written to that."""
PATCHED = """
import signal, sys, threading, time
from resplock.cli.run.process_tree import ProcessTree
from resplock.cli.run import run
from resplock.client import Lock
def suspend():
    clock_gettime = time.clock_gettime
    time.clock_gettime = lambda clock: clock_gettime(clock) + 1000
def after(cls, name, action):
    method = getattr(cls, name)
    def patched(*arguments, **keywords):
        result = method(*arguments, **keywords)
        action()
        return result
    setattr(cls, name, patched)
def on_input(action):
    stdin = open("/dev/stdin")
    def wait():
        stdin.readline()
        action()
    after(Lock, "acquire", threading.Thread(target=wait, daemon=True).start)
exec(sys.argv.pop(1))
run()
"""
"""A `resplock run` that first executes its first argument. `suspend` simulates 1000 s of system suspend."""
SUSPENDED = (*PYTHON, PATCHED, "on_input(suspend)")
SUSPENDED_AT_THE_END = (*PYTHON, PATCHED, "after(ProcessTree, 'has_background_processes', suspend)")
IMPATIENT = (*PYTHON, PATCHED, "sys.modules[run.callback.__module__]._RETRY_TIMEOUT_S = 0")
DENIES_KILL = """
import os
def deny(pid, number, kill=os.kill):
    if open(f"/proc/{pid}/cmdline").read().startswith("unkillable"):
        raise PermissionError
    kill(pid, number)
os.kill = deny
"""
"""A patch that makes kill(2) fail for a process named `unkillable`, as for another user's process."""
CLUSTERDOWN = b"-CLUSTERDOWN no leader\r\n"
NOT_RECORDED = (
    "resplock: the command exited with status 0, but is not recorded as done and may run again: "
)
NEEDS_A_HELPER = """
import signal, subprocess, sys, time
helper = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
def save(*_):
    print(helper.communicate("the helper has saved it")[0], flush=True)
    sys.exit(5)
signal.signal(signal.SIGTERM, save)
print("started", flush=True)
while True:
    time.sleep(0.05)
"""
"""Cleans up after SIGTERM with the help of a child that would end at one."""
STEPS = ("sh", "-c", '"$@"; echo next', "steps", *PYTHON)
"""A shell that runs the code that follows, and then something else."""
IN_BACKGROUND = ("sh", "-c", '("$@" &)', "background", *PYTHON)
"""A shell that ends at once, and leaves the code that follows running without a parent."""
TERMINAL = (*PYTHON, "import pty, sys; pty.spawn(sys.argv[1:])")
"""Runs what follows in a terminal."""


def url(port: int) -> str:
    return f"redis://127.0.0.1:{port}"


def words(server: ServerProcess, name: str, *more: str) -> tuple[str, ...]:
    return (*COMMAND, "run", "--url", url(server.port), "--lock", name, *more)


class Running:
    """A `resplock run` in a process of its own."""

    def __init__(self, *words: str, **options: Any) -> None:
        self.process = subprocess.Popen(
            words,
            env=environment(),
            text=True,
            **{
                "stdin": subprocess.DEVNULL,
                "stdout": subprocess.PIPE,
                "stderr": subprocess.PIPE,
                **options,
            },
        )

    def says(self, line: str) -> None:
        """Wait for the next line of output, and check it."""
        assert self.process.stdout is not None
        assert self.process.stdout.readline() == f"{line}\n"

    def type(self, text: str) -> None:
        """Write to the standard input, when it is a pipe."""
        assert self.process.stdin is not None
        self.process.stdin.write(text)
        self.process.stdin.flush()

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def end(self) -> tuple[int, str, str]:
        """Wait for the end. Return the exit status, the rest of the output, and the errors."""
        output, errors = self.process.communicate(timeout=DEADLINE_S)
        return self.process.returncode, output, errors


type Start = Callable[..., Running]


@pytest.fixture
def start() -> Iterator[Start]:
    """Return a function that starts a `resplock run`, which ends with the test."""
    made: list[Running] = []

    def begin(*words: str, **options: Any) -> Running:
        made.append(Running(*words, **options))
        return made[-1]

    # The tests may run under nohup or in the background, which would pass on ignored signals.
    numbers = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT)
    before = {number: signal.signal(number, signal.SIG_DFL) for number in numbers}
    yield begin
    for number, handler in before.items():
        signal.signal(number, handler)
    for each in made:
        if each.process.poll() is None:
            each.process.kill()
        each.process.communicate(timeout=DEADLINE_S)


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    return f"run/{request.node.name}"


@pytest.fixture
def fifo(tmp_path: Path) -> Path:
    """The FIFO for CLEANS_UP."""
    os.mkfifo(tmp_path / "fifo")
    return tmp_path / "fifo"


def holder(server: ServerProcess, name: str) -> Any:
    info = server.call("LOCK.GET", name)
    return by_field(info)["owner"] if info is not None else None


class TestCommand:
    @pytest.mark.fast
    def test_command_gets_lock_name_token_and_owner_in_environment(
        self, server: ServerProcess, name: str
    ) -> None:
        code = (
            "import logging, os, redis; logging.disable(); "  # redis-py 7 warns about its handshake
            f"r = redis.Redis(port={server.port}, protocol=3, decode_responses=True); "
            "info = r.execute_command('LOCK.GET', os.environ['RESPLOCK_LOCK']); "
            "print(info['version'] == int(os.environ['RESPLOCK_FENCING_TOKEN']), "
            "info['owner'] == os.environ['RESPLOCK_OWNER'])"
        )
        done = run_to_its_end(*words(server, name, "--", *PYTHON, code))
        assert (done.status, done.output, done.errors) == (0, "True True\n", "")
        assert holder(server, name) is None

    @pytest.mark.parametrize("status", [0, 1, 42, 255])
    def test_exit_status_of_command_is_passed_through(
        self, server: ServerProcess, name: str, status: int
    ) -> None:
        done = run_to_its_end(*words(server, name, "--", *PYTHON, f"exit({status})"))
        assert (done.status, done.errors) == (status, "")

    def test_command_killed_by_signal_exits_with_128_plus_signal(
        self, server: ServerProcess, name: str
    ) -> None:
        code = "import os; os.kill(os.getpid(), 9)"
        assert run_to_its_end(*words(server, name, "--", *PYTHON, code)).status == 128 + 9

    def test_stdin_and_arguments_are_passed_through(self, server: ServerProcess, name: str) -> None:
        code = "import sys; print(sys.stdin.read() + sys.argv[1])"
        done = run_to_its_end(
            *words(server, name, "--", *PYTHON, code, "--lock"), stdin_text="one "
        )
        assert done.output == "one --lock\n"

    def test_double_dash_before_command_is_optional(self, server: ServerProcess, name: str) -> None:
        done = run_to_its_end(*words(server, name, *PYTHON, "print(1)"))
        assert (done.status, done.output) == (0, "1\n")

    def test_url_is_read_from_environment(self, server: ServerProcess, name: str) -> None:
        command = (*COMMAND, "run", "--lock", name, "--", *PYTHON, "print(1)")
        done = run_to_its_end(*command, settings={"RESPLOCK_URL": url(server.port)})
        assert (done.status, done.output) == (0, "1\n")

    def test_missing_command_exits_with_127(self, server: ServerProcess, name: str) -> None:
        done = run_to_its_end(*words(server, name, "--", "no-such-command"))
        assert (done.status, done.errors) == (127, "resplock: no-such-command: command not found\n")
        assert holder(server, name) is None

    def test_non_executable_command_exits_with_126(
        self, server: ServerProcess, name: str, tmp_path: Path
    ) -> None:
        (tmp_path / "text").write_text("no program")
        done = run_to_its_end(*words(server, name, "--", str(tmp_path / "text")))
        assert done.status == 126
        assert done.errors == f"resplock: {tmp_path / 'text'}: Permission denied\n"
        assert holder(server, name) is None

    def test_command_inherits_file_descriptors(self, server: ServerProcess, name: str) -> None:
        """`cat <(echo hi)` and the jobs of make depend on them."""
        run = " ".join(words(server, name, "--"))
        done = run_to_its_end("bash", "-c", f"{run} cat <(echo hi) /dev/fd/7 7<<<there")
        assert (done.status, done.output, done.errors) == (0, "hi\nthere\n", "")

    def test_slots_option_gives_each_command_free_slot(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        code = "import os; print(os.environ['RESPLOCK_SLOT'], flush=True); input()"
        slots = words(server, name, "--slots", "2", "--wait", "0")
        first = start(*slots, *PYTHON, code, stdin=subprocess.PIPE)
        first.says("0")
        second = start(*slots, *PYTHON, code, stdin=subprocess.PIPE)
        second.says("1")
        assert run_to_its_end(*slots, "true").status == 124
        first.type("\n")
        assert first.end()[0] == 0
        third = start(*slots, *PYTHON, code, stdin=subprocess.PIPE)
        third.says("0")
        for each in (second, third):
            each.type("\n")
            assert each.end()[0] == 0


class TestOnce:
    """`--once`: a job that has succeeded does not run again."""

    def test_waiters_skip_job_after_first_success(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        command = ("sh", "-c", "echo begun; read line; echo $line")
        once = words(server, name, "--once", "v7", "--", *command)
        first = start(*once, stdin=subprocess.PIPE)
        first.says("begun")
        others = [start(*once), start(*once)]
        eventually(lambda: by_field(server.call("LOCK.GET", name))["waiter_count"] == 2)
        first.type("done\n")
        first.says("done")
        assert first.end()[0] == 0
        assert [each.end() for each in others] == [(0, "", "")] * 2
        assert run_to_its_end(*once).output == ""
        next_one = words(server, name, "--once", "v8", "--", "echo", "v8")
        assert run_to_its_end(*next_one).output == "v8\n"

    def test_marker_is_recognized_if_url_asks_for_decoded_replies(
        self, server: ServerProcess, name: str
    ) -> None:
        target = f"redis://127.0.0.1:{server.port}?decode_responses=true"
        once = (*COMMAND, "run", "--url", target, "--lock", name, "--once", "v7", "echo", "ran")
        runs = [run_to_its_end(*once) for _ in range(2)]
        assert [(each.status, each.output) for each in runs] == [(0, "ran\n"), (0, "")]

    def test_late_marker_does_not_shorten_marker_of_later_run(
        self, server: ServerProcess, name: str
    ) -> None:
        with redis.Redis(port=server.port) as client:
            OnceMarker(client, name, "v7", ttl_s=3600, retry_timeout_s=5).write(0)
            OnceMarker(client, name, "v7", ttl_s=60, retry_timeout_s=5).write(0)
            assert client.ttl(f"{name}:once:v7") > 60

    @pytest.mark.parametrize(
        "command",
        [
            ("LOCK.ACQUIRE", "somebody"),
            ("LOCK.ACQUIRE", "1", "TTL", 0),
            ("LOCK.ACQUIRE", "1", "SHARED"),
            ("RPUSH", "1"),
        ],
        ids=["lock", "no expiry", "shared", "list"],
    )
    def test_foreign_key_is_not_a_success(
        self, server: ServerProcess, name: str, command: tuple[Any, ...]
    ) -> None:
        server.call(command[0], f"{name}:once:v7", *command[1:])
        done = run_to_its_end(*words(server, name, "--once", "v7", "echo", "ran"))
        assert (done.status, done.output, "not a --once marker" in done.errors) == (125, "", True)

    def test_success_is_not_recorded_in_foreign_key(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(*words(server, name, "--once", "v7", "cat"), stdin=subprocess.PIPE)
        running.type("started\n")
        running.says("started")
        server.call("LOCK.ACQUIRE", f"{name}:once:v7", "somebody")
        assert running.end()[2].startswith(f"{NOT_RECORDED}the key")

    def test_failed_job_runs_again(self, server: ServerProcess, name: str) -> None:
        once = words(server, name, "--once", "v7", "--", "sh", "-c", "exit 3")
        assert [run_to_its_end(*once).status for _ in range(2)] == [3, 3]

    def test_success_after_loss_is_not_recorded(self, server: ServerProcess, name: str) -> None:
        """Another client has held the lock for a long time, and may be repeating the job."""
        run = ("--url", url(server.port), "--lock", name, "--ttl", "300", "--once", "v7", "true")
        done = run_to_its_end(*SUSPENDED_AT_THE_END, *run)
        assert (done.status, f"{NOT_RECORDED}the lock was lost\n" in done.errors) == (123, True)
        assert server.call("EXISTS", f"{name}:once:v7") == 0

    @pytest.mark.parametrize("signal_name", ["HUP", "USR1", "TERM", "INT", "QUIT"])
    def test_success_after_terminating_signal_is_not_recorded(
        self, server: ServerProcess, name: str, start: Start, signal_name: str
    ) -> None:
        """SIGHUP often means "reload", but after the other terminating signals the work may be unfinished."""
        script = f"trap 'exit 0' {signal_name}; echo started; while :; do sleep 0.05; done"
        running = start(*words(server, name, "--once", "v7", "--", "sh", "-c", script))
        running.says("started")
        running.signal(signal.Signals[f"SIG{signal_name}"])
        status, _, errors = running.end()
        is_recorded = signal_name in ("HUP", "USR1")
        assert (status, server.call("EXISTS", f"{name}:once:v7")) == (0, is_recorded)
        message = f"{NOT_RECORDED}it received SIG{signal_name} and may not have finished\n"
        assert errors == ("" if is_recorded else message)

    @pytest.mark.parametrize(
        ("reply", "failures", "expected_status"),
        [
            (CLUSTERDOWN, 3, 0),
            (CLUSTERDOWN, math.inf, 125),
            (b"-NOPERM no\r\n", 1, 125),
            (b":1\r\n", 1, 0),
        ],
        ids=["outage", "until the lock is lost", "rejected", "malformed"],
    )
    def test_job_does_not_run_if_check_after_grant_fails(
        self, server: ServerProcess, name: str, reply: bytes, failures: float, expected_status: int
    ) -> None:
        """Each failure stands for a whole retry timeout."""
        failed = 0

        def intercept(request: bytes) -> bytes | None:
            nonlocal failed
            if b"LOCK.ACQUIRE" in request:  # the previous holder succeeds
                server.call("SET", f"{name}:once:v7", 0, "EX", 600)
            elif b"LOCK.GET" in request and holder(server, name) and failed < failures:
                failed += 1
                if failures == math.inf and failed == 3:
                    server.call("LOCK.BREAK", name)
                return reply
            elif failures == math.inf and failed and b"LOCK.GET" in request:
                return reply
            return None

        with proxy(server.port, intercept) as port:
            run = ("--url", url(port), "--lock", name, "--once", "v7", "echo", "ran")
            done = run_to_its_end(*IMPATIENT, *run)
        assert (done.status, done.output, failed > 0) == (expected_status, "", True)
        assert ("so it was not started" in done.errors) == (expected_status == 125)
        assert holder(server, name) is None

    def test_hangup_under_nohup_does_not_affect_background_work(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        job = words(server, name, "--once", "v7", "--", "sh", "-c", 'cat "$0" &', str(fifo))
        running = start("nohup", *job)
        assert running.process.stderr is not None
        assert "background processes" in running.process.stderr.readline()
        running.signal(signal.SIGHUP)
        fifo.write_text("")
        assert running.end() == (0, "", "")
        assert server.call("EXISTS", f"{name}:once:v7") == 1

    def test_once_marker_is_set_after_outage(self, server: ServerProcess, name: str) -> None:
        replies = [CLUSTERDOWN] * 3

        def intercept(request: bytes) -> bytes | None:
            return replies.pop() if replies and b"\nSET\r" in request else None

        with proxy(server.port, intercept) as port:
            done = run_to_its_end(
                *IMPATIENT, "--url", url(port), "--lock", name, "--once", "v7", "true"
            )
        assert (done.status, done.errors, replies) == (0, "", [])
        assert server.call("EXISTS", f"{name}:once:v7") == 1

    def test_job_runs_again_after_once_for_expires(self, server: ServerProcess, name: str) -> None:
        once = words(server, name, "--once", "v7", "--once-for", "0.2", "--", "echo", "done")
        assert run_to_its_end(*once).output == "done\n"
        eventually(lambda: server.call("EXISTS", f"{name}:once:v7") == 0)
        assert run_to_its_end(*once).output == "done\n"


class TestMaxHold:
    @staticmethod
    def message(name: str, limit: str) -> str:
        return (
            f"resplock: the lock {name!r} reached --max-hold ({limit}), terminating the command\n"
        )

    @pytest.mark.parametrize("more", [(), ("--slots", "2"), ("--grace", "0")])
    def test_hung_command_is_terminated_and_lock_released(
        self, server: ServerProcess, name: str, more: tuple[str, ...]
    ) -> None:
        began = now_ms()
        done = run_to_its_end(*words(server, name, "--max-hold", "500ms", *more, "sleep", "1000"))
        assert (done.status, done.errors) == (123, self.message(name, "500 ms"))
        assert now_ms() - began >= 500
        assert server.call("LOCK.GET", name) is None

    @pytest.mark.parametrize("limit", ["1h", "inf"])
    def test_command_within_limit_keeps_its_status(
        self, server: ServerProcess, name: str, limit: str
    ) -> None:
        done = run_to_its_end(*words(server, name, "--max-hold", limit, "sh", "-c", "exit 3"))
        assert (done.status, done.errors) == (3, "")

    def test_wait_for_lock_does_not_count(self, server: ServerProcess, name: str) -> None:
        long_wait = (*PYTHON, PATCHED, "after(Lock, 'acquire', suspend)")
        run = ("--url", url(server.port), "--lock", name, "--ttl", "1h", "--max-hold", "60")
        done = run_to_its_end(*long_wait, *run, "true")
        assert (done.status, done.errors) == (0, "")

    def test_exit_status_0_at_limit_is_not_recorded(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        running = self.start_past_limit(
            server, name, start, "--once", "v7", *PYTHON, CLEANS_UP, str(fifo)
        )
        running.says("SIGTERM")
        fifo.write_text("")
        reason = f"{NOT_RECORDED}it reached --max-hold and may not have finished\n"
        assert running.end() == (123, "", self.message(name, "1 min") + reason)
        assert server.call("EXISTS", f"{name}:once:v7", name) == 0

    def test_limit_after_command_has_finished_has_no_effect(
        self, server: ServerProcess, name: str
    ) -> None:
        run = ("--url", url(server.port), "--lock", name, "--ttl", "1h", "--max-hold", "60")
        done = run_to_its_end(*SUSPENDED_AT_THE_END, *run, "--once", "v7", "--close", "true")
        assert (done.status, done.errors) == (0, "")
        assert server.call("EXISTS", f"{name}:once:v7") == 1

    def test_lock_is_renewed_while_process_cannot_be_killed(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        run = ("--url", url(server.port), "--lock", name, "--ttl", "3", "--grace", "0")
        command = ("bash", "-c", '(exec -a unkillable cat "$0"); echo next', str(fifo))
        running = start(*PYTHON, PATCHED, DENIES_KILL, *run, "--max-hold", "1", *command)
        with fifo.open("w"):
            assert running.process.stderr is not None
            assert running.process.stderr.readline() == self.message(name, "1 s")
            expires_at = by_field(server.call("LOCK.GET", name))["expires_at"]
            eventually(
                lambda: by_field(server.call("LOCK.GET", name))["last_modified"] > expires_at
            )
        assert running.end() == (123, "", "")
        assert holder(server, name) is None

    @pytest.mark.parametrize(
        "shell", [(*PYTHON,), STEPS, IN_BACKGROUND], ids=["command", "child", "background"]
    )
    def test_process_that_ignores_sigterm_is_killed(
        self, server: ServerProcess, name: str, start: Start, shell: tuple[str, ...]
    ) -> None:
        running = self.start_past_limit(server, name, start, "--grace", "0.2", *shell, STUBBORN)
        assert running.end()[:2] == (123, ""), "its output is closed"
        assert holder(server, name) is None

    def test_loss_after_limit_is_reported_without_second_sigterm(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        running = self.start_past_limit(server, name, start, *PYTHON, CLEANS_UP, str(fifo))
        running.says("SIGTERM")
        server.call("LOCK.BREAK", name)
        fifo.write_text("")
        status, output, errors = running.end()
        assert (status, output) == (123, "")
        assert errors.startswith(
            f"{self.message(name, '1 min')}resplock: the lock {name!r} was lost"
        )

    def test_limit_below_minimum_hold_time_is_rejected(
        self, server: ServerProcess, name: str
    ) -> None:
        for limit in ("59", "0"):
            done = run_to_its_end(
                *words(server, name, "--at-least", "1m", "--max-hold", limit, "echo", "ran")
            )
            assert (done.status, done.output, "--max-hold" in done.errors) == (2, "", True)
        assert (
            run_to_its_end(
                *words(server, name, "--at-least", "1m", "--max-hold", "60", "true")
            ).status
            == 0
        )

    @staticmethod
    def start_past_limit(server: ServerProcess, name: str, start: Start, *more: str) -> Running:
        """Start a command, and once it has started, advance the clock past its limit but not its TTL."""
        run = ("--url", url(server.port), "--lock", name, "--ttl", "1h", "--grace", "60")
        running = start(*SUSPENDED, *run, "--max-hold", "1m", *more, stdin=subprocess.PIPE)
        running.says("started")
        running.type("\n")
        return running


class TestLock:
    @pytest.mark.parametrize("rejections", [2, math.inf], ids=["briefly", "permanently"])
    def test_signal_cancels_unknown_grant_or_warns_during_outage(
        self, server: ServerProcess, name: str, start: Start, rejections: float
    ) -> None:
        attempts = itertools.count()

        def intercept(request: bytes) -> bytes | None:
            return (
                CLUSTERDOWN if b"LOCK.CANCEL" in request and next(attempts) < rejections else None
            )

        # A slow machine must not use up the time for retries.
        wait_s = 0.1 if rejections == math.inf else 60
        patch = f"import resplock.cli.run.runner as it; it._CANCELLATION_WAIT_S = {wait_s}"
        with Proxy([server.port], intercept=intercept) as relay:
            relay.inject("LOCK.ACQUIRE", Fault.DROP_REPLY)
            run = ("--url", url(relay.port), "--lock", name, "--ttl", "600", "true")
            running = start(*PYTHON, PATCHED, patch, *run)
            eventually(lambda: holder(server, name))
            running.signal(signal.SIGTERM)
            status, _, errors = running.end()
        is_left = rejections == math.inf
        assert status == 128 + signal.SIGTERM
        assert (holder(server, name) is not None, "could not cancel" in errors) == (
            is_left,
            is_left,
        )

    def test_at_least_runs_job_once_unless_wait_is_given(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        job = ("--at-least", "600", "true")
        assert [run_to_its_end(*words(server, name, *job)).status for _ in range(2)] == [0, 124]
        start(*words(server, name, "--wait", "inf", *job))
        start(*words(server, name, "--once", "v7", *job))
        eventually(lambda: by_field(server.call("LOCK.GET", name) or {}).get("waiter_count") == 2)

    def test_lost_lock_does_not_wait_out_grace_after_command_exits(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(*words(server, name, "--grace", "600", *PYTHON, FOR_EVER))
        running.says("started")
        server.call("LOCK.BREAK", name)
        assert running.end()[0] == 123
        assert run_to_its_end(*words(server, name, "--wait", "0", "true")).status == 0

    def test_lost_lock_terminates_command_although_no_thread_can_start(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """The command may be what has used up the limit on processes."""
        patch = (
            "def fail(_): raise RuntimeError('cannot start new thread')\n"
            "after(ProcessTree, '__init__', lambda: setattr(threading.Thread, 'start', fail))"
        )
        run = ("--url", url(server.port), "--lock", name, "--ttl", "2", "--", *PYTHON, FOR_EVER)
        running = start(*PYTHON, PATCHED, patch, *run)
        running.says("started")
        server.call("LOCK.BREAK", name)
        assert running.end()[0] == 123

    def test_held_lock_with_wait_0_exits_with_124(self, server: ServerProcess, name: str) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        done = run_to_its_end(*words(server, name, "--wait", "0", "--", *PYTHON, "print(1)"))
        assert (done.status, done.output) == (124, "")
        assert done.errors == (
            f"resplock: could not acquire the lock {name!r} in time: it is held by 'somebody'\n"
        )

    def test_conflict_exit_status_is_configurable(self, server: ServerProcess, name: str) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        run = words(server, name, "--wait", "0", "-E", "0", "--", *PYTHON, "print(1)")
        done = run_to_its_end(*run)
        assert (done.status, done.output, done.errors) == (0, "", "")

    def test_wait_timeout_exits_with_124(self, server: ServerProcess, name: str) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        began = now_ms()
        done = run_to_its_end(*words(server, name, "--wait", "0.5", "--", *PYTHON, "print(1)"))
        assert done.status == 124
        assert now_ms() - began >= 500
        assert server.call("LOCK.RELEASE", name, "somebody"), "and nobody is left in the queue"
        assert holder(server, name) is None

    def test_waiting_command_starts_after_release(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        running = start(*words(server, name, "--", *PYTHON, FOR_EVER))
        eventually(lambda: by_field(server.call("LOCK.GET", name))["waiter_count"] == 1)
        server.call("LOCK.RELEASE", name, "somebody")
        running.says("started")

    @pytest.mark.parametrize(
        ("number", "status"),
        [(signal.SIGTERM, 143), (signal.SIGALRM, 142), (signal.SIGINT, -signal.SIGINT)],
    )
    def test_signal_ends_wait_and_leaves_queue(
        self, server: ServerProcess, name: str, start: Start, number: int, status: int
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        running = start("nohup", *words(server, name, "--", *PYTHON, FOR_EVER))
        eventually(lambda: by_field(server.call("LOCK.GET", name))["waiter_count"] == 1)
        for each in (signal.SIGHUP, signal.SIGWINCH, number):  # the first two are ignored
            running.signal(each)
        assert running.end() == (status, "", "")
        assert by_field(server.call("LOCK.GET", name))["waiter_count"] == 0

    def test_signal_just_after_grant_releases_lock(self, server: ServerProcess, name: str) -> None:
        """A second signal does not interrupt the release."""
        patch = (
            "after(Lock, 'acquire', lambda: signal.raise_signal(signal.SIGTERM)); "
            "release = Lock.release; "
            "Lock.release = lambda it: [signal.raise_signal(signal.SIGHUP), time.sleep(0.3), release(it)]"
        )
        run = ("--url", url(server.port), "--lock", name, "echo", "started")
        done = run_to_its_end(*PYTHON, PATCHED, patch, *run)
        assert (done.status, done.output, done.errors) == (128 + signal.SIGTERM, "", "")
        assert holder(server, name) is None

    def test_lock_is_renewed_beyond_ttl(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        code = "import time; print('started', flush=True); time.sleep(3.5)"
        running = start(*words(server, name, "--ttl", "3", "--", *PYTHON, code))
        running.says("started")
        version = by_field(server.call("LOCK.GET", name))["version"]
        status, _, errors = running.end()
        assert (status, errors) == (0, "")
        assert server.call("LOCK.CHECK", name, version) == 0

    def test_broken_lock_stops_job(self, server: ServerProcess, name: str, start: Start) -> None:
        """The next renewal is 100 seconds away, so only a push can report the loss in time."""
        running = start(*words(server, name, "--ttl", "300", "--", *PYTHON, FOR_EVER))
        running.says("started")
        server.call("LOCK.BREAK", name)
        status, _, errors = running.end()
        assert status == 123
        assert errors.startswith(
            f"resplock: the lock {name!r} was lost, terminating the command: {name!r} was "
        )
        assert errors.count("\n") == 1

    def test_command_that_ignores_sigterm_is_killed_after_grace(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(
            *words(server, name, "--ttl", "300", "--grace", "0.2", "--", *PYTHON, STUBBORN)
        )
        running.says("started")
        server.call("LOCK.BREAK", name)
        assert running.end()[0] == 123

    def test_server_death_terminates_command_with_123(
        self, make_server: MakeServer, name: str, start: Start
    ) -> None:
        """The loss is detected before the TTL ends on the server, so no other client can hold the lock
        yet."""
        server = make_server().start()
        running = start(*words(server, name, "--ttl", "2", "--", *PYTHON, FOR_EVER))
        running.says("started")
        server.kill9()
        status, _, errors = running.end()
        assert status == 123
        assert "not be renewed in time" in errors or "not renewed in time" in errors

    def test_lock_survives_server_restart(
        self, make_server: MakeServer, name: str, start: Start
    ) -> None:
        server = make_server().start()
        running = start(*words(server, name, "--ttl", "20", "--", *PYTHON, TELLS_SIGNALS))
        running.says("started")
        server.restart()
        version = by_field(server.call("LOCK.GET", name))["version"]
        renewed = by_field(server.call("LOCK.GET", name))["last_modified"]
        eventually(lambda: by_field(server.call("LOCK.GET", name))["last_modified"] > renewed)
        assert server.call("LOCK.CHECK", name, version) == 1
        running.signal(signal.SIGTERM)
        assert running.end()[0] == 7

    def test_pause_past_ttl_terminates_command(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """SIGSTOP simulates a suspended machine. Another client then holds the lock with a higher token."""
        command = ("--ttl", "2", "--grace", "0.1", "--", *PYTHON, FOR_EVER)
        running = start(*words(server, name, *command), start_new_session=True)
        running.says("started")
        group = os.getpgid(running.process.pid)
        os.killpg(group, signal.SIGSTOP)
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0, "WAIT", 20_000)
        os.killpg(group, signal.SIGCONT)
        assert running.end()[0] == 123
        assert holder(server, name) == b"somebody"

    def test_suspend_past_ttl_terminates_command_without_timer(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """No timer of the client is due for 100 seconds."""
        run = ("--url", url(server.port), "--lock", name, "--ttl", "300", "--", *PYTHON, FOR_EVER)
        running = start(*SUSPENDED, *run, stdin=subprocess.PIPE)
        running.says("started")
        running.type("\n")
        assert running.end()[0] == 123

    def test_grace_period_counts_from_deadline_after_suspend(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """Another client has held the lock for a long time, so no process may continue."""
        run = ("--url", url(server.port), "--lock", name, "--ttl", "300", "--grace", "600", "--")
        running = start(*SUSPENDED, *run, *PYTHON, STUBBORN, stdin=subprocess.PIPE)
        running.says("started")
        running.type("\n")
        assert running.end()[0] == 123

    def test_command_does_not_start_after_lock_loss(self, server: ServerProcess, name: str) -> None:
        run = ("--url", url(server.port), "--lock", name, "--ttl", "300", "no-such-command")
        done = run_to_its_end(*PYTHON, PATCHED, "after(Lock, 'acquire', suspend)", *run)
        assert (done.status, "not found" in done.errors) == (123, False)

    @pytest.mark.parametrize("command", [STEPS, IN_BACKGROUND], ids=["steps", "background"])
    def test_disconnected_command_dies_before_next_grant(
        self, cluster: Cluster, name: str, start: Start, command: tuple[str, ...]
    ) -> None:
        """The command ignores SIGTERM, its only node hangs, and the other nodes grant the lock."""
        cut_off, other = [node for node in cluster if node is not cluster.leader()]
        code = f"import os; print(os.getpid(), flush=True); {STUBBORN}"
        with proxy(cut_off.port, hide_other_nodes) as port:
            run = ("run", "--url", url(port), "--lock", name, "--ttl", "2", "--grace", "1")
            running = start(*COMMAND, *run, "--", *command, code)
            assert running.process.stdout is not None
            pid = int(running.process.stdout.readline())
            running.says("started")
            cut_off.signal(signal.SIGSTOP)
            try:
                granted = other.call("LOCK.ACQUIRE", name, "next", "WAIT", 20_000)
                assert not _runs(pid)
                assert by_field(granted)["status"] == b"granted"
                assert running.end()[0] == 123
            finally:
                cut_off.signal(signal.SIGCONT)


@pytest.fixture(params=["full", "gone", "stuck"])
def unwritable(request: pytest.FixtureRequest) -> Iterator[int]:
    """A stderr that is on a full disk, is a closed pipe, or is a pipe that is not being read."""
    if request.param == "full":
        reader, writer = -1, os.open("/dev/full", os.O_WRONLY)
    else:
        reader, writer = os.pipe()
    if request.param == "gone":
        os.close(reader)
    if request.param == "stuck":
        os.set_blocking(writer, False)
        with suppress(BlockingIOError):
            while os.write(writer, bytes(4096)):
                pass
        os.set_blocking(writer, True)
    yield writer
    os.close(writer)
    if request.param == "stuck":
        os.close(reader)


class TestUnwritableStderr:
    def test_lost_lock_terminates_command_despite_unwritable_stderr(
        self, server: ServerProcess, name: str, start: Start, unwritable: int
    ) -> None:
        run = words(server, name, "--grace", "0.2", "--", *PYTHON, STUBBORN)
        running = start(*run, stderr=unwritable)
        running.says("started")
        server.call("LOCK.BREAK", name)
        assert running.end()[0] == 123

    @pytest.mark.parametrize("unwritable", ["full"], indirect=True)
    def test_background_process_keeps_lock_despite_unwritable_stderr(
        self, server: ServerProcess, name: str, start: Start, fifo: Path, unwritable: int
    ) -> None:
        """The notice about background processes is written after one second."""
        waits = "import sys; print('started', flush=True); open(sys.argv[1]).read()"
        running = start(
            *words(server, name, "--", *IN_BACKGROUND, waits, str(fifo)), stderr=unwritable
        )
        running.says("started")
        assert not ends_within(running.process, 1.5)
        assert holder(server, name) is not None
        fifo.write_text("")
        assert running.end()[0] == 0
        assert holder(server, name) is None


def ends_within(process: subprocess.Popen[str], seconds: float) -> bool:
    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        return False
    return True


class TestSignals:
    def test_signals_are_forwarded(self, server: ServerProcess, name: str, start: Start) -> None:
        running = start(*words(server, name, "--", *PYTHON, TELLS_SIGNALS), start_new_session=True)
        running.says("started")
        for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGINT, signal.SIGTERM):
            running.signal(number)
            running.says(number.name)
        assert running.end() == (7, "", "")
        assert holder(server, name) is None

    def test_nohup_ignores_sighup(self, server: ServerProcess, name: str, start: Start) -> None:
        running = start("nohup", *words(server, name, "--", *PYTHON, FOR_EVER))
        running.says("started")
        running.signal(signal.SIGHUP)
        running.signal(signal.SIGTERM)
        assert running.end()[0] == 128 + signal.SIGTERM

    def test_command_reads_terminal_and_gets_ctrl_c_once(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        script = ("sh", "-c", 'stty -echo; trap : INT; "$@"; echo "status $?"', "script")
        reads = ("sh", "-c", 'echo ready; read line; echo "read $line"; "$@"; echo next', "reads")
        command = words(server, name, "--", *reads, *PYTHON, CLEANS_UP, str(fifo))
        running = start(*TERMINAL, *script, *command, stdin=subprocess.PIPE)
        running.says("ready")
        running.type("a line\n")
        running.says("read a line")
        running.says("started")
        running.type("\x03")
        running.says("SIGINT")
        assert holder(server, name) is not None
        fifo.write_text("")
        running.says("status 130")
        assert holder(server, name) is None


class TestDescendants:
    """The lock also covers the processes that the command starts."""

    @pytest.mark.parametrize(
        "number", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT]
    )
    def test_signal_all_reaches_descendants_and_waits_for_them(
        self, server: ServerProcess, name: str, start: Start, fifo: Path, number: signal.Signals
    ) -> None:
        command = (*STEPS, CLEANS_UP, str(fifo))
        running = start(
            *words(server, name, "--grace", "60", "--signal-all", "--", *command),
            start_new_session=True,
        )
        running.says("started")
        running.signal(number)
        running.says(number.name)
        assert holder(server, name) is not None
        fifo.write_text("")
        assert running.end() == (-number if number == signal.SIGINT else 128 + number, "", "")
        assert holder(server, name) is None

    def test_signal_reaches_only_command_by_default(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """Terraform needs this: its plugins exit at the first signal, but it uses them to clean up."""
        running = start(*words(server, name, "--", *PYTHON, NEEDS_A_HELPER), start_new_session=True)
        running.says("started")
        running.signal(signal.SIGTERM)
        running.says("the helper has saved it")
        assert running.end()[0] == 5

    def test_descendants_are_not_signaled_immediately_after_loss(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(*words(server, name, "--grace", "30", "--", *PYTHON, NEEDS_A_HELPER))
        running.says("started")
        server.call("LOCK.BREAK", name)
        running.says("the helper has saved it")
        assert running.end()[0] == 123

    def test_descendants_get_sigterm_after_half_of_grace(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        waits = ("bash", "-c", 'trap "" TERM; "$@"; echo next', "waits", *PYTHON, TELLS_SIGNALS)
        running = start(*words(server, name, "--grace", "4", "--", *waits))
        running.says("started")
        began = now_ms()
        server.call("LOCK.BREAK", name)
        running.says("SIGTERM")
        assert now_ms() - began >= 1_900
        running.says("next")
        assert running.end()[0] == 123

    def test_descendants_get_sigterm_after_signaled_command_exits(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(*words(server, name, "--grace", "60", "--", *STEPS, TELLS_SIGNALS))
        running.says("started")
        running.signal(signal.SIGHUP)
        running.says("SIGTERM")
        assert running.end()[0] == 128 + signal.SIGHUP

    def test_descendants_that_ignore_sigterm_are_killed(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        running = start(*words(server, name, "--grace", "0.2", "--", *STEPS, STUBBORN))
        running.says("started")
        running.signal(signal.SIGTERM)
        assert running.end() == (128 + signal.SIGTERM, "", ""), "their output is closed"
        assert holder(server, name) is None

    @pytest.mark.parametrize("code", [FOR_EVER, STUBBORN], ids=["willing", "stubborn"])
    def test_lost_lock_terminates_descendants(
        self, server: ServerProcess, name: str, start: Start, code: str
    ) -> None:
        running = start(*words(server, name, "--grace", "0.2", "--", *STEPS, code))
        running.says("started")
        server.call("LOCK.BREAK", name)
        status, output, _ = running.end()
        assert (status, output) == (123, "")

    def test_descendant_forked_during_shutdown_is_terminated(
        self, server: ServerProcess, name: str, start: Start
    ) -> None:
        """This simulates a fork between listing the processes and signaling them."""
        code = (
            "import signal, subprocess, sys, time\n"
            "def leave(*_):\n"
            f"    subprocess.Popen([sys.executable, '-c', {TELLS_SIGNALS!r}])\n"
            "    sys.exit(3)\n"
            "signal.signal(signal.SIGTERM, leave)\n"
            "print('ready', flush=True)\n"
            "time.sleep(1000)"
        )
        running = start(*words(server, name, "--grace", "60", "--", *PYTHON, code))
        running.says("ready")
        running.signal(signal.SIGTERM)
        assert running.end()[0] == 3

    def test_background_process_keeps_lock(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        """As with flock(1). It still receives signals."""
        running = start(*words(server, name, "--", *IN_BACKGROUND, CLEANS_UP, str(fifo)))
        running.says("started")
        assert running.process.stderr is not None
        assert running.process.stderr.readline().startswith(
            f"resplock: the command has exited, but its background processes still hold the lock "
            f"{name!r}; waiting for process "
        )
        assert holder(server, name) is not None
        running.signal(signal.SIGTERM)
        running.says("SIGTERM")
        assert holder(server, name) is not None
        fifo.write_text("")
        assert running.end() == (0, "", "")
        assert holder(server, name) is None

    def test_close_option_releases_lock_despite_background_process(
        self, server: ServerProcess, name: str, start: Start, fifo: Path
    ) -> None:
        waits = "import sys; open(sys.argv[1]).read()"
        running = start(*words(server, name, "--close", "--", *IN_BACKGROUND, waits, str(fifo)))
        assert running.process.wait(DEADLINE_S) == 0
        assert holder(server, name) is None
        fifo.write_text("")
        assert running.end() == (0, "", "")


class TestServers:
    def test_unreachable_server_exits_with_125(self, name: str) -> None:
        ports = Ports()
        port = ports.take()
        done = run_to_its_end(
            *COMMAND, "run", "--url", url(port), "--lock", name, "--", *PYTHON, "print(1)"
        )
        ports.release()
        assert (done.status, done.output) == (125, "")
        assert done.errors.startswith(f"resplock: cannot acquire the lock {name!r}: ")
        assert "Connection refused" in done.errors
        assert "Traceback" not in done.errors

    def test_connection_flags_and_duration_units_work(self, make_server: MakeServer) -> None:
        server = make_server().start()
        flags = ("-h", "127.0.0.1", "-p", str(server.port), "--ttl", "1m", "--wait", "30s")
        command = (*COMMAND, "run", *flags, "--lock", "a", "--", "echo", "-h")
        settings = {"RESPLOCK_PASSWORD": "secret", "RESPLOCK_URL": "ignored"}
        assert (
            run_to_its_end(*command, settings=settings).output == "-h\n"
        )  # no password is set yet
        server.call("ACL", "SETUSER", "default", "resetpass", ">secret")
        assert run_to_its_end(*command, settings=settings).output == "-h\n"
        assert run_to_its_end(*command).status == 125

    def test_failed_login_exits_with_125(self, make_server: MakeServer, name: str) -> None:
        server = make_server("--requirepass=secret").start()
        done = run_to_its_end(*words(server, name, "--", *PYTHON, "print(1)"))
        assert done.status == 125
        assert done.errors == (
            f"resplock: cannot acquire the lock {name!r}: the server requires a password; "
            "set RESPLOCK_PASSWORD, or use --requirepass-file\n"
        )
        wrong = f"redis://:wrong@127.0.0.1:{server.port}"
        done = run_to_its_end(*COMMAND, "run", "--url", wrong, "--lock", name, "--", "true")
        assert (done.status, "invalid username-password pair" in done.errors) == (125, True)
        with_it = f"redis://:secret@127.0.0.1:{server.port}"
        done = run_to_its_end(
            *COMMAND, "run", "--url", with_it, "--lock", name, "--", *PYTHON, "print(1)"
        )
        assert (done.status, done.output) == (0, "1\n")

    @pytest.mark.parametrize(
        ("command", "status", "output", "prefix"),
        [
            (b"LOCK.ACQUIRE", 125, "", "resplock: cannot acquire the lock 'full': "),
            (b"\nSET\r", 0, "ran\n", NOT_RECORDED),
        ],
        ids=["lock", "marker"],
    )
    def test_out_of_memory_is_reported_in_one_line(
        self, server: ServerProcess, command: bytes, status: int, output: str, prefix: str
    ) -> None:
        error = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"
        with proxy(server.port, lambda request: error if command in request else None) as port:
            run = ("--url", url(port), "--lock", "full", "--once", "v7", "echo", "ran")
            done = run_to_its_end(*COMMAND, "run", *run)
        assert (done.status, done.output) == (status, output)
        assert done.errors.startswith(
            f"{prefix}the server at 127.0.0.1:{port} has reached its memory limit"
        )
        assert done.errors.count("\n") == 1
        assert holder(server, "full") is None

    def test_run_survives_death_of_only_configured_node(
        self, make_cluster: MakeCluster, name: str, start: Start
    ) -> None:
        cluster = make_cluster(3).start()
        configured, other = [node for node in cluster if node is not cluster.leader()]
        running = start(*words(configured, name, "--once", "v7", "cat"), stdin=subprocess.PIPE)
        running.type("started\n")
        running.says("started")
        configured.kill9()
        assert running.end() == (0, "", "")
        assert (other.call("EXISTS", f"{name}:once:v7"), holder(other, name)) == (1, None)

    def test_lock_survives_leader_death_with_several_urls(
        self, make_cluster: MakeCluster, name: str, start: Start
    ) -> None:
        cluster = make_cluster(3).start()
        leader = cluster.leader()
        nodes = [leader, *(node for node in cluster if node is not leader)]
        urls = [word for node in nodes for word in ("--url", url(node.port))]
        running = start(
            *COMMAND, "run", *urls, "--lock", name, "--ttl", "3", "--", *PYTHON, TELLS_SIGNALS
        )
        running.says("started")
        leader.kill9()
        eventually(lambda: cluster.leader() is not leader)
        other = cluster.leader()
        info = by_field(other.call("LOCK.GET", name))
        eventually(
            lambda: by_field(other.call("LOCK.GET", name))["last_modified"] > info["last_modified"]
        )
        running.signal(signal.SIGTERM)
        assert running.end() == (7, "SIGTERM\n", "")

    @pytest.mark.parametrize(
        ("wrong", "said"),
        [
            (("--url", "http://localhost", "--lock", "a", "--", "true"), "--url"),
            (("--lock", "a", "--ttl", "0", "--", "true"), "--ttl"),
            (("--lock", "a", "--wait", "-1", "--", "true"), "--wait"),
            (("--lock", "a", "--ttl", "nan", "--", "true"), "'--ttl': 'nan' is not a duration"),
            (("--lock", "a", "--wait", "nan", "--", "true"), "'--wait': 'nan' is not a duration"),
            (("--lock", "a", "--grace", "inf", "--", "true"), "'--grace': inf is not in the range"),
            (("--lock", "\udcff\udcfe", "--", "true"), "'--lock': it must be UTF-8"),
            (
                ("--url", "redis://:\udcff@a", "--lock", "a", "true"),
                "'--url': it must be UTF-8",
            ),
            (("--url", "redis://:p#ss/w@rd@a:1", "--lock", "a", "true"), "write # as %23"),
            (("--url", "redis://me:1#x@a:1", "--lock", "a", "true"), "write # as %23"),
            (("--url", "redis://me:1/x@a:1", "--lock", "a", "true"), "/ as %2F"),
            (("--url", "redis://me:1?x@a:1", "--lock", "a", "true"), "? as %3F"),
            (("--url", "redis://:p[x@a:1", "--lock", "a", "true"), "[ as %5B"),
            (("--url", "redis://a:99999", "--lock", "a", "true"), "must be a number up to 65535"),
            (
                ("--url", "redis://a?foo=bar", "--lock", "a", "true"),
                "'--url': the URL has an unsupported query",
            ),
            (("--url", "redis://a?protocol=9", "--lock", "a", "true"), "'--url': protocol must be"),
            (("--lock", "a", "--once", "", "true"), "'--once': the ID is empty"),
            (("--lock", "a", "--once", " ", "true"), "'--once': the ID is empty"),
            (("--lock", "a", "--once", "1", "--slots", "2", "true"), "cannot be used together"),
            (("--lock", "a"), "COMMAND"),
            (("--", "true"), "--lock"),
        ],
    )
    def test_invalid_option_is_usage_error(self, wrong: tuple[str, ...], said: str) -> None:
        done = run_to_its_end(*COMMAND, "run", *wrong)
        assert done.status == 2
        assert said in done.errors.splitlines()[-1]
        assert "Traceback" not in done.errors

    def test_help_shows_variables_and_exit_statuses(self) -> None:
        done = run_to_its_end(*COMMAND, "run", "--help")
        assert done.status == 0
        for said in ("RESPLOCK_FENCING_TOKEN", "123  the lock was lost", "-- COMMAND"):
            assert said in done.output
        assert max(map(len, done.output.splitlines())) <= 100


def _runs(pid: int) -> bool:
    """Return whether a process is running. In a container without an init, ended orphans stay as zombies."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return False
    return stat.rpartition(b")")[2].split()[0] != b"Z"
