"""The processes that the fork server starts for other tests."""

import os
import signal
from pathlib import Path

import pytest

from tests.framework.forking import ForkedProcess
from tests.framework.waiting import eventually


def test_signal_between_exit_and_its_report_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with open(os.devnull, "r+") as nothing:
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), nothing)
        process = ForkedProcess(["--version"], cwd=tmp_path, env=os.environ, **streams)
    eventually(lambda: not Path(f"/proc/{process.pid}").exists(), "the process is reaped")
    monkeypatch.setattr(process, "poll", lambda: None)
    process.send_signal(signal.SIGCONT)
    assert process.wait() == 0
