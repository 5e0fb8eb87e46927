"""Mutation testing: each mutant adds one bug to the server, and the simulator must detect it.

    python -m tests.simulation.sim.mutants                    list the mutants and the seeds that detect them
    python -m tests.simulation.sim.mutants --search [NAME]    find and record new seeds

A mutant is a function that patches the code under test, and its docstring describes the bug.
`mutants.json` records a seed for each. With the mutant, the seed must end in a violation; without it, the
seed must pass. Any change to the code under test changes every run, so a recorded seed may stop detecting its
mutant. The tests then try other seeds, which is slower, so record new ones.

`mutation` registers and applies mutants, `search` finds their seeds, and the other modules hold them.
"""
