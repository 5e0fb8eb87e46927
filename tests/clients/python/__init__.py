"""The Python client and `resplock run`, on real servers and on a fake runtime.

    locks         the lock classes, as an application uses them
    decorator     `locked` and its keys
    protocol      the rules for acquiring, renewing, losing and releasing a lock
    runtime       connections, failover, threads and tasks
    pooled        the application's connection pool
    applications  whole programs: imports, forks, frameworks and test suites
    run           `resplock run`

The modules in this folder are the helpers that they share.
"""
