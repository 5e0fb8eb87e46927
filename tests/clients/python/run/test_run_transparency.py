"""Differential tests: a command behaves the same under `resplock run` as directly from a shell.

A test either compares the two runs, or takes the fixture `wrapper` and makes the same assertions about both.
`resplock.cli.run` lists the differences that remain, and the tests name them where they exclude them.
"""

import os
import shlex
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from resplock.cli.run.signals import CATCHABLE
from tests.clients.python.run.shells import (
    PROMPT,
    InteractiveShell,
    Job,
    command_line,
    is_stopped,
    processes,
)
from tests.framework.process import COMMAND, ServerProcess, reset_libc_signal
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

type Start = Callable[..., Job]
type Words = tuple[str, ...]

PYTHON = (sys.executable, "-I", "-S", "-c")
REPORTER_CODE = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
print("ready", flush=True)
while True:
    print(int(signal.sigwait(signal.valid_signals())), flush=True)
"""
REPORTER = (*PYTHON, REPORTER_CODE)
"""Prints the number of each signal that it gets."""
BARRIER = int(signal.SIGRTMAX) if sys.platform == "linux" else 0
"""Pending signals are delivered in numerical order, so this one arrives after all that were sent before."""
BLOCKS = ("cat", "ready", "fifo")
"""Prints "ready" and blocks until `unblock`. It has no signal handlers."""
CTRL_C, CTRL_Z, CTRL_BACKSLASH = "\x03", "\x1a", "\x1c"


@pytest.fixture(autouse=True)
def files(tmp_path: Path) -> None:
    (tmp_path / "ready").write_text("ready\n")
    os.mkfifo(tmp_path / "fifo")


def unblock(directory: Path) -> None:
    (directory / "fifo").write_text("")


@pytest.fixture
def run(server: ServerProcess, name: str) -> Words:
    return (*COMMAND, "run", "--url", f"redis://127.0.0.1:{server.port}", "--lock", name)


@pytest.fixture(params=["direct", "wrapped"])
def wrapper(request: pytest.FixtureRequest, run: Words) -> Words:
    """The words to put before a command."""
    return (*run, "--") if request.param == "wrapped" else ()


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    jobs: list[Job] = []

    def start_job(*words: str) -> Job:
        jobs.append(Job(words, tmp_path))
        return jobs[-1]

    yield start_job
    for job in jobs:
        job.close()


def bash(script: str, *words: str) -> Words:
    return ("bash", "--norc", "-c", script, "bash", *words)


def signals_so_far(job: Job | InteractiveShell, pid: int) -> list[int]:
    """Wait for REPORTER to print a signal. Return it and any that were on their way, such as a duplicate."""
    numbers = [int(job.output.line())]
    os.kill(pid, BARRIER)
    while (number := int(job.output.line())) != BARRIER:
        numbers.append(number)
    return numbers


class TestInheritance:
    STATUS_FIELDS = (
        *(
            "Name",
            "Umask",
            "Uid",
            "Gid",
            "Groups",
            "SigBlk",
            "SigIgn",
            "SigCgt",
            "SigPnd",
            "ShdPnd",
        ),
        *("CapEff", "NoNewPrivs", "Cpus_allowed", "Threads"),
    )

    def describe(
        self, start: Start, directory: Path, script: str, wrapper: Words
    ) -> dict[str, Any]:
        """Run `cat` as "$@" of a script, and return everything that /proc shows about it."""
        fifo = str(directory / "fifo")
        job = start(*bash(script, *wrapper, "cat", fifo))
        with open(fifo, "w"):
            cat = [b"cat", os.fsencode(fifo)]
            (process,) = (each for each in processes() if command_line(each.pid) == cat)
            proc = Path(f"/proc/{process.pid}")
            status = dict(line.split(":", 1) for line in (proc / "status").read_text().splitlines())
            found = {field: status.get(field) for field in self.STATUS_FIELDS} | {
                "environment": (proc / "environ").read_bytes().split(b"\0"),
                "descriptors": self.descriptors(proc, fifo),
                "limits": (proc / "limits").read_text(),
                "directory": (proc / "cwd").readlink(),
                "executable": (proc / "exe").readlink(),
                "priority": os.getpriority(os.PRIO_PROCESS, process.pid),
                "is in the caller's group": process.group == job.pid,
                "session": os.getsid(process.pid),
            }
        assert (job.wait(), job.errors) == (0, "")
        return found

    def descriptors(self, proc: Path, fifo: str) -> dict[int, list[str]]:
        """Return the target, offset and flags of each descriptor."""
        targets = {each.name: str(each.readlink()) for each in (proc / "fd").iterdir()}
        return {
            int(name): [
                target.split(":")[0],
                *(proc / "fdinfo" / name).read_text().splitlines()[:2],
            ]
            for name, target in targets.items()
            if target != fifo
        }

    @pytest.mark.parametrize(
        "script",
        [
            '"$@"; exit',
            'unset LANG LC_ALL LC_CTYPE; exec "$@"',
            'unset LC_ALL; LC_CTYPE=POSIX "$@"',
            'unset LC_ALL; LC_CTYPE=C.UTF-8 "$@"',
            'unset LC_ALL; LANG=xx_XX.missing LC_CTYPE= "$@"',
            """env A=$'\\xe4\\xff\\n=' B= 'a b.c=d' RESPLOCK_PORT=tcp://x:1 "$@" """,
            'umask 027; ulimit -S -n 64 -c 0 -s 4096; cd /; nice -n 3 "$@"',
            'exec 3<ready 7>>log 200<>log; read -n 2 -u 3; "$@" <ready',
            '"$@" <&- 2>&-',
            '"$@" & wait $!',
            'env --ignore-signal=HUP,INT,QUIT,TERM,USR1,TSTP,TTOU,CHLD,WINCH,RTMIN "$@"',
            'env --block-signal=HUP,INT,TERM,ALRM,CHLD,PIPE,RTMAX "$@"',
        ],
    )
    def test_command_inherits_same_process_state(
        self, start: Start, tmp_path: Path, run: Words, script: str
    ) -> None:
        reset_libc_signal()
        direct = self.describe(start, tmp_path, script, ())
        wrapped = self.describe(start, tmp_path, script, (*run, "--"))
        added = [
            b"RESPLOCK_FENCING_TOKEN",
            b"RESPLOCK_VERSION",
            b"RESPLOCK_LOCK",
            b"RESPLOCK_OWNER",
        ]
        variables = dict(each.partition(b"=")[::2] for each in wrapped["environment"])
        assert int(variables[b"RESPLOCK_FENCING_TOKEN"]) == int(variables[b"RESPLOCK_VERSION"]) > 0
        for each, excluded in ((direct, [b"_"]), (wrapped, [b"_", *added])):
            each["environment"] = [
                it for it in each["environment"] if it.split(b"=")[0] not in excluded
            ]
        # The pipe that tracks background processes.
        (extra,) = wrapped["descriptors"].keys() - direct["descriptors"].keys()
        assert (extra >= 10, wrapped["descriptors"].pop(extra)[0]) == (True, "pipe")
        assert wrapped == direct

    def test_pipe_closed_by_command_is_not_kept_open(self, start: Start, wrapper: Words) -> None:
        script = "exec <&- >&- 5>&-; exec cat fifo 2>&- >/dev/null"
        job = start(*bash('exec "$@" 5>&1', *wrapper, "sh", "-c", script))
        assert job.output.rest() == ""
        with suppress(BrokenPipeError):
            job.input.write(bytes(1 << 20))  # blocks until the last reader is gone
        with pytest.raises(BrokenPipeError):
            job.input.write(b"more")
        assert job.process.poll() is None

    def test_children_from_before_the_exec_are_left_alone(
        self, start: Start, wrapper: Words
    ) -> None:
        """An entrypoint script sends its output through a filter, and replaces itself with the command."""
        job = start(*bash('exec > >(cat; echo flushed) 2>&1; exec "$@"', *wrapper, *BLOCKS))
        assert job.output.line() == "ready"
        os.kill(job.pid, signal.SIGTERM)
        assert (job.output.rest(), job.wait()) == ("flushed\n", 143)


class TestExecution:
    @pytest.mark.slow
    @pytest.mark.parametrize(
        ("command", "status", "output", "message"),
        [
            (["tool", "x"], 0, "second/tool x\n", ""),
            (["here"], 0, "./here\n", ""),
            (["./no-shebang", "a b"], 0, "./no-shebang a b\n", ""),
            (["cat", "/proc/self/cmdline"], 0, "cat\0/proc/self/cmdline\0", ""),
            (
                [
                    "printf",
                    "[%s]",
                    "",
                    "--",
                    "--help",
                    "-h",
                    "*",
                    "~",
                    "$HOME",
                    "\udce4\udcff\n",
                    "é",
                ],
                0,
                "[][--][--help][-h][*][~][$HOME][\udce4\udcff\n][é]",
                "",
            ),
            (["missing"], 127, "", "missing: command not found"),
            ([""], 127, "", ": command not found"),
            (["./missing"], 127, "", "./missing: No such file or directory"),
            (["./crlf"], 127, "", "./crlf: interpreter '/bin/sh\\r' not found (the file has CRLF"),
            (["directory"], 127, "", "directory: command not found"),
            (["./first"], 126, "", "./first: Is a directory"),
            (["text"], 126, "", "text: Permission denied"),
            (["./binary"], 126, "", "./binary: Exec format error"),
            (["./here/x"], 126, "", "./here/x: Not a directory"),
        ],
        ids=lambda value: value[0] if isinstance(value, list) else "",
    )
    def test_path_lookup_and_arguments_match_shell(
        self,
        start: Start,
        tmp_path: Path,
        wrapper: Words,
        command: list[str],
        status: int,
        output: str,
        message: str,
    ) -> None:
        script = '#!/bin/sh\necho "$0" "$@"\n'
        for path, text, mode in [
            ("first/tool", script, 0o644),
            ("second/tool", script, 0o755),
            ("first/text", script, 0o644),
            ("first/directory/file", "", 0o644),
            ("here", script, 0o755),
            ("no-shebang", 'echo "$0" "$@"\n', 0o755),
            ("crlf", script.replace("\n", "\r\n"), 0o755),
            ("binary", "\x7fELF\0\0\0\n", 0o755),
        ]:
            (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / path).write_text(text)
            (tmp_path / path).chmod(mode)
        job = start(*bash('PATH=first:second::/usr/bin:/bin; "$@"', *wrapper, *command))
        assert job.output.rest() == output
        if wrapper:
            assert job.wait() == status
            assert job.errors.startswith(f"resplock: {message}") if message else not job.errors
        else:  # before version 5.2, bash exits with 126 for a missing interpreter
            assert job.wait() in ({126, 127} if command == ["./crlf"] else {status})


class TestExit:
    @pytest.mark.parametrize(
        ("script", "status"),
        [
            *((f"exit {status}", status) for status in (0, 1, 2, 123, 130, 255)),
            *(
                (f"ulimit -c 0; kill -s {name} $$", 128 + signal.Signals[f"SIG{name}"])
                for name in ("HUP", "INT", "KILL", "SEGV", "PIPE", "TERM", "XFSZ")
            ),
        ],
    )
    def test_exit_status_matches_direct_run(
        self, start: Start, wrapper: Words, script: str, status: int
    ) -> None:
        job = start(*wrapper, "sh", "-c", script)
        assert (job.wait(), job.errors) == (status, "")
        if wrapper:  # a command that signals itself does not kill the wrapper
            assert job.process.returncode == status

    def test_closed_stdout_pipe_ends_command_with_sigpipe(
        self, start: Start, wrapper: Words
    ) -> None:
        job = start(*bash('"$@" | head -n 1; exit "${PIPESTATUS[0]}"', *wrapper, "yes"))
        assert (job.output.rest(), job.wait(), job.errors) == ("y\n", 128 + signal.SIGPIPE, "")

    @pytest.mark.slow
    @pytest.mark.parametrize("kill", [os.kill, os.killpg])
    @pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGALRM])
    def test_fatal_signal_sets_status_and_releases_lock(
        self,
        start: Start,
        server: ServerProcess,
        name: str,
        wrapper: Words,
        kill: Callable[[int, int], None],
        number: int,
    ) -> None:
        job = start(*wrapper, *BLOCKS)
        assert job.output.line() == "ready"
        kill(job.pid, number)
        assert (job.wait(), job.errors, server.call("LOCK.GET", name)) == (128 + number, "", None)
        assert (job.process.returncode < 0) == (number == signal.SIGINT or not wrapper)
        assert [each for each in processes() if each.group == job.pid] == []


class TestSignals:
    @pytest.mark.parametrize("kill", [os.kill, os.killpg])
    def test_every_signal_arrives_once(
        self, start: Start, wrapper: Words, kill: Callable[[int, int], None]
    ) -> None:
        job = start(*wrapper, *REPORTER)
        assert job.output.line() == "ready"
        # The wrapper keeps SIGCHLD, which reports its own children.
        for number in sorted(
            CATCHABLE - {BARRIER} - ({signal.SIGCHLD} if kill is os.kill else set())
        ):
            kill(job.pid, number)
            assert signals_so_far(job, job.pid) == [number]
            assert not is_stopped(job.pid)

    def test_alternating_group_and_process_signals_arrive_once(
        self, start: Start, wrapper: Words
    ) -> None:
        job = start(*wrapper, *REPORTER)
        assert job.output.line() == "ready"
        for kill in (os.killpg, os.kill, os.kill, os.killpg, os.killpg, os.kill):
            kill(job.pid, signal.SIGTERM)
            assert signals_so_far(job, job.pid) == [signal.SIGTERM]

    def test_real_time_signals_are_queued(self, start: Start, wrapper: Words) -> None:
        job = start(*wrapper, *REPORTER)
        assert job.output.line() == "ready"
        for kill in (os.kill, os.killpg) * 5:
            kill(job.pid, signal.SIGRTMIN)
        assert signals_so_far(job, job.pid) == [signal.SIGRTMIN] * 10

    def test_command_may_handle_a_signal_that_its_caller_ignores(
        self, start: Start, wrapper: Words
    ) -> None:
        job = start(*bash('trap "" HUP; exec "$@"', *wrapper, *REPORTER))
        assert job.output.line() == "ready"
        os.kill(job.pid, signal.SIGHUP)
        assert signals_so_far(job, job.pid) == [signal.SIGHUP]

    def test_signal_all_does_not_repeat_a_group_signal(self, start: Start, run: Words) -> None:
        script = 'trap : TERM; "$@"; exit'
        job = start(*run, "--signal-all", "--", *bash(script, *REPORTER))
        assert job.output.line() == "ready"
        (reporter,) = (
            each.pid
            for each in processes()
            if each.group == job.pid and command_line(each.pid)[1:2] == [b"-I"]
        )
        os.killpg(job.pid, signal.SIGTERM)
        assert job.output.line() == str(int(signal.SIGTERM))
        os.kill(job.pid, signal.SIGWINCH)  # bash ignores it
        eventually(lambda: not _has_pending_signals(job.pid))
        os.kill(reporter, BARRIER)
        assert job.output.line() == str(BARRIER)

    def test_monitor_does_not_match_the_wrapper_by_name(self, start: Start, run: Words) -> None:
        """Otherwise `pkill -f resplock` would look like a signal for the group. It is also expendable."""
        job = start(*run, "--", *REPORTER)
        assert job.output.line() == "ready"
        children = {
            b"".join(command_line(each.pid)): each.pid
            for each in processes()
            if each.parent == job.pid
        }
        monitor = children[b"pgrp-monitor"]
        assert Path(f"/proc/{monitor}/comm").read_text() == "pgrp-monitor\n"
        os.kill(monitor, signal.SIGKILL)
        os.kill(job.pid, signal.SIGTERM)
        assert signals_so_far(job, job.pid) == [signal.SIGTERM]


def _has_pending_signals(pid: int) -> bool:
    return "ShdPnd:\t0000000000000000" not in Path(f"/proc/{pid}/status").read_text()


class TestStopping:
    """The wrapper renews the lock, so it must never be stopped while the work continues."""

    PRINTS_PIDS = bash("cat fifo & echo $$ $!; wait")

    @pytest.mark.parametrize("number", [signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU])
    def test_stop_signal_is_reported_to_parent(
        self, start: Start, tmp_path: Path, wrapper: Words, number: int
    ) -> None:
        job = start(*wrapper, *BLOCKS)
        assert job.output.line() == "ready"
        for kill in (os.kill, os.killpg):
            kill(job.pid, number)
            assert os.WSTOPSIG(os.waitpid(job.pid, os.WUNTRACED)[1]) == number
            kill(job.pid, signal.SIGCONT)
            eventually(
                lambda: not any(each.state == b"T" for each in processes() if each.group == job.pid)
            )
        unblock(tmp_path)
        assert job.wait() == 0

    def test_command_that_handles_the_signal_keeps_its_lock(
        self, start: Start, server: ServerProcess, name: str, run: Words
    ) -> None:
        """Sidekiq treats SIGTSTP as a request to take no new jobs."""
        job = start(*run, "--ttl", "4", "--", *REPORTER)
        assert job.output.line() == "ready"
        os.kill(job.pid, signal.SIGTSTP)
        assert signals_so_far(job, job.pid) == [signal.SIGTSTP]
        renewed = by_field(server.call("LOCK.GET", name))["last_modified"]
        eventually(lambda: by_field(server.call("LOCK.GET", name))["last_modified"] > renewed)

    def test_descendants_stop_before_the_wrapper(
        self, start: Start, tmp_path: Path, run: Words
    ) -> None:
        job = start(*run, "--", *self.PRINTS_PIDS)
        command, descendant = map(int, job.output.line().split())
        os.kill(job.pid, signal.SIGTSTP)
        eventually(lambda: all(map(is_stopped, (job.pid, command, descendant))))
        os.kill(job.pid, signal.SIGCONT)
        unblock(tmp_path)
        assert job.wait() == 0

    def test_sigcont_to_command_also_resumes_wrapper(self, start: Start, run: Words) -> None:
        job = start(*run, "--", *self.PRINTS_PIDS)
        command, _ = map(int, job.output.line().split())
        os.killpg(job.pid, signal.SIGTSTP)
        eventually(lambda: is_stopped(job.pid))
        os.kill(command, signal.SIGCONT)
        eventually(lambda: not is_stopped(job.pid))

    def test_lock_is_renewed_while_only_command_is_stopped(
        self, start: Start, server: ServerProcess, name: str, run: Words
    ) -> None:
        job = start(*run, "--ttl", "4", "--", *self.PRINTS_PIDS)
        command, _ = map(int, job.output.line().split())
        os.kill(command, signal.SIGSTOP)
        eventually(lambda: is_stopped(command))
        renewed = by_field(server.call("LOCK.GET", name))["last_modified"]
        eventually(lambda: by_field(server.call("LOCK.GET", name))["last_modified"] > renewed)
        assert not is_stopped(job.pid)

    def test_command_whose_lock_was_lost_is_killed_without_resuming(
        self, start: Start, server: ServerProcess, name: str, run: Words
    ) -> None:
        script = "trap 'echo resumed' CONT TERM; echo ready; while :; do read; done"
        job = start(*run, "--ttl", "3", "--grace", "0", "--", *bash(script))
        assert job.output.line() == "ready"
        os.killpg(job.pid, signal.SIGTSTP)
        eventually(lambda: server.call("LOCK.GET", name) is None, "the lock expires")
        os.kill(job.pid, signal.SIGCONT)
        assert (job.output.rest(), job.wait()) == ("", 123)


class TestTerminal:
    @pytest.fixture
    def shell(self, tmp_path: Path, wrapper: Words) -> Iterator[InteractiveShell]:
        """A shell in which `${run[@]}` is the wrapper."""
        shell = InteractiveShell(tmp_path, {"REPORTER": REPORTER_CODE})
        try:
            shell.type(f"ulimit -c 0; run=({shlex.join(wrapper)})\n")
            assert shell.status() == 0
            yield shell
        finally:
            shell.close()

    def start(self, shell: InteractiveShell, command: str) -> None:
        shell.type(f'"${{run[@]}}" {command}\n')
        shell.output.until(r"ready\r\n")

    def test_every_signal_arrives_once(self, shell: InteractiveShell) -> None:
        self.start(shell, f'{shlex.join(PYTHON)} "$REPORTER"')
        pid = shell.foreground_pid
        for send, number in [
            (lambda: shell.type(CTRL_C), signal.SIGINT),
            (lambda: shell.type(CTRL_BACKSLASH), signal.SIGQUIT),
            (lambda: shell.type(CTRL_Z), signal.SIGTSTP),
            (lambda: shell.resize(30, 90), signal.SIGWINCH),
            (lambda: os.kill(pid, signal.SIGINT), signal.SIGINT),
            (lambda: os.kill(pid, signal.SIGQUIT), signal.SIGQUIT),
        ]:
            send()
            assert signals_so_far(shell, pid) == [number]

    def test_ctrl_c_aborts_a_loop(self, shell: InteractiveShell) -> None:
        shell.type('for f in a b; do "${run[@]}" cat ready fifo; echo next; done\n')
        shell.output.until(r"ready\r\n")
        shell.type(CTRL_C)
        assert "next" not in shell.output.until(f"{PROMPT}|next")

    @pytest.mark.parametrize("prefix", ["", "timeout 600"], ids=["plain", "own process group"])
    def test_job_can_be_suspended_resumed_and_interrupted(
        self, shell: InteractiveShell, prefix: str
    ) -> None:
        self.start(shell, f"{prefix} cat ready fifo")
        pid = shell.foreground_pid
        session = os.getsid(pid)
        shell.type(CTRL_Z)
        assert shell.status() == 128 + signal.SIGTSTP
        shell.type("fg\n")
        eventually(lambda: shell.foreground_pid == pid and not _stopped_in(session))
        shell.type(CTRL_C)
        assert shell.status() == 128 + signal.SIGINT

    def test_self_suspended_command_resumes_with_fg(self, shell: InteractiveShell) -> None:
        self.start(shell, "sh -c 'echo ready; kill -TSTP $$; exit 7'")
        assert shell.status() == 128 + signal.SIGTSTP
        shell.type("fg\n")
        assert shell.status() == 7

    def test_background_job_stops_when_it_reads(self, shell: InteractiveShell) -> None:
        shell.type('"${run[@]}" head -n 1 & wait $!\n')
        assert shell.status() == 128 + signal.SIGTTIN
        shell.type("fg\n")
        shell.output.until("head -n 1")
        shell.type("typed\n")
        shell.output.until("typed")
        assert shell.status() == 0

    def test_hangup_ends_the_job(
        self, shell: InteractiveShell, server: ServerProcess, name: str
    ) -> None:
        self.start(shell, "cat ready fifo")
        pid = shell.foreground_pid
        shell.hang_up()
        eventually(
            lambda: not any(each.group == pid and each.state != b"Z" for each in processes())
        )
        assert server.call("LOCK.GET", name) is None

    @pytest.mark.parametrize("wrapper", ["wrapped"], indirect=True)
    def test_waiting_wrapper_can_be_suspended_and_interrupted(
        self, shell: InteractiveShell, server: ServerProcess, name: str
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
        shell.type('"${run[@]}" true\n')
        eventually(lambda: by_field(server.call("LOCK.GET", name))["waiter_count"] == 1)
        pid = shell.foreground_pid
        shell.type(CTRL_Z)
        assert shell.status() == 128 + signal.SIGTSTP
        shell.type("fg\n")
        eventually(lambda: shell.foreground_pid == pid and not is_stopped(pid))
        shell.type(CTRL_C)
        assert shell.status() == 128 + signal.SIGINT
        assert by_field(server.call("LOCK.GET", name))["waiter_count"] == 0


def _stopped_in(session: int) -> list[int]:
    """Return the stopped processes of a session."""
    stopped = []
    for process in processes():
        with suppress(ProcessLookupError):
            if process.state == b"T" and os.getsid(process.pid) == session:
                stopped.append(process.pid)
    return stopped
