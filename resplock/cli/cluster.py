"""resplock cluster: run several nodes on one machine, one process per node.

Each node is a `resplock serve` that gets the full member list. Per-node settings (ID, ports, directory) are
passed as flags. Common settings are passed in the environment, to keep the password out of process lists.
"""

import asyncio
import os
import secrets
import shlex
import sys
from pathlib import Path
from typing import Any

import click

from resplock.cli import options
from resplock.cli.certs import DevCertificates
from resplock.cli.common import sources
from resplock.cli.common.parameters import ENVIRONMENT_CONTEXT, ExpandedPath, with_options
from resplock.cli.supervisor import Supervisor
from resplock.cluster.addresses import Address, ClusterNode, join_host, parse_address
from resplock.errors import ConfigError, ResplockError

_NODES_MAX = 9


@click.command(cls=options.SettingsCommand, context_settings=ENVIRONMENT_CONTEXT)
@click.option(
    "--nodes",
    default=3,
    show_default=True,
    type=click.IntRange(1, _NODES_MAX),
    metavar="N",
    help="Number of nodes; an odd number is recommended.",
)
@with_options(options.HOST)
@options.setting(
    "port",
    options.COMMON,
    metavar="PORT",
    type=click.IntRange(1, 65535),
    help="Client port of the first node; the other nodes use the following ports.",
)
@options.setting(
    "data_dir",
    options.COMMON,
    default=Path("resplock-cluster"),
    type=ExpandedPath(),
    help="Parent of the nodes' data directories: n1, n2, ...",
)
@click.option(
    "--tls",
    "is_tls",
    is_flag=True,
    help="Use TLS for clients and peers, with certificates generated in <data-dir>/certs.",
)
@with_options(*options.SHARED, options.CONFIG)
@click.pass_context
def cluster(
    context: click.Context,
    /,
    nodes: int,
    host: str,
    port: int,
    data_dir: Path,
    is_tls: bool,
    config: Path | None,
    **common: Any,
) -> None:
    """Run a cluster of nodes on this machine.

    The nodes listen for clients on consecutive ports from --port, and for each other on those ports plus
    10000. Ctrl-C stops all nodes gracefully. If a node exits, this is reported and the others keep running.
    The remaining options are the same as for `resplock serve`, and apply to every node. Unless they
    include a cluster secret, one is generated in <data-dir>/cluster-secret.
    """
    try:
        members = [
            ClusterNode(f"n{number + 1}", parse_address(join_host(host, port + number)))
            for number in range(nodes)
        ]
    except ConfigError as error:
        raise click.UsageError(sources.explain(context, str(error)), context) from error
    try:
        needs_secret = not (is_tls or common["cluster_secret"])
        secret_flags = [f"--cluster-secret-file={_make_secret(data_dir)}"] if needs_secret else []
        _check_cluster_size(data_dir, members, secret_flags)
        certificates = _make_certificates(data_dir, members) if is_tls else None
    except (ResplockError, OSError) as error:
        click.echo(f"resplock: {error}", err=True)
        sys.exit(1)
    if certificates is not None:
        common |= certificates.settings
    common_flags = options.as_flags(context, common)
    supervisor = Supervisor(members, data_dir, common, common_flags, secret_flags, certificates)
    sys.exit(asyncio.run(supervisor.run()))


def _make_secret(data_dir: Path) -> Path:
    """Return the file with the cluster secret, and create it if it does not exist. Raises OSError."""
    path = (data_dir / "cluster-secret").absolute()
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path, "a", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        if not file.tell():
            print(secrets.token_hex(), file=file)
    return path


def _make_certificates(data_dir: Path, members: list[ClusterNode]) -> DevCertificates:
    """Create certificates for the nodes and their clients. Raises ConfigError or OSError."""
    from resplock.cli.dev_certificates import make_certificates  # slow import; skip for --help

    directory = (data_dir / "certs").absolute()
    make_certificates(directory, [members[0].address.host])
    return DevCertificates(directory)


def _check_cluster_size(data_dir: Path, members: list[ClusterNode], flags: list[str]) -> None:
    """Reject a --nodes value that does not match the existing cluster in `data_dir`.

    Counting directories is not enough: a removed node may still have one, and a wiped node has none. A node
    that is waiting to be added does not know the cluster's size. Raises ConfigError or StorageError.
    """
    from resplock.server.disk.small_files import CLUSTER  # slow import; skip for --help

    files = {number: CLUSTER.read(data_dir / f"n{number}") for number in range(1, _NODES_MAX + 1)}
    sizes = {number: file.size for number, file in files.items() if file and file.size}
    if not sizes:
        return
    # `sizes` maps node numbers to the cluster size that each has stored. `last` is the largest of either.
    requested, last = len(members), max(*sizes, *sizes.values())
    omits_members = requested < min(sizes.values()) and requested < max(sizes)
    if requested <= last and not omits_members:
        return
    if omits_members:
        advice = f"To remove a node permanently, use RAFT.REMOVE n{last}."
    elif last == 1:
        advice = "For a larger cluster, use another --data-dir."
    else:
        advice = _how_to_add(members[last], members[0].address, data_dir, flags)
    raise ConfigError(
        f"{data_dir} contains a {last}-node cluster, which --nodes={requested} cannot resize. Start it "
        f"with --nodes={last}. {advice}"
    )


def _how_to_add(new: ClusterNode, seed: Address, data_dir: Path, flags: list[str]) -> str:
    node_flags = ["--node-id", new.id, "--host", new.address.host, "--port", str(new.address.port)]
    join_flags = ["--data-dir", str(data_dir / new.id), "--join", seed.client_address]
    command = shlex.join(["resplock", "serve", *node_flags, *join_flags, *flags])
    return (
        f"Then add {new.id}: run `{command}`, and send `RAFT.ADD {new.id} {new.address.client_address}` to "
        f"any node. After that, --nodes={new.id[1:]} starts it too."
    )
