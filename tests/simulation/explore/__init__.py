"""Exhaustive search of the real code: every short sequence of steps from a small alphabet.

    python -m tests.simulation.explore [--only GLOB] [--depth N] [--list] [--pure-python]

The report gives the depth that each search has exhausted. For a violation, it prints the shortest
counterexample, and the exit status is 1.

    search      breadth-first search of any state space
    raft        three Raft cores with one fault per run; `raft_nodes` numbers their states
    locks       the state machine, judged by what its clients believe
    campaign    the command line: runs all searches in parallel, and prints the report
"""
