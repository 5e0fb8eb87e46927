"""Mutation testing: each mutant adds one bug to the server, and a check must detect it.

    python -m tests.simulation.sim.mutants NAME               count the seeds that detect it, or run its test
    python -m tests.simulation.sim.mutants NAME --trace 3     replay one seed with the mutant
    python -m tests.simulation.sim.mutants                    run all directed tests with their mutants

A mutant is a function that patches the code under test, and its docstring describes the bug. Any change to
that code changes every run, so no seed is recorded. Instead, a mutant either has a scenario in which most
seeds expose it, or names a directed test.

`mutation` registers and applies mutants, `detection` tries seeds, `directed` runs tests, and `staleness`
rejects failures for the wrong reason. The other modules hold the mutants.
"""
