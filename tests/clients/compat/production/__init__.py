"""Test lock libraries on the setup of docs/production.md, under faults. Needs root.

    make compat-production                                       every trial
    make compat-production ARGS="--route sentinel --fault restart --library Redisson"
    make compat-production ARGS="--python OTHER/.venv/bin/python"    the servers of another checkout

A *trial* starts a cluster, connects every library through one *route*, such as Sentinel, and injects one
fault. It passes if no two clients hold a lock concurrently, and every client recovers by itself in time.

    documented.py   reads the server's settings, the users and HAProxy's configuration from the docs
    deployment.py   the cluster in network namespaces, and HAProxy
    libraries.py    the libraries, and how their adapters start
    workers.py      the clients' workload
    journal.py      what the clients were told, and the checks of it
    trials.py       the faults, and the steps of a trial
"""
