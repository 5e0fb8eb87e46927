"""The entry point of `python -m tests.sim.mutants`."""

from tests.sim.mutants.search import main

if __name__ == "__main__":
    main()
