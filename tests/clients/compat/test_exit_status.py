"""A compatibility run fails unless its suites ran."""

import sys
from unittest.mock import MagicMock, Mock

import pytest

from tests.clients.compat import __main__ as command
from tests.clients.compat import running
from tests.clients.compat.servers import ONE_NODE, REDIS
from tests.clients.compat.suite import PASSED, Case, Mode, Suite
from tests.framework.fetching import CannotFetch
from tests.framework.origins import Pip


@pytest.mark.parametrize(
    ("only", "fetch_error", "cases", "status"),
    [
        pytest.param("lockery", None, [Case("locks", PASSED, "")], 0, id="passed"),
        pytest.param("misspelled", None, [], 1, id="no_match"),
        pytest.param("lockery", CannotFetch("no network"), [], 1, id="not_fetched"),
        pytest.param("lockery", None, [], 1, id="no_cases_on_either_server"),
    ],
)
def test_exit_status(monkeypatch, only, fetch_error, cases, status):
    suite = Suite(
        library="lockery",
        origin=Pip(("lockery==2.1",)),
        what="its tests",
        modes=(Mode("redis-server", REDIS), Mode("one node", ONE_NODE)),
        command=lambda run: [],
        parse=lambda report, printed: list(cases),
    )
    servers = MagicMock()
    servers.__enter__().get().address = ("127.0.0.1", 0)
    monkeypatch.setattr(command, "SUITES", [suite])
    monkeypatch.setattr(command, "Servers", lambda: servers)
    monkeypatch.setattr(running, "fetch", Mock(side_effect=fetch_error))
    monkeypatch.setattr(running, "_converse", lambda run, server: ("", ""))
    monkeypatch.setattr(sys, "argv", ["compat", "--only", only])
    assert command.main() == status


def test_filters_of_nightly_gates_partition_suites(monkeypatch, capsys):
    def listed(*options):
        monkeypatch.setattr(sys, "argv", ["compat", "--list", *options])
        assert command.main() == 0
        return capsys.readouterr().out.splitlines()

    program, tests = (
        listed("--only", "Redisson", "--suite", each) for each in ("program", "tests")
    )
    assert sorted(program + tests + listed("--except", "Redisson")) == sorted(listed())
