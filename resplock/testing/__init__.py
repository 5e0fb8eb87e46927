"""Run a throwaway resplock node or cluster in an application's tests.

    from resplock.testing import Cluster

    with Cluster() as server:
        run_application(server.url)

docs/testing.md is the user guide. The modules:

    cluster.py   `Cluster` and `Node`, which run in the test process
    launcher.py  the child process that owns the nodes and their data, and cleans up after the test process
    fixtures.py  the opt-in pytest plugin

The client-only package contains only this file, so that importing it explains what is missing.
"""

from importlib.util import find_spec

if find_spec("resplock.server") is None:
    raise ModuleNotFoundError(
        "resplock.testing needs the full resplock package, but only the client is installed. Install from "
        "the same source without '#subdirectory=client', on Python 3.11 or newer.",
        name="resplock.server",
    )

from resplock.testing.cluster import Cluster, ClusterError, Node

__all__ = ["Cluster", "ClusterError", "Node"]
