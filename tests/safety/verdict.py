"""The verdict on a run. Only resplock and the simulator affect the exit status, never the control."""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from tests.safety.results import DoubleGrant, Round, Run, SimulatorResult, SystemResult

PASSED, VIOLATION, BROKEN, INTERRUPTED = 0, 1, 2, 130
"""The exit statuses."""


class Verdict(NamedTuple):
    """`findings` has a line for each phase, and `gaps` for each way in which the run proved less."""

    status: int
    headline: str
    findings: list[tuple[str, str]]
    gaps: list[str]

    def text(self) -> str:
        lines = [self.headline, "", *(f"  {name:<10} {text}" for name, text in self.findings)]
        if self.gaps:
            lines += ["", "Skipped or undecided:", *(f"  - {each}" for each in self.gaps)]
        return "\n".join(lines)


def of(run: Run) -> Verdict:
    """Return the verdict on a run, which may be unfinished."""
    findings = [
        ("resplock", _describe_resplock(run.resplock)),
        ("simulator", _describe_simulator(run.simulator)),
        ("control", _describe_control(run.control)),
    ]
    if example := first_double_grant(run.control):
        findings.append(("", f"Round {example[0].number}: {describe_double_grant(example[1])}"))
    gaps = _gaps(run)
    simulator = run.simulator
    if run.resplock.violated or (simulator and simulator.failed):
        return Verdict(VIOLATION, "FAILED: resplock violated a guarantee.", findings, gaps)
    if run.is_interrupted:
        return Verdict(INTERRUPTED, "INTERRUPTED: the results are partial.", findings, gaps)
    is_decided = any(each.check.undecided < each.check.keys for each in run.resplock.rounds)
    has_error = run.error or run.resplock.incomplete or simulator is None or simulator.error
    if has_error or not is_decided:
        return Verdict(BROKEN, "BROKEN: the run could not be completed.", findings, gaps)
    if run.control.violated:
        headline = "PASSED: no violation in resplock. The same test found violations in Redis."
    else:
        headline = "PASSED, but without a result from the control: no violation in resplock."
    return Verdict(PASSED, headline, findings, gaps)


def outcome(round: Round) -> str:
    """Return the outcome of a round in a few words."""
    if round.check.violations:
        return "violation"
    if round.error:
        return "not completed"
    if round.check.undecided:
        return f"undecided for {round.check.undecided} of {round.check.keys} locks"
    return "linearizable"


def first_double_grant(system: SystemResult) -> tuple[Round, DoubleGrant] | None:
    """Return the first lock that a system granted twice, with its round."""
    found = ((round, each) for round in system.rounds for each in round.check.double_grants)
    return next(found, None)


def describe_double_grant(example: DoubleGrant) -> str:
    first, second = example.first, example.second
    ttl = "no TTL" if example.ttl_s == inf else f"a TTL of {example.ttl_s * 1000:.0f} ms"
    return (
        f"{example.key} was granted to {first.owner} at {first.replied_s:.3f} s with {ttl}, and to "
        f"{second.owner} at {second.replied_s:.3f} s, with no release in between."
    )


def count(number: int, noun: str) -> str:
    """Return a number with its noun, such as `1 round` or `1,200 rounds`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _describe_load(system: SystemResult) -> str:
    faults = sum(len(each.faults) for each in system.rounds)
    replies = sum(each.replies for each in system.rounds)
    return (
        f"{len(system.violated)} of {count(len(system.rounds), 'round')} had a violation "
        f"({count(faults, 'fault')}, {count(replies, 'completed command')})."
    )


def _describe_resplock(system: SystemResult) -> str:
    if not system.rounds:
        return "No round was completed."
    text = f"{system.version or 'Did not start'}: {_describe_load(system)}"
    checks = [each.check for each in system.rounds]
    text += (
        f" Of {sum(each.keys for each in checks):,} lock histories, porcupine accepted "
        f"{sum(each.accepted_by_porcupine for each in checks):,} and the built-in checker "
        f"{sum(each.accepted_by_built_in for each in checks):,}."
    )
    for round in system.violated:
        text += f" Round {round.number}: {'; '.join(round.check.violations)}."
    return text


def _describe_simulator(result: SimulatorResult | None) -> str:
    if result is None:
        return "Not run."
    seeds = f"{count(len(result.seeds), 'seed')} from {result.seeds.start}"
    if result.failed:
        failed = ", ".join(map(str, result.failed))
        return f"{seeds}: violations in {failed}. Replay one with 'python -m tests.sim SEED'."
    return f"{seeds}: {'not completed' if result.error else 'no violation'}."


def _describe_control(system: SystemResult) -> str:
    if not system.rounds:
        return "Not run."
    twice = sum(len(each.check.double_grants) for each in system.rounds)
    text = f"Redis {system.version} with Sentinel: {_describe_load(system)}"
    return f"{text} A held lock was granted again {count(twice, 'time')}." if twice else text


def _gaps(run: Run) -> list[str]:
    gaps = [f"The harness failed: {run.error}"] if run.error else []
    if run.no_partitions:
        gaps.append(f"No partitions were tested: {run.no_partitions}.")
    if run.no_porcupine:
        gaps.append(f"Only the built-in checker ran, not porcupine: {run.no_porcupine}.")
    if "pure Python" in run.resplock.version:
        gaps.append("The compiled build was not tested: run 'make compile'.")
    for system in (run.resplock, run.control):
        gaps += [
            f"{system.name} round {each.number} was not completed: {each.error}"
            for each in system.incomplete
        ]
        checks = [each.check for each in system.rounds if not each.check.violations]
        if undecided := sum(each.undecided for each in checks):
            gaps.append(f"{system.name} lock histories that no checker decided: {undecided:,}.")
    if run.simulator and run.simulator.error:
        gaps.append(f"The simulator did not finish: {run.simulator.error}. See simulator.log.")
    if run.simulator and run.simulator.undecided:
        undecided, total = run.simulator.undecided, run.simulator.histories
        gaps.append(f"Simulated lock histories that were undecided: {undecided:,} of {total:,}.")
    return gaps + _control_gaps(run)


def _control_gaps(run: Run) -> list[str]:
    control, gaps = run.control, []
    if 0 < len(control.rounds) < len(run.resplock.rounds):
        gaps.append(
            f"The control had time for {len(control.rounds)} of the {len(run.resplock.rounds)} rounds."
        )
    if not control.violated:
        reason = "found no violation" if control.rounds else "did not run"
        cause = f" ({control.skipped})" if control.skipped else ""
        gaps.append(
            f"The control {reason}{cause}, so this run proved less: it did not show that its "
            "faults and checkers can expose an unsafe lock."
        )
    elif first_double_grant(control) is None:
        gaps.append("Redis's violations include no clear example of a lock that was granted twice.")
    return gaps
