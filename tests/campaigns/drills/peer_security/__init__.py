"""The harness of test_peer_security.py. Its nodes are local processes, so it needs no root.

operator      changes the nodes' settings and releases, by restarts and reloads
applications  the clients that hold locks and compete for them meanwhile
"""
