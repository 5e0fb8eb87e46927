"""The verdict on a run. Only resplock and the simulator affect the exit status, never the control."""

from collections import Counter
from math import inf
from typing import NamedTuple

from tests.campaigns.safety import faults, workloads
from tests.campaigns.safety.results import DoubleGrant, Round, Run, SimulatorResult, SystemResult

PASSED, VIOLATION, BROKEN, UNDECIDED, INTERRUPTED = 0, 1, 2, 3, 130
"""The exit statuses."""
_WITHOUT_WAIT = (
    "Its clients do not send WAIT. With WAIT 1 after each write (--control-wait), a grant is on a "
    "replica before it is used, and this test may find no violation. Redis documents that WAIT "
    "makes a lost write less likely, but not impossible."
)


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
        *_coverage(run.resplock),
        ("simulator", _describe_simulator(run.simulator)),
        ("control", _describe_control(run)),
    ]
    if example := first_double_grant(run.control):
        findings.append(("", f"Round {example[0].number}: {describe_double_grant(example[1])}"))
    gaps = _gaps(run)
    simulator = run.simulator
    if run.resplock.violated or (simulator and simulator.failed):
        return Verdict(VIOLATION, "FAILED: resplock violated a guarantee.", findings, gaps)
    if run.is_interrupted:
        return Verdict(INTERRUPTED, "INTERRUPTED: the results are partial.", findings, gaps)
    is_checked = any(each.check.keys for each in run.resplock.rounds)
    has_error = run.error or run.resplock.incomplete or simulator is None or simulator.error
    if has_error or not is_checked:
        return Verdict(BROKEN, "BROKEN: the run could not be completed.", findings, gaps)
    if any(each.check.undecided for each in run.resplock.rounds):
        headline = "UNDECIDED: no violation was found, but some histories could not be checked."
        return Verdict(UNDECIDED, headline, findings, gaps)
    if run.control.violated:
        headline = (
            "PASSED: no violation in resplock. The same test found violations in Redis with "
            "asynchronous replication."
        )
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
    injected = sum(len(each.faults) for each in system.rounds)
    replies = sum(each.replies for each in system.rounds)
    return (
        f"{len(system.violated)} of {count(len(system.rounds), 'round')} had a violation "
        f"({count(injected, 'fault')}, {count(replies, 'completed command')})."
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


def _count_workloads(system: SystemResult) -> Counter[str]:
    return sum((each.workloads for each in system.rounds), Counter())


def _count_faults(system: SystemResult) -> Counter[str]:
    return Counter(fault.name for each in system.rounds for fault in each.faults)


def _count_overlaps(system: SystemResult) -> int:
    return sum(fault.overlaps for each in system.rounds for fault in each.faults)


def _coverage(system: SystemResult) -> list[tuple[str, str]]:
    """Return the findings that count each workload and fault."""
    if not system.rounds:
        return []

    def listed(counts: Counter[str]) -> str:
        return ", ".join(f"{name} {number:,}" for name, number in counts.items()) or "none"

    waiters = sum(each.waiters_seen for each in system.rounds)
    retried = sum(each.retried for each in system.rounds)
    snapshots = sum(each.snapshots_received for each in system.rounds)
    load = (
        f"Completed commands: {listed(_count_workloads(system))}. "
        f"Waiters seen in a queue: {waiters:,}. Requests retried: {retried:,}."
    )
    injected = (
        f"Injected: {listed(_count_faults(system))}. "
        f"Overlapping faults: {_count_overlaps(system):,}. Snapshots received: {snapshots:,}."
    )
    return [("workloads", load), ("faults", injected)]


def _describe_simulator(result: SimulatorResult | None) -> str:
    if result is None:
        return "Not run."
    seeds = f"{count(len(result.seeds), 'seed')} from {result.seeds.start}"
    if result.failed:
        failed = ", ".join(map(str, result.failed))
        return f"{seeds}: violations in {failed}. Replay one with 'python -m tests.simulation.sim SEED'."
    return f"{seeds}: {'not completed' if result.error else 'no violation'}."


def _describe_control(run: Run) -> str:
    system = run.control
    if not system.rounds:
        return "Not run."
    twice = sum(len(each.check.double_grants) for each in system.rounds)
    setup = f"{system.version}, Sentinel{', WAIT 1 after each write' if run.control_waits else ''}"
    text = f"Redis with asynchronous replication ({setup}): {_describe_load(system)}"
    if twice:
        text += f" A held lock was granted again {count(twice, 'time')}."
    return text if run.control_waits else f"{text} {_WITHOUT_WAIT}"


def _gaps(run: Run) -> list[str]:
    gaps = [f"The harness failed: {run.error}"] if run.error else []
    if run.no_partitions:
        gaps.append(
            f"No partitions were tested: {run.no_partitions}. Without them, stale reads from a "
            "deposed leader can go unnoticed."
        )
    if run.no_power_loss:
        gaps.append(
            f"Power loss was not tested: {run.no_power_loss}. Without it, a skipped sync goes "
            "unnoticed."
        )
    if run.no_clock_faults:
        gaps.append(f"Clock faults were not tested: {run.no_clock_faults}.")
    gaps += _coverage_gaps(run.resplock)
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


def _coverage_gaps(system: SystemResult) -> list[str]:
    """Name whatever the run did not reach, whether for lack of time or for another reason."""
    names = dict.fromkeys(part.name for each in faults.FAULTS for part in each.parts)
    counts = {
        **{f"the workload '{name}'": _count_workloads(system)[name] for name in workloads.NAMES},
        **{name: _count_faults(system)[name] for name in names},
        "overlapping faults": _count_overlaps(system),
        "snapshot transfer": sum(each.snapshots_received for each in system.rounds),
    }
    missing = [name for name, number in counts.items() if not number]
    return [f"Not tested in this run: {', '.join(missing)}."] if missing else []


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
