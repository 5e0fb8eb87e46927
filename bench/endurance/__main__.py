"""The command line of the endurance benchmark."""

import argparse
import datetime
import sys

from bench import endurance, publish
from bench.endurance import plot
from bench.endurance.runner import chart_cluster, generator_command, record
from bench.endurance.timeline import Timeline
from bench.figures import describe_machine
from bench.output import results
from bench.systems.security import Security
from bench.systems.servers import benchmark, data_parent

SAMPLES = 100
CYCLES = 10_000_000
CYCLES_MIN = 100_000
"""Fewer cycles per sample would be too few for the resolution of the kernel's CPU times."""
HELD_LOCKS = 20_000


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.endurance", description=endurance.__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--cycles", type=int, default=CYCLES, help="default: %(default)s")
    length.add_argument(
        "--publish", action="store_true", help="update the docs with the results, if they pass"
    )
    parser.set_defaults(check=True, json=None)
    options = parser.parse_args()
    if options.cycles < CYCLES_MIN:
        parser.error(f"--cycles must be at least {CYCLES_MIN}")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    parent = data_parent()
    security = Security(parent / "certs")
    with chart_cluster(parent, security) as cluster:
        timeline = Timeline(
            date=datetime.datetime.now(datetime.UTC).date().isoformat(),
            machine=describe_machine(),
            version=cluster.nodes[0].version(),
            cycles=options.cycles,
        )
        print(f"{timeline.version}; {timeline.machine}; {timeline.cycles:,} cycles", flush=True)
        record(timeline, cluster, generator_command(cluster, security, HELD_LOCKS), SAMPLES)
    timeline.save(parent / "endurance.json")
    (parent / "endurance.svg").write_text(plot.render(timeline))
    status = results.run("bench.endurance", timeline.measurements(), options)
    print(f"The samples and their plot are in {parent}/endurance.json and endurance.svg.")
    if options.publish and status == 0:
        timeline.save(publish.ENDURANCE_DATA)
        publish.publish()
    return status


if __name__ == "__main__":
    sys.exit(main())
