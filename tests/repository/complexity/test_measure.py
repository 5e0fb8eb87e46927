"""The complexity benchmark covers every command, and reads the documented complexity correctly."""

import pytest

from tests.repository.complexity import measure
from tests.repository.complexity.cases import FIXED_SIZE, WORKLOADS
from tests.repository.complexity.measure import (
    DIRECT,
    MODES,
    Case,
    Row,
    coverage_errors,
    degree,
    measure_us,
)
from tests.repository.complexity.server import Server


def test_every_command_is_measured_or_has_no_size() -> None:
    assert coverage_errors() == []


def test_coverage_errors_name_the_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    listed = {reason: names.replace("ECHO", "GET, GONE") for reason, names in FIXED_SIZE.items()}
    monkeypatch.setattr(measure, "FIXED_SIZE", listed)
    assert coverage_errors() == [
        "ECHO is neither measured nor listed",
        "GET is both measured and listed",
        "GONE is listed, but is not a command",
    ]


def test_every_varied_size_is_in_the_documented_complexity() -> None:
    for workload in WORKLOADS:
        for case in measure.cases(workload):
            assert case.variable == "-" or case.variable in case.command.complexity, case


@pytest.mark.parametrize(
    ("text", "variable", "expected"),
    [
        ("O(1)", "N", 0),
        ("O(N) where N is the number of keys", "N", 1),
        ("O(N) where N is the number of keys", "-", 0),
        ("O(log(N)+M)", "N", 0),
        ("O(log(N)+M)", "M", 1),
        ("O(K)+O(M*log(N))", "M", 1),
        ("O(1) for a string; O(N) for a hash", "N", 1),
        ("O(N*N)", "N", 2),
    ],
)
def test_degree_is_parsed_from_big_o_text(text: str, variable: str, expected: int) -> None:
    assert degree(text, variable) == expected


@pytest.mark.parametrize(
    ("line", "ratio", "is_mismatch"),
    [
        ("N HLEN h", 1, False),
        ("N HLEN h", 8, True),
        ("N HKEYS h", 12, False),
        ("N HKEYS h", 55, True),
    ],
)
def test_growth_above_documented_is_mismatch(line: str, ratio: int, is_mismatch: bool) -> None:
    assert Row(Case.parse(line), DIRECT, 1, ratio).is_mismatch is is_mismatch


@pytest.mark.parametrize("mode", MODES)
def test_measuring_case_leaves_data_unchanged(mode: str) -> None:
    server = Server(10)
    server.run("RPUSH l [0..$(n)]")
    assert measure_us(server, Case.parse("- LPOP l; LPUSH l 0"), mode) is not None
    assert server.reply("LLEN l") == 10
