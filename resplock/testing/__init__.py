"""Run a throwaway resplock node or cluster in an application's tests.

    from resplock.testing import Cluster

    with Cluster() as server:
        run_application(server.url)

docs/testing.md is the user guide. The modules:

    cluster.py   `Cluster` and `Node`, which run in the test process
    launcher.py  the child process that owns the nodes and their data, and cleans up after the test process
    fixtures.py  the opt-in pytest plugin
    server_package.py  finds the server, which the client-only package lacks
"""

from resplock.testing.cluster import Cluster, ClusterError, Node
from resplock.testing.server_package import find_server

find_server()  # explains what is missing, once instead of in every test

__all__ = ["Cluster", "ClusterError", "Node"]
