import argparse

import pytest

from bench.output.results import Measurement, format_measurement, run


class TestLine:
    @pytest.mark.parametrize(
        ("line", "expected"),
        [
            (Measurement("memory", 12.345, "MB"), "memory 12.35 MB"),
            (Measurement("rate", 1234.5, ""), "rate 1,234"),
            (Measurement("memory", 600.0, "MB", 600), "memory 600.00 MB"),
        ],
    )
    def test_measurement_is_formatted_with_unit(self, line: Measurement, expected: str) -> None:
        assert format_measurement(line).split() == expected.split()

    @pytest.mark.parametrize(
        ("line", "bound", "missed"),
        [
            (Measurement("memory", 12.3, "MB"), "", False),
            (Measurement("memory", 600.0, "MB", 600), "at most 600 MB", False),
            (Measurement("memory", 600.1, "MB", 600), "at most 600 MB", True),
            (Measurement("rate", 999.0, "", at_least=1000), "at least 1,000", True),
            (Measurement("rate", 1000, "", at_least=1000), "at least 1,000", False),
            (Measurement("woken", 1, "", 1, 1), "exactly 1", False),
            (Measurement("woken", 2, "", 1, 1), "exactly 1", True),
            (Measurement("woken", 0, "", 1, 1), "exactly 1", True),
        ],
    )
    def test_measurement_reports_bound_and_whether_it_is_missed(
        self, line: Measurement, bound: str, missed: bool
    ) -> None:
        assert (line.bound, line.missed) == (bound, missed)

    @pytest.mark.parametrize(("check", "status"), [(True, 1), (False, 0)])
    def test_missed_bound_fails_only_with_check_option(
        self, capsys: pytest.CaptureFixture[str], check: bool, status: int
    ) -> None:
        options = argparse.Namespace(check=check, json=None)
        results = [Measurement("memory", 600.1, "MB", 600), Measurement("woken", 1, "", 1, 1)]
        assert run("bench.scale", results, options) == status
        shown = capsys.readouterr()
        assert len(shown.out.splitlines()) == 2
        missed = "out of bounds: memory 600.10 MB, at most 600 MB\n"
        assert shown.err == (missed if check else "")
