"""Check docs/disruptions.md on real nodes. The exit status is 1 if an event fails."""

import argparse
import logging
import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

from bench.systems.servers import stop_on_sigterm
from tests.campaigns.holders import table, verdict
from tests.campaigns.holders.events import EVENTS
from tests.campaigns.holders.site import Site

_NAMES = {event.lower().replace(" ", "-"): event for event in EVENTS}
"""The events, by their names on the command line."""


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.campaigns.holders", description=__doc__)
    option = parser.add_argument
    only = f"run only these events, each as often as it is named: {', '.join(_NAMES)}"
    option("--only", nargs="+", choices=_NAMES, default=list(_NAMES), metavar="EVENT", help=only)
    option("--checkout", type=Path, metavar="DIR", help="run the nodes of another checkout")
    arguments = parser.parse_args()
    if arguments.checkout and not (arguments.checkout / "resplock" / "server").is_dir():
        parser.error(f"--checkout must be a checkout of resplock, but is {arguments.checkout}")
    return arguments


def _run(event: str, row: table.Row, checkout: Path | None) -> bool:
    """Run an event on a new cluster, print its result, and return whether it passed."""
    print(f"{event:26}", end="", flush=True)
    directory, start_s = Path(tempfile.mkdtemp(prefix="resplock-holders-")), time.monotonic()
    logging.basicConfig(
        filename=directory / "clients.log", format="%(asctime)s %(message)s", force=True
    )
    site = Site(directory, checkout)
    record = site.record
    try:
        with site.cleanup:
            record.evidence = EVENTS[event](site)
    except Exception:  # noqa: BLE001 - fails this event, and lets the others run
        record.errors.append(traceback.format_exc(limit=-3).rstrip())
    problems = verdict.problems(row, record)
    disturbed = sum(fate.disturbance is not None for fate in record.fates)
    latency_s = max(record.latency_s.values(), default=0)
    lag_s = max(verdict.lag_s(record.progress, id) for id in verdict.NODES)
    print(
        f"{time.monotonic() - start_s:7.0f} {disturbed:4} of {len(record.fates):2} {record.elections:9} "
        f"{latency_s:5.1f} s {lag_s:5.1f} s  {'FAILED' if problems else 'ok':6}  {record.evidence}"
    )
    if problems:
        print(*(f"    {line}" for line in (*problems, f"logs: {directory}")), sep="\n")
    else:
        shutil.rmtree(directory)
    return not problems


def main() -> int:
    arguments = _arguments()
    stop_on_sigterm()
    try:
        rows = table.parse(table.PAGE.read_text(), EVENTS)
    except ValueError as error:
        sys.exit(f"{table.PAGE}: {error}")
    print(f"{'event':26}seconds  disturbed elections latency     lag")
    start_s = time.monotonic()
    passed = [_run(_NAMES[name], rows[_NAMES[name]], arguments.checkout) for name in arguments.only]
    print(f"{sum(passed)} of {len(passed)} events passed in {time.monotonic() - start_s:.0f} s")
    return int(not all(passed))


if __name__ == "__main__":
    sys.exit(main())
