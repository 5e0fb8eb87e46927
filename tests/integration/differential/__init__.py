"""Differential tests: the compiled and pure-Python builds must give identical results.

    python -m tests.integration.differential --seeds 500          a campaign; fails if the builds differ
    python -m tests.integration.differential tables --start 17    one program, starting at this seed

A program is a module whose `run(seed)` yields everything that clients, peers or disks would observe:

    commands     random calls of all commands, from their arguments to the encoded replies
    tables       random logs, applied whole and in pieces, with snapshots, restores and dry runs
    requests     the parser's output for random bytes, split at random positions
    scripts      random Lua, with its step counts
    clusters     the simulator

`child` runs a program on one build, and `comparing` compares two such runs.
"""
