from argparse import ArgumentTypeError

import pytest

from bench.clients.lockbench import parse_point, parse_points, parse_result
from bench.output.report import POINTS, Point, Report, Run
from bench.systems.peer import parse_peer
from bench.systems.servers import BenchError

BOUNDS = {
    1: dict(zip(POINTS, (0.6, 0.75, 0.75, 0.75, 0.7), strict=True)),
    3: dict(zip(POINTS, (0.40, 0.38, 0.42, 0.58, 0.45), strict=True)),
}


class TestPoints:
    def test_valid_points_are_parsed_and_formatted(self) -> None:
        assert parse_points("1, 64,16x16") == [Point(1), Point(64), Point(16, 16)]
        assert [str(point) for point in parse_points("64,16x16,8x1")] == ["64", "16x16", "8"]

    @pytest.mark.parametrize("text", ["", "a", "0", "10001", "1x0", "1x1025", "1x2x3"])
    def test_invalid_point_is_rejected(self, text: str) -> None:
        with pytest.raises(ValueError, match=r"invalid literal|^\d"):
            parse_point(text)

    def test_empty_load_generator_output_raises_error(self) -> None:
        assert parse_result('{"errors": 0}\n', "") == {"errors": 0}
        with pytest.raises(BenchError, match="connect: Connection refused"):
            parse_result("", "connect: Connection refused\n")


class TestReport:
    def test_report_shows_median_ratio_and_range(self, capsys: pytest.CaptureFixture[str]) -> None:
        report = Report(BOUNDS[3])
        for point in BOUNDS[3]:
            report.add(point, runs(point, redis=[1000, 2000, 1000], resplock=[550, 1200, 700]))
        report.finish()
        shown = capsys.readouterr().out.splitlines()
        assert shown[0].split()[-2:] == ["ratio", "min..max"]
        assert shown[1].split() == [
            *("1", "redis", "1,000", "0.50", "ms", "1.00", "ms", "9.0/3.0/2.0")
        ]
        # The median of the ratios of pairs, not the ratio of the medians (0.70).
        assert shown[2].split()[8:] == ["0.60", "0.55..0.70"]
        assert shown[10].split()[8:] == ["0.60", "0.55..0.70"]
        assert shown[11].split()[5:] == ["0.60"]
        assert report.missed == []

    def test_low_ratio_at_one_point_is_reported(self, capsys: pytest.CaptureFixture[str]) -> None:
        """A single point may be up to 10% below its bound."""
        report = Report(BOUNDS[1])
        report.add(Point(1), runs(Point(1), redis=[1000], resplock=[100]))
        report.add(Point(16), runs(Point(16), redis=[1000], resplock=[680]))
        report.finish()
        assert report.missed == ["ratio at point 1: 0.10, at least 0.54"]
        out = capsys.readouterr().out
        assert "geometric mean of" not in out, "not every point was measured"

    def test_low_geometric_mean_is_reported(self) -> None:
        report = Report(BOUNDS[1])
        for point in BOUNDS[1]:
            report.add(point, runs(point, redis=[1000], resplock=[700]))
        report.finish()
        assert report.missed == ["ratio of all points: 0.70, at least 0.71"]

    def test_five_node_report_has_no_bounds(self, capsys: pytest.CaptureFixture[str]) -> None:
        report = Report(BOUNDS.get(5))
        report.add(Point(1), runs(Point(1), redis=[1000], resplock=[100]))
        report.finish()
        assert report.missed == []
        assert capsys.readouterr().out.splitlines()[2].split()[-2:] == ["0.10", "0.10..0.10"]

    def test_third_server_is_compared_with_redis_and_resplock(
        self, capsys: pytest.CaptureFixture[str]
    ) -> None:
        report = Report(None)
        peer = [
            run._replace(server="RedisRaft")
            for run in runs(Point(1), redis=[400, 300], resplock=[])
        ]
        report.add(Point(1), [*runs(Point(1), redis=[1000, 1000], resplock=[600, 900]), *peer])
        _, _, theirs, ours, ratio = (line.split() for line in capsys.readouterr().out.splitlines())
        assert theirs[1:3] + theirs[8:] == ["RedisRaft", "350", "0.35", "0.30..0.40"]
        assert ours[1:3] + ours[8:] == ["resplock", "750", "0.75", "0.60..0.90"]
        assert ratio == ["resplock", "/", "RedisRaft", "2.25", "1.50..3.00"]

    @pytest.mark.parametrize(
        "text", ["", "x", "x=1:2:3", "=127.0.0.1:1", "x=127.0.0.1:0", "redis=127.0.0.1:1"]
    )
    def test_invalid_peer_argument_is_rejected(self, text: str) -> None:
        with pytest.raises(ArgumentTypeError, match="is not NAME=HOST:PORT"):
            parse_peer(text)


def runs(point: Point, *, redis: list[float], resplock: list[float]) -> list[Run]:
    """One run for each rate, with the same latencies and CPU times."""
    return [
        Run(server, str(point), rate, 0.5, 1.0, [9.0, 3.0, 2.0])
        for server, rates in (("redis", redis), ("resplock", resplock))
        for rate in rates
    ]
