"""Check real resplock nodes under faults, run fresh simulator seeds, and repeat the faults on Redis.

The exit status is 1 if resplock violated a guarantee, 2 if the run was broken, 3 if no checker could decide
a history, and otherwise 0.
"""

import argparse
import secrets
import signal
import sys
import time
import traceback
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from math import ceil, inf
from pathlib import Path

from tests.campaigns.safety import (
    checking,
    clocks,
    disks,
    faults,
    history_files,
    redis_nodes,
    report,
    simulator,
    verdict,
)
from tests.campaigns.safety.faults import Plan
from tests.campaigns.safety.mutants import MUTANTS
from tests.campaigns.safety.resplock_nodes import ResplockNodes
from tests.campaigns.safety.results import Round, Run
from tests.campaigns.safety.rounds import NODE_IDS, RoundRunner, cleanup
from tests.framework import network

RESPLOCK_SHARE = 0.55
CONTROL_SHARE = 0.25
"""The shares of the time after which no further round starts. The simulator takes about the rest."""
SEEDS_PER_MINUTE = 5
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main(argv: list[str] | None = None) -> int:
    """Run the command line, and return the exit status."""
    parser = _parser()
    options = parser.parse_args(argv)
    if options.check:
        try:
            return _check_file(options.check)
        except Exception as error:  # noqa: BLE001 - Python's own exit status would mean a violation
            _say(f"cannot check {options.check}: {error}")
            return verdict.BROKEN
    if not 0 < options.minutes < inf:
        parser.error(f"--minutes must be greater than 0, not {options.minutes:g}")
    if options.seed is not None and options.seed < 0:
        parser.error(f"--seed must be at least 0, not {options.seed}")
    output = (options.output or Path("build/safety", time.strftime("%Y%m%d-%H%M%S"))).absolute()
    try:
        output.mkdir(parents=True, exist_ok=True)
        if any(output.iterdir()):
            parser.error(f"the output directory {output} is not empty")
    except OSError as error:
        parser.error(f"cannot use the output directory: {error}")

    seed = secrets.randbelow(10**12) if options.seed is None else options.seed
    run = Run(seed, options.minutes, started=time.strftime("%Y-%m-%d %H:%M %Z"))
    run.no_partitions = "the run had --no-partitions" if options.no_partitions else ""
    run.control_waits = options.control_wait
    _say(f"Seed {seed}, about {run.minutes:g} min. Histories and logs go to {output}")
    for number in _SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, _interrupt)
    try:
        _run_phases(run, output, options.mutant or "")
    except KeyboardInterrupt:
        run.is_interrupted = True
    except Exception as error:  # noqa: BLE001 - Python's own exit status would mean a violation
        traceback.print_exc()
        run.error = f"{type(error).__name__}: {error}"
    (output / "report.html").write_text(report.render(run), encoding="utf-8")
    result = verdict.of(run)
    (output / "verdict.txt").write_text(result.text() + "\n", encoding="utf-8")
    _say(f"\n{result.text()}\n\nReport: {output / 'report.html'}")
    return result.status


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.campaigns.safety", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, default=10, help="the approximate duration (default: 10)")
    add("--seed", type=int, help="seeds the faults, clients and simulator (default: a random one)")
    add("--output", type=Path, help="an empty directory (default: a new one in build/safety)")
    add("--no-partitions", action="store_true", help="do not create network namespaces")
    add("--control-wait", action="store_true", help="make the Redis clients send WAIT 1")
    add("--mutant", choices=MUTANTS, help="run servers with this bug, which must fail the run")
    add("--check", type=Path, metavar="FILE", help="only check a history that was saved earlier")
    return parser


def _interrupt(*_: object) -> None:
    """Raise KeyboardInterrupt, and ignore further signals so that the cleanup completes."""
    for number in _SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def _run_phases(run: Run, output: Path, mutant: str) -> None:
    run.no_porcupine = checking.porcupine_skip_reason()
    run.no_partitions = run.no_partitions or network.skip_reason()
    run.no_power_loss = disks.skip_reason()
    run.no_clock_faults = clocks.skip_reason()
    run.control.skipped = redis_nodes.skip_reason()
    with ExitStack() as stack:
        net = None if run.no_partitions else network.Network(NODE_IDS)
        if net:
            stack.enter_context(cleanup(net.down))
            net.up()
        ours, control = (
            RoundRunner(system_type, result, output, net, uses_porcupine=not run.no_porcupine)
            for system_type, result in (
                (partial(ResplockNodes, mutant=mutant), run.resplock),
                (partial(redis_nodes.RedisNodes, waits=run.control_waits), run.control),
            )
        )
        plans = []
        endless = faults.plans(run.seed, _unavailable_actions(run))
        for plan in _for_seconds(endless, 60 * run.minutes * RESPLOCK_SHARE):
            plans.append(plan)
            round = _run_round(ours, plan)
            if round.error or round.check.violations:
                return  # the remaining phases cannot change the verdict

        seeds = range(run.seed, run.seed + ceil(SEEDS_PER_MINUTE * run.minutes))
        _say(f"simulator: {verdict.count(len(seeds), 'seed')}")
        run.simulator = simulator.run(seeds, output / "simulator.log")

        if not run.control.skipped:
            for plan in _for_seconds(plans, 60 * run.minutes * CONTROL_SHARE):
                _run_round(control, plan.for_control())


def _unavailable_actions(run: Run) -> list[str]:
    reasons = dict.fromkeys(faults.PARTITIONS, run.no_partitions)
    reasons |= {"power": run.no_power_loss, "clock": run.no_clock_faults}
    return [action for action, reason in reasons.items() if reason]


def _for_seconds(plans: Iterable[Plan], seconds: float) -> Iterator[Plan]:
    """Yield at least one plan, and more until the time is up."""
    deadline = time.monotonic() + seconds
    for plan in plans:
        yield plan
        if time.monotonic() >= deadline:
            return


def _run_round(runner: RoundRunner, plan: Plan) -> Round:
    names = ", ".join(" + ".join(part.name for part in each.parts) for each in plan.faults)
    _say(f"{runner.result.name} round {plan.number} ({names}): ", end="")
    round = runner.run(plan)
    _say(f"{verdict.count(round.replies, 'command')}, {verdict.outcome(round)}")
    return round


def _check_file(path: Path) -> int:
    history = history_files.load(path)
    if reason := checking.porcupine_skip_reason():
        _say(f"only the built-in checker runs, not porcupine: {reason}")
    check = checking.check(history, uses_porcupine=not reason)
    _say(verdict.outcome(Round(1, check=check)))
    for line in [*check.violations, *map(verdict.describe_double_grant, check.double_grants)]:
        _say(line)
    if check.violations:
        return verdict.VIOLATION
    return verdict.UNDECIDED if check.undecided else verdict.PASSED


def _say(text: str, end: str = "\n") -> None:
    sys.stdout.write(text + end)
    sys.stdout.flush()
