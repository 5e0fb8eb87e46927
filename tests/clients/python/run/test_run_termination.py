"""`resplock run` ends its job before the next holder starts, however the job is wrapped and `run` ends."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from resplock.cli.run import procfs
from tests.clients.python.run.shells import Job, is_stopped, processes
from tests.clients.sdk import go_toolchain
from tests.framework.process import COMMAND, ServerProcess
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

type Start = Callable[..., tuple[Job, int]]
type Words = tuple[str, ...]

PYTHON = (sys.executable, "-I", "-S", "-c")
WORKER_CODE = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(os.getpid(), flush=True)
while True:
    print(signal.sigwait([signal.SIGTERM]).name, flush=True)
"""
WORKER = (*PYTHON, WORKER_CODE)
"""Prints its PID, and then each SIGTERM, which it survives."""
HIDDEN_WORKER = (
    *PYTHON,
    "import ctypes, os, signal\n"  # the other user may be unable to read the standard library
    "ctypes.CDLL(None).prctl(4, 0)\n"  # PR_SET_DUMPABLE, as a change of user does
    "if not os.getuid(): os.setuid(65534)\n" + WORKER_CODE,
)
"""Drops its privileges if it has any. Only root can see its descriptors."""
SHELL = ("sh", "-c", '"$@"; echo next', "shell")
PASSING = ("sh", "-c", '"$@"; exit', "passing")
"""Exits with its child's status."""
ORPHANING = ("sh", "-c", '("$@" &); exec sleep 1000', "orphaning")
EXITING = ("sh", "-c", '"$@" &', "exiting")
CLOSING = (*PYTHON, "import subprocess, sys; subprocess.run(sys.argv[1:])")
"""Starts a child without the inherited descriptors."""
DETACHING = (*PYTHON, "import subprocess as s, sys; s.run(sys.argv[1:], start_new_session=True)")
"""Also starts it in a new session."""
DAEMON = ("setsid", "bash", "-c", 'exec "$@" 10>&-', "daemon")
LATER = ("sh", "-c", 'sleep 0.5; exec "$@"', "later")
"""Lets the guard see the processes that have been started so far."""
WITH_SIDECAR = (
    "sh",
    "-c",
    'mkfifo go; (read line <go; sleep 600 & echo $! >server) >/dev/null & exec "$@"',
    "entrypoint",
)
"""Starts a script before `resplock run`. On request, that leaves a server behind and exits."""
PARENTS = {
    "shell": ("bash", "-c", '"$@" 10>&-; echo next', "parent"),
    "python": CLOSING,
    "node": (
        "node",
        "-e",
        "child_process.spawnSync(process.argv[1], process.argv.slice(2), {stdio: 'inherit'})",
        "--",
    ),
    "java": ("java", str(Path(__file__).with_name("Parent.java"))),
    "go": ("go",),
}
"""Programs that wait for a child. All but Go close its copy of the pipe."""
JOBS = {
    "command": WORKER,
    "nested shells": (*SHELL, *SHELL, *WORKER),
    "closed descriptors": (*CLOSING, *WORKER),
    "own session": (*SHELL, "setsid", *WORKER),
    "no privileges": HIDDEN_WORKER,
    "orphan": (*ORPHANING, "setsid", *WORKER),
    "background": (*EXITING, *WORKER),
    "orphan without pipe": (*ORPHANING, "bash", "-c", 'exec "$@" 10>&-', "closing", *WORKER),
    "own session without pipe": (*DETACHING, *WORKER),
}


def is_alive(pid: int) -> bool:
    process = procfs.read_process(pid)
    return process is not None and process.state != b"Z"


@pytest.fixture
def start(server: ServerProcess, name: str, tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts `resplock run`, and returns it with the PID that its job prints."""
    started: list[tuple[Job, procfs.Process | None]] = []

    def start_job(*words: str, caller: Words = ()) -> tuple[Job, int]:
        run = (*COMMAND, "run", "--url", f"redis://127.0.0.1:{server.port}", "--lock", name)
        job = Job((*caller, *run, *words), tmp_path)
        pid = int(job.output.line())
        started.append((job, procfs.read_process(pid)))
        return job, pid

    yield start_job
    for job, worker in started:
        job.close()
        if worker and (now := procfs.read_process(worker.pid)) and now.identity == worker.identity:
            with suppress(ProcessLookupError):
                os.kill(worker.pid, signal.SIGKILL)


def parent_of(pid: int) -> int:
    process = procfs.read_process(pid)
    assert process is not None
    return process.parent


class TestKilledParent:
    @pytest.mark.parametrize("language", ["shell", "python"])
    @pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
    def test_child_of_killed_command_is_terminated(
        self, start: Start, language: str, number: int
    ) -> None:
        job, worker = start("--grace", "0.5", *PARENTS[language], *WORKER)
        os.kill(parent_of(worker), number)
        assert (job.wait(), is_alive(worker)) == (128 + number, False)
        assert job.output.rest() == "SIGTERM\n"
        assert "the command was killed" in job.errors

    def test_detached_child_of_killed_command_is_terminated(self, start: Start) -> None:
        job, worker = start("--grace", "0.2", *DETACHING, *WORKER)
        os.kill(parent_of(worker), signal.SIGKILL)
        assert (job.wait(), is_alive(worker)) == (137, False)

    @pytest.mark.parametrize("status", [137, 143])
    def test_exit_status_of_killed_helper_does_not_terminate_job(
        self, start: Start, status: int
    ) -> None:
        job, worker = start("sh", "-c", f'"$@" & exit {status}', "script", *WORKER)
        eventually(lambda: job.errors)
        assert f"waiting for process {worker} " in job.errors
        os.kill(worker, signal.SIGKILL)
        assert (job.wait(), job.output.rest()) == (status, "")

    @pytest.mark.timeout(180)  # Go may have to compile its standard library
    @pytest.mark.parametrize("shell", [SHELL, PASSING], ids=["next step", "last step"])
    @pytest.mark.parametrize(
        "language",
        [
            "shell",
            "python",
            *(pytest.param(it, marks=pytest.mark.slow) for it in ("node", "java", "go")),
        ],
    )
    def test_child_of_parent_killed_below_shell_keeps_lock(
        self,
        start: Start,
        server: ServerProcess,
        name: str,
        tmp_path: Path,
        language: str,
        shell: Words,
    ) -> None:
        parent = PARENTS[language]
        if not shutil.which(parent[0]):
            pytest.skip(f"{parent[0]} is not installed")
        if language == "go":
            source = Path(__file__).with_name("parent.go")
            parent = (str(go_toolchain.build(source, tmp_path / "parent")),)
        job, worker = start(*shell, *parent, *WORKER)
        os.kill(parent_of(worker), signal.SIGKILL)
        eventually(lambda: f"waiting for process {worker} (python" in job.errors)
        assert server.call("EXISTS", name)
        os.kill(worker, signal.SIGKILL)
        assert (job.wait(), server.call("EXISTS", name)) == (0 if shell is SHELL else 137, 0)

    @pytest.mark.parametrize("session", [(), ("setsid",)], ids=["", "own session"])
    def test_child_of_failed_command_keeps_lock(self, start: Start, session: Words) -> None:
        code = "import subprocess, sys; subprocess.Popen(sys.argv[1:]); 1 / 0"
        job, worker = start(*session, *PYTHON, code, *WORKER)
        eventually(lambda: f"waiting for process {worker} " in job.errors)
        os.kill(worker, signal.SIGKILL)
        assert job.wait() == 1

    def test_daemon_does_not_keep_lock(self, start: Start) -> None:
        job, worker = start(*EXITING, *DAEMON, *WORKER)
        assert (job.wait(), is_alive(worker)) == (0, True)

    def test_close_option_spares_child_of_killed_command(self, start: Start) -> None:
        job, worker = start("--close", *CLOSING, *WORKER)
        os.kill(parent_of(worker), signal.SIGKILL)
        assert (job.wait(), is_alive(worker)) == (137, True)


class TestOrphanOfCaller:
    @pytest.mark.parametrize("ending", ["exit", "killed command", "killed wrapper"])
    def test_is_neither_awaited_nor_terminated(
        self, start: Start, tmp_path: Path, ending: str
    ) -> None:
        words = ("bash", "-c", '"$@" 10>&- & read line', "script", *WORKER)
        job, worker = start("--grace", "0.2", *words, caller=WITH_SIDECAR)
        (tmp_path / "go").write_text("\n")
        file = tmp_path / "server"
        eventually(lambda: file.exists() and file.read_text())
        other = int(file.read_text())
        try:
            eventually(lambda: parent_of(other) == job.pid)
            if ending == "exit":
                job.input.write(b"\n")
                eventually(lambda: f"waiting for process {worker} " in job.errors)
                os.kill(worker, signal.SIGKILL)
            elif ending == "killed command":
                os.kill(parent_of(worker), signal.SIGKILL)
            else:  # the notice comes after the guard's next sample
                job.input.write(b"\n")
                eventually(lambda: job.errors)
                os.kill(job.pid, signal.SIGKILL)
            job.wait()
            eventually(lambda: not is_alive(worker))
            assert is_alive(other)
        finally:
            with suppress(ProcessLookupError):
                os.kill(other, signal.SIGKILL)


class TestKilledWrapper:
    @pytest.mark.parametrize(
        "words",
        [(*CLOSING, *WORKER), (*DETACHING, "env", "-i", *LATER, *WORKER)],
        ids=["new child", "detached child"],
    )
    def test_child_is_terminated_if_command_is_killed_too(self, start: Start, words: Words) -> None:
        job, worker = start("--grace", "1", *words)
        for pid in (job.pid, parent_of(worker)):
            os.kill(pid, signal.SIGKILL)
        assert job.output.rest() == "SIGTERM\n"

    def test_process_that_dying_command_starts_is_terminated(self, start: Start) -> None:
        script = """trap '"$@" 10>&- & exit' TERM; echo $$; read line"""
        job, _ = start("--grace", "1", "bash", "-c", script, "cleanup", "sleep", "60")
        os.kill(job.pid, signal.SIGKILL)
        assert job.output.rest() == ""

    def test_other_orphan_of_same_session_survives(self, start: Start) -> None:
        job, _ = start("--grace", "0", *WORKER)
        other = int(subprocess.check_output(["sh", "-c", "sleep 60 >&- & echo $!"]))
        children = procfs.children(job.pid)
        os.kill(job.pid, signal.SIGKILL)
        eventually(lambda: not any(map(is_alive, children)))
        assert is_alive(other)
        os.kill(other, signal.SIGKILL)

    @pytest.mark.parametrize("words", JOBS.values(), ids=JOBS)
    def test_job_gets_one_sigterm_and_then_sigkill(self, start: Start, words: Words) -> None:
        job, _ = start("--grace", "1", *words)
        os.kill(job.pid, signal.SIGKILL)
        assert job.output.rest() == "SIGTERM\n"

    def test_orphan_with_hidden_descriptors_is_terminated(self, start: Start) -> None:
        job, _ = start("--grace", "1", *EXITING, *HIDDEN_WORKER)
        eventually(lambda: "background processes" in job.errors)
        os.kill(job.pid, signal.SIGKILL)
        assert job.output.rest() == "SIGTERM\n"

    def test_job_outside_killed_process_group_is_terminated(self, start: Start) -> None:
        job, _ = start("--grace", "1", *JOBS["own session"])
        os.killpg(job.pid, signal.SIGKILL)
        assert job.output.rest() == "SIGTERM\n"

    @pytest.mark.parametrize("options", [(), ("--close",)], ids=["default", "--close"])
    def test_command_gets_sigterm_if_guard_is_killed_too(
        self, start: Start, options: Words
    ) -> None:
        job, worker = start(*options, *WORKER)
        helpers = procfs.children(job.pid) - {worker}
        for pid in helpers:
            os.kill(pid, signal.SIGKILL)
        eventually(lambda: not any(map(is_alive, helpers)))
        os.kill(job.pid, signal.SIGKILL)
        assert job.output.line() == "SIGTERM"

    def test_guard_exits_as_soon_as_job_has(self, start: Start) -> None:
        job, _ = start("--grace", "600", "sh", "-c", "echo $$; sleep 1000; echo next")
        children = [each.pid for each in processes() if each.parent == job.pid]
        os.kill(job.pid, signal.SIGKILL)
        eventually(lambda: not any(map(is_alive, children)))

    def test_termination_in_progress_is_completed_without_second_sigterm(
        self, start: Start
    ) -> None:
        """A supervisor sends SIGTERM, and then SIGKILL. The orphan lacks the pipe, but is not a daemon."""
        job, _ = start("--grace", "2", *CLOSING, *WORKER)
        os.kill(job.pid, signal.SIGTERM)
        assert job.output.line() == "SIGTERM"
        os.kill(job.pid, signal.SIGKILL)
        assert job.output.rest() == ""

    @pytest.mark.parametrize(
        "words",
        [
            ("--close", *ORPHANING, *LATER, *WORKER),
            (*ORPHANING, *DAEMON, *LATER, *WORKER),
        ],
        ids=["--close", "daemon"],
    )
    def test_process_that_does_not_keep_lock_survives(self, start: Start, words: Words) -> None:
        job, worker = start("--grace", "0", *words)
        eventually(lambda: worker in procfs.children(job.pid))
        others = procfs.children(job.pid) - {worker}
        os.kill(job.pid, signal.SIGKILL)
        eventually(lambda: not any(map(is_alive, others)))
        assert is_alive(worker)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kill", "number"),
    [(os.kill, signal.SIGKILL), (os.kill, signal.SIGSTOP), (os.killpg, signal.SIGTSTP)],
    ids=["killed", "stopped", "suspended job"],
)
def test_job_is_dead_before_next_grant(
    start: Start, server: ServerProcess, name: str, kill: Callable[[int, int], None], number: int
) -> None:
    job, worker = start("--ttl", "2", "--grace", "1", *SHELL, *WORKER)
    kill(job.pid, number)
    server.call("LOCK.ACQUIRE", name, "next", "WAIT", 20_000)
    assert not is_alive(worker)
    os.kill(job.pid, signal.SIGCONT)
    assert job.wait() == (128 + number if number == signal.SIGKILL else 123)


class TestGracePeriod:
    @pytest.mark.parametrize("words", JOBS.values(), ids=JOBS)
    def test_job_gets_one_sigterm_after_loss(
        self, start: Start, server: ServerProcess, name: str, words: Words
    ) -> None:
        job, _ = start("--grace", "1", *words)
        server.call("LOCK.BREAK", name)
        assert (job.output.rest(), job.wait()) == ("SIGTERM\n", 123)

    def test_process_started_for_cleanup_is_not_terminated_halfway(
        self, start: Start, server: ServerProcess, name: str
    ) -> None:
        script = """trap '"$@"' TERM; echo $$; read line"""
        job, _ = start("--grace", "2", "sh", "-c", script, "cleanup", *WORKER)
        server.call("LOCK.BREAK", name)
        assert job.output.line().isdigit()
        assert (job.output.rest(), job.wait()) == ("", 123)

    @pytest.mark.parametrize("words", [WORKER, (*SHELL, *WORKER)], ids=["command", "descendant"])
    def test_stopped_process_can_clean_up_at_max_hold(self, start: Start, words: Words) -> None:
        job, worker = start("--max-hold", "2", "--grace", "600", *words)
        os.kill(worker, signal.SIGSTOP)
        eventually(lambda: is_stopped(worker))
        assert job.output.line() == "SIGTERM"
