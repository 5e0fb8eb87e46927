"""The entry point of `python -m tests.simulation.sim.mutants`."""

from tests.simulation.sim.mutants.search import main

if __name__ == "__main__":
    main()
