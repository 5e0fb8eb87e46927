"""Drills: nodes fail, or are worked on, while clients are served.

outages.py kills, suspends and restarts the nodes of a cluster. works.py has clients that change every kind of
data, and traces.py compares what they were told with what each node has.

The other drills are those of operators: the steps of the pages, typed as written, while programs take locks.

machines.py boots machines, each with systemd, files and an address of its own. site.py runs a cluster on them
that has users and TLS only, and types the steps. programs.py has the programs, which notice a lock that is
granted twice or lost, and any error.

`make drills` runs all drills, and `make test-all` those in test_*.py. Operator drills need root and systemd.
"""
