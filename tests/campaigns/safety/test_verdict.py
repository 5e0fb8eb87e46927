"""The verdict and the report, for made-up results."""

import re
from collections import Counter
from math import inf
from xml.etree import ElementTree

import pytest

from tests.campaigns.safety import faults, report, simulator, verdict, workloads
from tests.campaigns.safety.results import (
    Check,
    DoubleGrant,
    FaultSpan,
    Grant,
    Latency,
    Round,
    Run,
    SimulatorResult,
    SystemResult,
)
from tests.simulation.sim import campaign
from tests.simulation.sim.report import Report

TWICE = DoubleGrant("long/1", inf, Grant("a", 7, 2.0, 2.1), Grant("b", 7, 4.9, 5.0))
PROVED_LESS = "this run proved less"


def clean_round(number: int = 1) -> Round:
    return Round(
        number,
        duration_s=10,
        replies=1200,
        workloads=Counter(dict.fromkeys(workloads.NAMES, 170)),
        waiters_seen=12,
        retried=34,
        snapshots_received=2,
        faults=[
            FaultSpan(part.action, part.name, "n1", 1, 5, overlaps=part is not each)
            for each in faults.FAULTS
            for part in each.parts
        ],
        latencies=[Latency(0, 1, 5), Latency(0.25, 1, 9), Latency(6, 2, 90_000)],
        check=Check(keys=28, accepted_by_porcupine=28, accepted_by_built_in=27),
        history_file=f"round-{number}/history.jsonl.gz",
    )


def violated_round() -> Round:
    round = clean_round()
    round.check = Check(["porcupine: not linearizable"], [TWICE], keys=28)
    return round


@pytest.fixture
def run() -> Run:
    """A complete run in which only the control had a violation."""
    return Run(
        seed=1,
        minutes=10,
        resplock=SystemResult("resplock", "0.5.0 (Git checkout, compiled)", [clean_round()]),
        control=SystemResult("Redis", "7.2.0", [violated_round()]),
        simulator=SimulatorResult(range(1, 51), histories=400),
    )


def assert_verdict(run: Run, status: int, *texts: str) -> None:
    """Assert the exit status, and that both the text and the report contain `texts`."""
    result, page = verdict.of(run), report.render(run)
    assert result.status == status
    for text in texts:
        assert text in result.text()
        assert text in page


class TestVerdict:
    def test_clean_run_with_control_violation_passes_without_gaps(self, run: Run) -> None:
        assert_verdict(
            run,
            0,
            "PASSED: no violation in resplock. The same test found violations in Redis with "
            "asynchronous replication.",
            "Redis with asynchronous replication (7.2.0, Sentinel)",
            "With WAIT 1 after each write",
            "0.5.0 (Git checkout, compiled): 0 of 1 round had a violation (23 faults, 1,200 completed",
            "porcupine accepted 28 and the built-in checker 27",
            "50 seeds from 1: no violation",
            "long/1 was granted to a at 2.100 s with no TTL, and to b at 5.000 s",
        )
        assert verdict.of(run).gaps == []

    def test_verdict_counts_workloads_faults_overlaps_and_snapshots(self, run: Run) -> None:
        run.resplock.rounds.append(clean_round(2))
        assert_verdict(
            run,
            0,
            "exclusive 340, pinned reads 340, expiry 340, waiting 340, shared 340, semaphore 340, "
            "retries 340, redis-py lock 340. Waiters seen in a queue: 24. Requests retried: 68.",
            "isolate leader 4, pause leader 4, power off all 2,",
            "Overlapping faults: 10. Snapshots received: 4.",
        )

    def test_verdict_names_workloads_and_faults_that_did_not_occur(self, run: Run) -> None:
        round = run.resplock.rounds[0]
        round.workloads["shared"] = round.snapshots_received = 0
        round.faults = [each for each in round.faults if each.action != "cut"]
        assert verdict.of(run).gaps == [
            "Not tested in this run: the workload 'shared', cut leader, snapshot transfer."
        ]

    def test_verdict_labels_control_that_sends_wait(self, run: Run) -> None:
        run.control_waits = True
        assert_verdict(run, 0, "(7.2.0, Sentinel, WAIT 1 after each write)")
        assert "do not send WAIT" not in verdict.of(run).text()

    def test_undecided_control_history_does_not_affect_status(self, run: Run) -> None:
        run.control.rounds = [Round(1, check=Check(keys=28, undecided=2))]
        assert_verdict(run, 0, "Redis lock histories that no checker decided: 2.")

    def test_violation_takes_precedence_over_error_and_interruption(self, run: Run) -> None:
        run.resplock.rounds += [violated_round(), Round(3, error="OSError")]
        run.is_interrupted = True
        assert_verdict(run, 1, "FAILED", "porcupine: not linearizable")
        assert "A lock that resplock granted twice" in report.render(run)

    def test_failed_simulator_seed_is_violation(self, run: Run) -> None:
        run.simulator.failed = [17]
        assert_verdict(run, 1, "FAILED", "violations in 17")

    def test_incomplete_round_marks_run_broken(self, run: Run) -> None:
        run.resplock.rounds.append(Round(2, error="n1 exited unexpectedly"))
        assert_verdict(run, 2, "BROKEN", "round 2 was not completed: n1 exited unexpectedly")

    def test_crashed_simulator_marks_run_broken(self, run: Run) -> None:
        run.simulator.error = "it ended with status -9"
        assert_verdict(run, 2, "BROKEN", "status -9")

    def test_harness_error_marks_run_broken(self, run: Run) -> None:
        run.error = "OSError: No space left on device"
        assert_verdict(run, 2, "BROKEN", "No space left")

    @pytest.mark.parametrize(("undecided", "status"), [(3, 3), (28, 3)])
    def test_undecided_history_marks_run_undecided(
        self, run: Run, undecided: int, status: int
    ) -> None:
        run.resplock.rounds[0].check.undecided = undecided
        assert_verdict(run, status, "UNDECIDED", f"no checker decided: {undecided}.")
        assert f"undecided for {undecided} of 28 locks" in report.render(run)

    def test_run_interrupted_before_first_round_has_status_130(self) -> None:
        assert_verdict(Run(1, 10, is_interrupted=True), 130, "INTERRUPTED", "No round")

    def test_control_without_violation_passes_with_caveat(self, run: Run) -> None:
        run.control.rounds = [clean_round()]
        assert_verdict(run, 0, "PASSED, but", "The control found no violation", PROVED_LESS)

    def test_skipped_control_passes_with_caveat(self, run: Run) -> None:
        run.control = SystemResult("Redis", skipped="redis-server is not installed")
        assert_verdict(run, 0, "did not run (redis-server is not installed)", PROVED_LESS)

    def test_broken_control_does_not_fail_run(self, run: Run) -> None:
        run.control.rounds = [Round(1, error="no primary")]
        assert_verdict(run, 0, "Redis round 1 was not completed: no primary", PROVED_LESS)

    def test_verdict_lists_each_skipped_fault_and_checker(self, run: Run) -> None:
        run.no_partitions, run.no_porcupine = "needs root", "go is not installed"
        run.no_power_loss, run.no_clock_faults = "needs a loop device", "needs libfaketime"
        run.resplock.version = "0.5.0 (Git checkout, pure Python)"
        run.resplock.rounds.append(clean_round(2))
        run.simulator.undecided = 2
        run.control.rounds[0].check.double_grants = []
        assert_verdict(
            run,
            0,
            "No partitions were tested: needs root",
            "Power loss was not tested: needs a loop device",
            "Clock faults were not tested: needs libfaketime",
            "not porcupine: go is not installed",
            "The compiled build was not tested",
            "1 of the 2 rounds",
            "undecided: 2 of 400",
            "no clear example",
        )


class TestReport:
    def test_timeline_shows_faults_latency_and_double_grants(self, run: Run) -> None:
        ours, control = map(ElementTree.fromstring, re.findall("<svg.*?</svg>", report.render(run)))
        fault = control.find("rect[@class='isolate']")
        assert (fault.get("x"), fault.get("width")) == ("98.0", "200.0")
        assert control.find("path[@class='twice']").get("d").startswith("M298.0 ")
        assert ours.find("path[@class='twice']") is None
        lines = [each.get("points").split() for each in ours.findall("polyline[@class='max']")]
        assert [len(set(points)) for points in lines] == [2, 1], "an outage interrupts the line"
        assert lines[1][0].endswith(",30.0"), "a latency above the scale stays in the chart"

    def test_report_links_only_to_history_files(self, run: Run) -> None:
        page = report.render(run)
        assert set(re.findall(r'(?:href|src)="([^"]*)"', page)) == {"round-1/history.jsonl.gz"}
        assert not re.search(r"<script|<link|url\(|@import", page)

    def test_report_escapes_html_in_results(self, run: Run) -> None:
        markup = "<img src=x>"
        run.no_porcupine = run.resplock.version = run.control.rounds[0].error = markup
        grant = TWICE.first._replace(owner=markup)
        run.control.rounds[0].check = Check([markup], [TWICE._replace(key=markup, first=grant)])
        assert "<img" not in report.render(run)


class TestSimulatorOutput:
    @pytest.mark.parametrize("failed", [[], [6]])
    def test_finished_simulator_output_yields_failed_seeds_and_totals(
        self, capsys: pytest.CaptureFixture, failed: list[int]
    ) -> None:
        def simulate(seed: int) -> Report:
            return Report(seed, "", "lost" if seed in failed else "", histories=10, undecided=1)

        options = campaign.argument_parser().parse_args(["--start=5", "--seeds=3", "--jobs=1"])
        status = campaign.run(simulate, {"an outcome that short runs may miss"}, options)
        result = simulator.parse(range(5, 8), capsys.readouterr().out, status)
        assert result == SimulatorResult(range(5, 8), failed, histories=30, undecided=3)

    def test_simulator_crash_is_error_not_violation(self) -> None:
        result = simulator.parse(range(1), "Traceback (most recent call last):\n", 1)
        assert (result.failed, result.error) == ([], "it ended with status 1")
