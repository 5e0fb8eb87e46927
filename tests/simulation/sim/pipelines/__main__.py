"""The entry point of `python -m tests.simulation.sim.pipelines`."""

from tests.simulation.sim.pipelines.scenario import main

if __name__ == "__main__":
    main()
