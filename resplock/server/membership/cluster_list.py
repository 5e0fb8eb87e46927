"""Read the --cluster list from a file (--cluster-file).

I/O layer. Under Kubernetes, old pods are not restarted before the new ones are ready, and those are not ready
before the leader lists them. So a running node must be able to get a longer list, without a signal.
"""

import os
import string
from pathlib import Path

from resplock.cluster.addresses import ClusterNode, parse_cluster
from resplock.errors import ConfigError

_BYTES_MAX = 64 * 1024


def read_list(path: Path) -> tuple[ClusterNode, ...]:
    """Parse a file of `id=host:port` items, separated by commas or whitespace. Raises ConfigError.

    `#` starts a comment, and `${NAME}` stands for the value of an environment variable.
    """
    try:
        with path.open("rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"--cluster-file {path}: cannot be read: {error.strerror}") from error
    try:
        if len(data) > _BYTES_MAX:
            raise ConfigError(f"it is larger than {_BYTES_MAX // 1024} KiB")
        lines = [line.partition("#")[0] for line in data.decode().splitlines()]
        items = string.Template("\n".join(lines)).substitute(os.environ).replace(",", " ").split()
        if not items:
            raise ConfigError("it lists no node; expected id=host:port, one per line")
        return parse_cluster(",".join(items))
    except KeyError as error:
        raise ConfigError(
            f"--cluster-file {path}: the environment variable {error.args[0]} is not set"
        ) from error
    except (ConfigError, ValueError) as error:
        raise ConfigError(f"--cluster-file {path}: {error}") from error
