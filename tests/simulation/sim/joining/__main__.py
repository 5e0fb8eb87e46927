"""The entry point of `python -m tests.simulation.sim.joining`."""

from tests.simulation.sim.joining.scenario import main

if __name__ == "__main__":
    main()
