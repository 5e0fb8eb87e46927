"""The command line of bench.width."""

import argparse
import datetime
import secrets
import sys
import time
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import msgspec

from bench import figures, publish, width
from bench.figures import NODES
from bench.systems.cluster import Cluster, Node
from bench.systems.etcd import EtcdCluster
from bench.systems.redisraft import RedisRaftCluster
from bench.systems.servers import CHECKOUT, ROOT, BenchError, Build, Redis, benchmark, data_parent
from bench.width import report
from bench.width.loads import LOADS, PROGRAMS, help_text, matching
from bench.width.report import ETCD, OURS, REDIS, REDISRAFT, Results
from bench.width.runner import Runner, System

NAMES = [*PROGRAMS, *LOADS]
SMOKE_LOADS = [
    "official-pipelined",
    "script",
    "limit",
    "rejected",
    "renew",
    "lock-check",
    "connect",
    "multi",
    "cli-run",
]
"""One load for each feature of the benchmark. They need no library other than redis-py."""
DATA = ROOT / "docs" / "figures-width.json"
PAGE = ROOT / "bench" / "RESULTS.md"


def needs_user(names: list[str]) -> bool:
    """Return whether one of these loads logs in."""
    for name in names:
        with suppress(BenchError, OSError):  # a failed recording is reported in the load's row
            if name in LOADS and LOADS[name].ours().logs_in:
                return True
    return False


def cluster_of(parent: Path, build: Build, secret: str) -> Cluster:
    """Return a cluster, with the secret unless that is empty. Builds before 0.13.0 ignore it."""
    cluster = Cluster(parent, NODES, kind=partial(Node, build=build))
    for node in cluster.nodes:
        node.variables = {"RESPLOCK_CLUSTER_SECRET": secret} if secret else {}
    return cluster


def find_systems(options: argparse.Namespace) -> dict[str, System]:
    """Return the systems by label, not yet started. The results are sorted by the ratio to the second."""
    parent = data_parent()
    # A user needs a secret, but that encrypts the links, which distorts a comparison with plaintext.
    secret = secrets.token_hex() if needs_user(options.loads) else ""
    systems: dict[str, System] = {OURS: cluster_of(parent, CHECKOUT, secret)}
    if options.redisraft_module and not options.resplock_only:
        server = figures.required(options.redisraft_server, "--redisraft-server")
        module = options.redisraft_module.absolute()
        systems[REDISRAFT] = RedisRaftCluster(parent, NODES, server, module)
    if options.etcd and not options.resplock_only:
        systems[ETCD] = EtcdCluster(parent, NODES, options.etcd.absolute())
    for directory in map(Path.resolve, options.checkout):
        if not options.smoke and Build(directory).is_compiled() != CHECKOUT.is_compiled():
            raise BenchError(
                f"only one of {directory} and this checkout is compiled; run `make compile`"
            )
        label = directory.name if directory.name not in (*systems, REDIS) else str(directory)
        systems[label] = cluster_of(parent, Build(directory), secret)
    if not options.resplock_only:
        systems[REDIS] = Redis(parent)
    return systems


def measure(options: argparse.Namespace) -> Results:
    """Measure the selected loads, and save the results after each."""
    systems, start = find_systems(options), time.monotonic()
    results = Results(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        machine=figures.describe_machine(),
        rounds=options.rounds,
        seconds=options.seconds,
        versions={label: system.version() for label, system in systems.items()},
    )
    reason = unpublishable_reason(options)
    if options.publish and reason:
        raise BenchError(f"the results cannot be published: {reason}")
    with ExitStack() as stack:
        for system in systems.values():
            stack.enter_context(system)
        runner = Runner(systems, results, options.etcdctl and options.etcdctl.absolute())
        for name in options.loads:
            if name in LOADS:
                runner.measure_load(name, LOADS[name])
            else:
                runner.measure_program(name, PROGRAMS[name])
            save(results, options.json)
            print(f"{time.monotonic() - start:.0f} s: measured {name}", file=sys.stderr)
    results.unpublishable = reason
    save(results, options.json)
    return results


def unpublishable_reason(options: argparse.Namespace) -> str:
    """Return why the results of these options do not belong in the docs, or an empty string."""
    if options.smoke or options.loads != NAMES:
        return "it does not have every load"
    if options.resplock_only or not options.redisraft_module:
        return "RedisRaft is missing"
    return "" if CHECKOUT.is_compiled() else "it is not of the compiled build"


def save(results: Results, path: Path) -> None:
    path.write_bytes(msgspec.json.encode(results) + b"\n")


def load(path: Path) -> Results:
    """Read the results of an earlier run. Raises BenchError or OSError."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Results)
    except msgspec.DecodeError as error:
        raise BenchError(f"{path} does not contain results of bench.width: {error}") from error


def publish_results(results: Results) -> None:
    """Store the results in the docs, and update their tables. Raises BenchError."""
    if results.unpublishable:
        raise BenchError(f"the results cannot be published: {results.unpublishable}")
    text = f"{publish.link_to(DATA)} has every run.\n\n{report.sections(results)}"
    PAGE.write_text(publish.with_sections(PAGE, {"width": text}))
    save(results, DATA)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.width", description=width.__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    described = {name: each.description for name, each in PROGRAMS.items()}
    described |= {name: each.description for name, each in LOADS.items()}
    parser.epilog = help_text(described)
    add = parser.add_argument
    figures.add_peer_options(parser)
    add(
        "--etcdctl",
        type=figures.existing_file,
        metavar="FILE",
        help="etcd's command line, with --etcd",
    )
    add(
        "--loads",
        type=partial(matching, NAMES),
        metavar="LIST",
        help="names or glob patterns, such as plain,redisson-*",
    )
    add("--rounds", type=int, help="runs per load and system (default: 25)")
    add("--seconds", type=float, help="duration of each run (default: 0.15)")
    add(
        "--checkout",
        action="append",
        default=[],
        type=Path,
        metavar="DIR",
        help="also measure the checkout in DIR; may be repeated",
    )
    add("--resplock-only", action="store_true", help="leave out Redis, RedisRaft and etcd")
    add(
        "--smoke",
        action="store_true",
        help="only test the benchmark, with one short round of a few loads",
    )
    add(
        "--json",
        type=Path,
        metavar="FILE",
        help="write every run to FILE (default: build/bench/width.json)",
    )
    add("--load", type=Path, metavar="FILE", help="use the runs in FILE instead of measuring")
    add("--publish", action="store_true", help="update bench/RESULTS.md with the results")
    if parser.parse_args().smoke:
        parser.set_defaults(loads=SMOKE_LOADS, rounds=1, seconds=0.05)
    else:
        parser.set_defaults(loads=NAMES, rounds=25, seconds=0.15)
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    if bool(options.etcd) != bool(options.etcdctl):
        parser.error("--etcd and --etcdctl require each other")
    for directory in options.checkout:
        if not (directory / "resplock" / "server").is_dir():
            parser.error(f"--checkout must be a checkout of resplock, but is {directory}")
    options.json = options.json or data_parent() / "width.json"
    if not options.json.parent.is_dir():
        parser.error(f"--json: {options.json.parent} is not a directory")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    results = load(options.load) if options.load else measure(options)
    print(report.sections(results))
    if options.publish:
        publish_results(results)
    return int(any(OURS in row.failures for row in results.rows.values()))


if __name__ == "__main__":
    sys.exit(main())
